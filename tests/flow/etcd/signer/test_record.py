"""The record that decides who signs and which roots are trusted: on its way, believed or not."""

import pytest

from keel.errors import Internal
from keel.mesh.etcd.ca import signing
from keel.mesh.etcd.signer import record as signer_record
from keel.mesh.etcdmsg import seal_by_root
from keel.mesh.etcdpki import certs
from keel.mesh.etcdstate import files, signer
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.records import SIGNING, Direction, SigningRecord
from keel.mesh.node import store
from keel.outcome import Result
from tests.etcdpki import make as pki
from tests.flow.arranged import given
from tests.flow.etcd.rotation.rotation_kit import issuer, trusted
from tests.flow.etcd.signer.record_kit import decide, told
from tests.flow.growing import three_in_a_cluster
from tests.flow.held import failed
from tests.records import replace

world = given(three_in_a_cluster)


def test_a_mesh_whose_root_was_never_replaced_has_no_record(world):
    for name in "abc":
        assert world.tend_step(name, "signer").result is Result.NOTHING
        assert not world.host(name).paths.signing.exists()
        assert SIGNING not in {one.kind for one in world.loaded(name).roster.entries.values()}


def test_a_second_root_is_trusted_before_there_is_a_cluster(fresh):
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


def test_a_damaged_record_that_nobody_heard_of_stops_the_signer(world):
    decide(world, "a", 1, 2, 1)
    world.host("a").paths.signing.write_bytes(b"{")
    world.timers("a")
    assert "state-corrupt" in failed(world, "a")


def test_nobody_decides_for_a_key_that_it_lacks(world):
    host, node = world.host("b"), world.loaded("b")
    with pytest.raises(Internal):
        signer_record.decide(host, node, signs=1, roots=files.load_roots(host))
