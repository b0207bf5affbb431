"""A mesh with a recovery key. The thief has every key of c, unless a test names another member."""

from itertools import count, islice

import pytest

from keel.mesh.etcd.backup import encryption
from keel.mesh.etcd.signer import state as signer_state
from keel.mesh.etcdpki import certs
from keel.mesh.etcdstate.state import State
from keel.mesh.membership import dsse, record_builder
from keel.mesh.membership.key_pairs import unseal
from keel.mesh.membership.records import ADMISSION, KEY_REMOVAL, KINDS, RECOVERY_KEY
from keel.mesh.recovery import files, key as recovery_key, signer_escrow
from keel.results.errors import BadSignature
from keel.values.record_types import replace
from tests import factories_mesh
from tests.flow.arranged import given
from tests.flow.growing import voters
from tests.flow.recovery.key_kit import (
    assert_current,
    disk,
    key_file,
    keyed_cluster,
    keyed_mesh,
    newest,
    recipient_at,
)
from tests.flow.threats.threats_kit import (
    admit_key,
    deliver,
    is_peer,
    keep,
    members_at,
    outvote,
    refusal,
    roots_at,
    run,
)
from tests.membership import recovery_kit as unit

pytestmark = pytest.mark.simulated_hours

world = given(keyed_mesh)
cluster = given(keyed_cluster)


def admit_again(world, thief, victim):
    """The records by which the thief admits a member again, and then removes it."""
    node, admission = world.loaded(thief), world.member(thief, victim).admission
    now, nonce = world.net.clock.now(), factories_mesh.nonce()
    removal = record_builder.new_removal(
        node.roster, node.identity.signing, admission.ed25519, now=now, nonce=nonce
    )
    return [node.seal(ADMISSION, replace(admission, admitted_by=node.key)), dsse.encode(removal)]


def key_removal(world, author, recovery, victim):
    node, subject = world.loaded(author), world.loaded(victim).key
    own, now = node.identity.signing, world.net.clock.now()
    return dsse.encode(record_builder.new_key_removal(node.roster, own, recovery, subject, now=now))


# --- what a stolen member cannot do


def test_a_member_that_admits_keys_and_votes_removes_nobody(world):
    records = outvote(world, "c", "ab")
    for name in "ab":
        deliver(world, "c", name, records)
        assert set(records) <= set(world.loaded(name).roster.raws.values())
        assert members_at(world, name) == ["a", "b", "c", "p", "q"]


def test_a_member_that_is_not_the_senior_cannot_name_a_key(world):
    node, own = world.loaded("c"), factories_mesh.pair("own")
    real = node.view.recovery_key
    votes = outvote(world, "c", "ab")
    forged = replace(real, ed25519=node.key, key=own.public, settled=unit.MESH.hashes(*votes))
    keys = [node.seal(RECOVERY_KEY, replace(forged, previous=key)) for key in (None, real.key)]
    records = [*votes, *keys, key_removal(world, "c", own, "a")]
    deliver(world, "c", "b", records)
    assert set(records) <= set(world.loaded("b").roster.raws.values())
    assert world.loaded("b").view.recovery_key == real
    assert members_at(world, "b") == ["a", "b", "c", "p", "q"]


def test_a_member_cannot_remove_its_equal_by_admitting_it_again(world):
    """b's inviter is gone, so without a recovery key the right to remove b would pass to c."""
    run(world, "a", "mesh leave --yes")
    records = admit_again(world, "c", "b")
    deliver(world, "c", "b", records)
    assert set(records) <= set(world.loaded("b").roster.raws.values())
    assert members_at(world, "b") == ["b", "c"]


def test_the_recovery_files_do_not_give_a_member_the_root_s_key(cluster):
    (root_key,) = cluster.host("a").paths.roots.glob("*/root.key")
    assert not any(root_key.read_bytes() in data for data in disk(cluster, "c").values())
    sealed = files.load(cluster.host("c"), newest(cluster, "c").file)
    assert b"root.key" not in sealed
    with pytest.raises(BadSignature):
        unseal(cluster.loaded("c").identity.wireguard.private, sealed)


# --- what a stolen member can do


def test_a_nearer_member_removes_a_farther_one_by_admitting_it_again(world):
    """a has admitted b, and b has admitted x."""
    world.admit("x", by="b", mode="cloud")
    world.timers(seconds=1)
    deliver(world, "a", "b", admit_again(world, "a", "x"))
    assert members_at(world, "b") == ["a", "b", "c"]


