"""The record that decides who signs and which roots are trusted: on its way, believed or not."""

import shutil

import pytest

from keel.errors import Internal, Refused
from keel.mesh.etcdca import signerrecord, signing
from keel.mesh.etcdmsg import seal_by_root
from keel.mesh.etcdpki import certs
from keel.mesh.etcdstate import files, signer
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.records import SIGNING, Direction, SigningRecord
from keel.mesh.node import store
from keel.outcome import Result
from tests.etcdpki import make as pki
from tests.flow.arranged import given
from tests.flow.growing import three_in_a_cluster
from tests.flow.held import failed
from tests.records import replace

world = given(three_in_a_cluster)


def decide(world, name, signs, *generations):
    """The node signs with the root of this generation from now on; these are trusted."""
    host, node = world.host(name), world.loaded(name)
    with store.locked(host):
        for number in generations:
            signing.make_generation(host, node, number)
        found = [files.load_generation(host, number) for number in generations]
        roots = tuple(one.certificate for one in found if one is not None)
        signerrecord.decide(host, node, signs=signs, roots=roots)
    return files.load_signing_record(host)


def told(world, *names):
    """Who has to hear it has heard it."""
    for name in names or "abc":
        world.tend(name)
    world.settle()


def trusted(world, name):
    return [certs.generation_of(one) for one in files.load_roots(world.host(name))]


def signs(world, name):
    return State(world.host(name)).authority is not None


def issuer(world, name):
    """The generation of the root that signed the member's intermediate."""
    granted = files.load_intermediate(world.host(name))
    return certs.parse_root_name(granted[1].certificate.issuer)[1]


def take_root_keys(world, source, target):
    paths = world.host(target).paths.roots
    shutil.copytree(world.host(source).paths.roots, paths)


def test_a_mesh_whose_root_was_never_replaced_has_no_record(world):
    for name in "abc":
        assert world.tend_step(name, signerrecord.NAME).result is Result.NOTHING
        assert not world.host(name).paths.signing.exists()
        assert SIGNING not in {one.kind for one in world.loaded(name).roster.entries.values()}


def test_a_second_root_is_trusted_everywhere_while_the_first_signs(world):
    record = decide(world, "a", 1, 2, 1)
    told(world)
    for name in "abc":
        assert trusted(world, name) == [2, 1]
        assert signer.signer_epoch(State(world.host(name))) == record.epoch == 2
        assert signs(world, name) == (name == "a")
        assert failed(world, name) == []
    assert world.tend_step("b", signerrecord.NAME).result is Result.NOTHING


def test_before_there_is_an_etcd_cluster_it_is_the_same(fresh):
    fresh.mesh("ab")
    decide(fresh, "a", 1, 2, 1)
    told(fresh, "a", "b")
    assert [trusted(fresh, name) for name in "ab"] == [[2, 1]] * 2


@pytest.mark.lives
def test_who_was_away_while_a_root_went_gets_everything_again(world):
    world.net.nodes["c"].power_off()
    for signs, roots in ((1, (2, 1)), (2, (2, 1)), (2, (2,))):
        decide(world, "a", signs, *roots)
        for _ in range(3):
            told(world, "a", "b")
    world.boot("c")
    world.rest("a", "b", "c")
    world.timers("c", "a", rounds=3)
    assert trusted(world, "c") == [2]
    assert issuer(world, "c") == 2
    assert failed(world, "c") == []


def test_who_has_the_key_may_take_over_and_the_one_before_signs_no_more(world):
    take_root_keys(world, "a", "b")
    decide(world, "b", 1, 1)
    told(world, "b", "a", "c")
    assert [name for name in "abc" if signs(world, name)] == ["b"]
    for name in "abc":
        host = world.host(name)
        assert signer.signer_of(State(host, world.loaded(name))) == world.loaded("b").key
    with pytest.raises(Refused, match="does not hold the etcd root"):
        signing.require_signer(world.host("a"))


@pytest.mark.lives
def test_a_member_that_was_away_follows_from_one_to_the_next(world):
    world.net.nodes["c"].power_off()
    decide(world, "a", 1, 2, 1)
    told(world, "a", "b")
    decide(world, "a", 2, 2, 1)
    told(world, "a", "b")
    world.boot("c")
    world.timers("c")
    told(world, "c")
    assert trusted(world, "c") == [2, 1]
    record = files.load_signing_record(world.host("c"))
    assert record.signs == 2


def test_a_stranger_to_the_root_is_not_believed(world):
    """c makes a root of its own and says that it signs."""
    decide(world, "c", 1, 1)
    told(world, "c", "a", "b")
    for name in "ab":
        assert (
            signer.signer_of(State(world.host(name), world.loaded(name))) == world.loaded("a").key
        )
        assert not world.host(name).paths.signing.exists()


def test_roots_that_are_none_are_not_believed(world):
    host, node = world.host("a"), world.loaded("a")
    authority, pair = signing.require_authority(host), node.identity.signing
    own, other = certs.der(authority.certificate), certs.der(pki.root().certificate)
    bodies = [
        SigningRecord(
            mesh=node.mesh,
            ed25519=node.key,
            epoch=7,
            roots=roots,
            signs=signs,
            direction=Direction.FORWARD,
            time=host.clock.now(),
        )
        for roots, signs in (((b"x",), 1), ((own, other), 1), ((own,), 2))
    ]
    raws = [seal_by_root(SIGNING, one, authority, member=pair) for one in bodies]
    other_signed = replace(bodies[0], roots=(own,))
    raws.append(seal_by_root(SIGNING, other_signed, pki.root(), member=pair))
    with store.locked(host):
        assert len(store.merge_into(host, node, raws)[1].added) == len(raws)
    world.sync("a")
    told(world)
    for name in "abc":
        assert not world.host(name).paths.signing.exists()


def test_a_damaged_record_is_had_again_from_the_roster(world):
    decide(world, "a", 1, 2, 1)
    told(world)
    before = world.host("b").paths.signing.read_bytes()
    for damage in (b"{", files.load_statement_envelope(world.host("b")) or b""):
        world.host("b").paths.signing.write_bytes(damage)
        world.timers("b")
        assert world.host("b").paths.signing.read_bytes() == before


def test_a_damaged_record_that_nobody_heard_of_stops_the_signer(world):
    decide(world, "a", 1, 2, 1)
    world.host("a").paths.signing.write_bytes(b"{")
    world.timers("a")
    assert "state-corrupt" in failed(world, "a")


def test_a_signer_without_its_key_says_so(world):
    decide(world, "a", 2, 2, 1)
    shutil.rmtree(world.host("a").paths.generation(2))
    world.tend("a")
    assert "signer-key-missing" in failed(world, "a")


def test_nobody_decides_for_a_key_that_it_lacks(world):
    host, node = world.host("b"), world.loaded("b")
    with pytest.raises(Internal):
        signerrecord.decide(host, node, signs=1, roots=files.load_roots(host))
