"""A stolen member. The thief has every key of c, unless a test names another member."""

import pytest

from keel.mesh.etcd.ca import enrol
from keel.mesh.etcd.signer import move
from keel.mesh.etcdmsg import save_received
from keel.mesh.etcdpki import certs
from keel.mesh.etcdstate import files
from keel.mesh.membership import dsse, members, record_builder, roster
from keel.mesh.membership.records import ADMISSION, SELF
from keel.results.errors import PeerError
from keel.values.record_types import replace
from keel.values.types import LOCALHOST
from tests import factories_mesh
from tests.earlier_release import vote_out
from tests.flow.arranged import given
from tests.flow.commands import typed
from tests.flow.growing import three_in_a_cluster, voters
from tests.flow.held import crl
from tests.flow.threats.threats_kit import (
    admit_key,
    ask,
    deliver,
    intermediate_of,
    is_peer,
    keep,
    members_at,
    outvote,
    refusal,
    run,
    three_without_etcd,
)
from tests.raises import raises

world = given(three_without_etcd, has_key=False)
cluster = given(three_in_a_cluster)


# --- the mesh


def test_a_member_admits_keys_without_an_invite(world):
    deliver(world, "c", "a", [admit_key(world, "c", "p")])
    world.timers("a", seconds=1)
    address = world.loaded("a").roster.founding.address_of(factories_mesh.key("p"))
    for name in "ab":
        assert members_at(world, name) == ["a", "b", "c", "p"]
        assert address in world.peers(name)


def test_a_member_cuts_off_a_member_that_has_rotated_its_key(world):
    run(world, "b", "mesh rotate-key")
    admission = admit_key(world, "c", "p", wireguard=world.loaded("b").identity.wireguard.public)
    for receiver in "ab":
        deliver(world, "c", receiver, [admission])
    assert not is_peer(world, "b", of="a")
    world.sync("c")
    world.remove("c", "p")
    world.join("b", world.invite("a"))
    assert is_peer(world, "b", of="a")
    assert is_peer(world, "a", of="b")


@pytest.mark.parametrize("honest", ["fa", "fabdeghi"], ids=["three members", "nine members"])
def test_the_resolver_lets_one_member_and_two_keys_of_its_own_vote_out_all_others(honest):
    """The founder f has admitted all members. Each vote names only the subject, the three voters
    and the founder as its electorate, so the size of the mesh does not matter."""
    mesh = factories_mesh.Mesh()
    admitted = {name: mesh.admission("f", name) for name in f"{honest[1:]}c"}
    thieves = [admitted["c"], mesh.admission("c", "p"), mesh.admission("c", "q")]
    votes = [
        mesh.vote(voter, victim, {*thieves, admitted.get(victim, thieves[0])}, standing=thieves)
        for voter in "cpq"
        for victim in honest
    ]
    before = members.view(mesh.roster(*admitted.values(), *thieves))
    after = members.view(mesh.roster(*admitted.values(), *thieves, *votes))
    assert {member.name for member in before.members} == {*honest, *"cpq"}
    assert {member.name for member in after.members} == {*"cpq"}
    assert set(after.removed) == {factories_mesh.key(name) for name in honest}


def test_a_member_votes_out_all_others_and_only_a_new_mesh_helps(world):
    records = outvote(world, "c", "ab")
    for name in "ab":
        deliver(world, "c", name, records)
    for name in "ab":
        assert members_at(world, name) == ["c", "p", "q"]
        assert refusal(world, name, "mesh remove c") == "node-removed"

    for name in "ab":
        run(world, name, "mesh leave --yes")
    run(world, "a", "mesh create")
    world.join("b", world.invite("a"))
    world.settle()
    assert members_at(world, "b") == ["a", "b"]
    assert not is_peer(world, "c", of="a")


def test_a_member_cannot_sign_for_another_member(world):
    """c signs a self record of b with another WireGuard key, and b's removal in the name of a."""
    thief, victim = world.loaded("c"), world.member("c", "b")
    before = roster.digest(world.loaded("a").roster)
    own_key = factories_mesh.wg("p")
    self_record = replace(victim.self_record, wireguard=own_key, counter=10**6)
    impostor = replace(thief.identity.signing, public=world.loaded("a").key)
    now, nonce = world.net.clock.now(), factories_mesh.nonce()
    removal = record_builder.new_removal(thief.roster, impostor, victim.key, now=now, nonce=nonce)
    deliver(world, "c", "a", [thief.seal(SELF, self_record), dsse.encode(removal)])
    assert roster.digest(world.loaded("a").roster) == before
    assert world.member("a", "b").wireguard == victim.wireguard