def test_the_senior_member_replaces_the_key_and_removes_the_others(cluster):
    run(cluster, "a", "mesh etcd signer move b")
    thief_s = key_file(cluster, "thief.key")
    run(cluster, "a", f"mesh recovery-key {thief_s} --replace")
    cluster.timers(seconds=7, rounds=2)
    assert_current(cluster, "a", signer="b", key=thief_s)
    check = f"mesh recovery-key --check {key_file(cluster)}"
    assert refusal(cluster, "c", check) == "recovery-key-wrong"
    keys = recovery_key.unlock(cluster.host("a"), cluster.loaded("a"), thief_s)
    deliver(cluster, "a", "b", [key_removal(cluster, "a", keys.signing, name) for name in "bc"])
    assert members_at(cluster, "b") == ["a"]


def test_the_disk_of_a_replaced_founder_can_sign_a_rival_key():
    """Nothing in the records shows which of the founder's two first keys is the older one."""
    admission, real = unit.MESH.admission("f", "a"), unit.names_key("f", "K")
    replaced = [admission, real, unit.key_removal("a", "K", "f", standing=[admission, real])]
    rival = unit.with_lower_hash(lambda n: unit.names_key("f", "Z", n=n), real)
    assert unit.outcome(*replaced) == ("a", "K")
    assert unit.outcome(*replaced, rival) == ("af", "Z")


def test_a_member_can_displace_the_key_removals_that_it_signed():
    records = [unit.MESH.admission("f", name) for name in "bc"] + [unit.names_key("f", "K")]
    removal = unit.key_removal("c", "K", "b")
    attempts = (unit.key_removal("c", "Z", "f", n=n) for n in count())
    lower = (raw for raw in attempts if unit.MESH.hashes(raw) < unit.MESH.hashes(removal))
    flood = list(islice(lower, KINDS[KEY_REMOVAL].per_signer))
    assert unit.outcome_of(unit.MESH.roster(*records, removal)) == ("cf", "K")
    assert unit.outcome_of(unit.MESH.roster(*records, removal, *flood)) == ("bcf", "K")


# --- the operator's response


def test_the_key_removes_the_member_and_its_keys_for_good(world):
    deliver(world, "c", "b", [admit_key(world, "c", "r")])
    votes = outvote(world, "c", "ab")  # An honest c signs nothing once it knows of its removal.
    for name in "cr":
        run(world, "b", f"mesh remove {name} --key {key_file(world)}")
    assert not is_peer(world, "c", of="a")
    keep(world, "a", votes)
    assert members_at(world, "a") == ["a", "b"]


def test_the_key_removes_a_stolen_signer_and_its_root_is_replaced(cluster):
    stolen, recipient = roots_at(cluster, "a"), recipient_at(cluster, "b")
    run(cluster, "b", f"mesh remove a --key {key_file(cluster)} --confirm a")
    run(cluster, "b", f"mesh replace a --key {key_file(cluster)} --yes")
    run(cluster, "b", "mesh etcd replace-ca-now --confirm b")
    cluster.timers("b", "c", seconds=7, rounds=8)
    assert voters(cluster) == "bc"
    assert not stolen & (roots_at(cluster, "b") | roots_at(cluster, "c"))
    assert recipient_at(cluster, "c") == recipient
    assert_current(cluster, "bc", signer="b")


# --- a stolen recovery key


def test_a_replaced_key_opens_nothing_that_the_members_store(cluster):
    stolen = key_file(cluster)
    run(cluster, "a", f"mesh recovery-key {key_file(cluster, 'new.key')} --replace --key {stolen}")
    for name in "abc":
        host = cluster.host(name)
        first, second = host.paths.recovery.iterdir()
        for file in (first, second):
            with pytest.raises(BadSignature):
                encryption.decrypt_secret(host, file, stolen)


def test_the_key_and_a_member_give_the_root_s_key_and_lasting_power(cluster):
    stolen = key_file(cluster)
    keys = recovery_key.unlock(cluster.host("c"), cluster.loaded("c"), stolen)
    opened = signer_escrow.open_newest(State(cluster.host("c")), keys)
    (root,) = signer_state.authorities(opened.state)
    assert {certs.fingerprint(root.certificate)} == roots_at(cluster, "a")
    run(cluster, "a", f"mesh recovery-key {key_file(cluster, 'new.key')} --replace --key {stolen}")
    deliver(cluster, "c", "b", [key_removal(cluster, "c", keys.signing, name) for name in "ab"])
    assert members_at(cluster, "b") == ["c"]
