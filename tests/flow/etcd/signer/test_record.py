"""The signing record names the signer and the trusted roots. Members accept or reject a record."""

import pytest

from keel.mesh.etcd.ca import signing
from keel.mesh.etcd.signer import record as signer_record
from keel.mesh.etcdmsg import seal_by_root
from keel.mesh.etcdpki import certs
from keel.mesh.etcdstate import files, signer
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.records import SIGNING, Direction, SigningRecord
from keel.mesh.node import store
from keel.results.errors import Internal
from keel.results.outcome import Result
from keel.values.record_types import replace
from tests.etcdpki import make as pki
from tests.flow.arranged import given
from tests.flow.etcd.rotation.rotation_kit import issuer, trusted
from tests.flow.etcd.signer.record_kit import decide, told
from tests.flow.growing import three_in_a_cluster
from tests.flow.held import failed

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


@pytest.mark.simulated_hours
def test_a_member_that_missed_a_whole_rotation_gets_the_new_root_and_certificates(world):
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
    """c creates its own root, and claims to be the signer."""
    decide(world, "c", 1, 1)
    told(world, "c", "a", "b")
    for name in "ab":
        assert (
            signer.signer_of(State(world.host(name), world.loaded(name))) == world.loaded("a").key
        )
        assert not world.host(name).paths.signing.exists()


def test_a_record_with_invalid_roots_is_rejected(world):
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


def test_a_damaged_record_that_was_never_published_stops_the_signer(world):
    decide(world, "a", 1, 2, 1)
    world.host("a").paths.signing.write_bytes(b"{")
    world.timers("a")
    assert "state-corrupt" in failed(world, "a")


def test_a_node_cannot_write_a_record_for_a_root_whose_key_it_lacks(world):
    host, node = world.host("b"), world.loaded("b")
    with pytest.raises(Internal):
        signer_record.decide(host, node, signs=1, roots=files.load_roots(host))