def test_the_founder_removes_any_member_alone(world):
    """x was admitted by b. The founder admits x again, which gives it the right to remove x."""
    world.admit("x", by="b", mode="cloud")
    world.timers(seconds=1)
    founder, admission = world.loaded("a"), world.member("a", "x").admission
    keep(world, "a", [founder.seal(ADMISSION, replace(admission, admitted_by=founder.key))])
    run(world, "a", "mesh remove x")
    world.sync("a")
    assert members_at(world, "b") == ["a", "b", "c"]


# --- etcd


def test_a_member_without_etcd_gets_a_certificate_authority_for_etcd(cluster):
    cluster.admit("x", mode="cloud")
    host, node = cluster.host("x"), cluster.loaded("x")
    assert not cluster.member("a", "x").capable
    key = files.new_key(host, certs.Algorithm.P256)
    request = save_received.enrolment(host, node.mesh, node.identity.signing, key)
    grant = enrol.request_grant(host, node, cluster.member("x", "a"), request, node.key)
    (root,) = files.load_roots(cluster.host("a"))
    assert certs.is_issued_by(certs.parse_certificate(grant.intermediate), root)


def test_a_member_cannot_take_the_signer_s_key_or_role(cluster):
    assert [name for name in "abc" if _has_root_key(cluster, name)] == ["a"]
    assert refusal(cluster, "c", "mesh etcd signer replace") == "signer-answers"
    assert refusal(cluster, "c", "mesh etcd replace-ca-now --confirm c") == "rotation-elsewhere"
    piece = move.HandOver(number=0, of=1, piece=b"")
    for name in "ab":
        with raises(PeerError, "handover-not-signer"):
            ask(cluster, "c", name, move.HAND_OVER, piece, move.HandOverAnswer)
    assert [name for name in "abc" if _has_root_key(cluster, name)] == ["a"]


def _has_root_key(world, name):
    (root,) = world.host("a").paths.roots.glob("*/root.key")
    stored = (path for path in world.net.nodes[name].root.rglob("*") if path.is_file())
    return any(root.read_bytes() in path.read_bytes() for path in stored)


# --- the operator's response


def test_its_inviter_removes_it_from_the_mesh_from_etcd_and_revokes_it(cluster):
    run(cluster, "a", "mesh remove c")
    assert [is_peer(cluster, "c", of=name) for name in "ab"] == [False, False]
    assert voters(cluster) == "ab"
    for name in "ab":
        assert crl(cluster, name).revokes(intermediate_of(cluster, "c"))
    cluster.host("b").etcd_at(LOCALHOST).put(b"after", b"the removal")
    assert cluster.host("a").etcd_at(LOCALHOST).get(b"after") == b"the removal"


def test_keys_that_it_admits_after_its_removal_do_not_count(world):
    world.net.partition(["a"], ["c"])  # The thief ignores the removal.
    run(world, "a", "mesh remove c")
    records = outvote(world, "c", "ab")
    keep(world, "b", records)
    world.sync("b")
    assert set(records) <= set(world.loaded("a").roster.raws.values())
    assert members_at(world, "a") == ["a", "b"]


def test_keys_that_it_admitted_before_its_removal_stay_and_can_only_be_blocked(world):
    deliver(world, "c", "a", [admit_key(world, "c", name) for name in "pq"])
    run(world, "a", "mesh remove c")
    world.timers("a", "b", seconds=1)
    assert members_at(world, "b") == ["a", "b", "p", "q"]
    for name in "ab":
        assert typed(world, name, "mesh remove p")[0] == 6
    address = world.loaded("a").roster.founding.address_of(factories_mesh.key("p"))
    for name in "ab":
        assert members_at(world, name) == ["a", "b", "p", "q"]
        assert address not in world.peers(name)


@pytest.mark.simulated_hours
def test_keys_that_it_admits_after_it_was_voted_out_still_vote(world):
    """Here the thief has the founder a, which only votes can remove. d was off during the vote, so
    it still has a's WireGuard peer, and passes a's records on."""
    for name in "dx":
        world.admit(name, mode="cloud")
    world.timers(seconds=1)
    world.off("d")
    world.off("a")  # The thief ignores the notice of the removal.
    vote_out(world, "a", "bcx")
    assert members_at(world, "c") == ["b", "c", "d", "x"]
    world.boot("a")
    world.boot("d")
    deliver(world, "a", "d", outvote(world, "a", "b"))
    world.settle()
    assert members_at(world, "c") == ["c", "d", "x"]
