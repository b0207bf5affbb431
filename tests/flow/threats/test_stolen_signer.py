"""A stolen signer, and a stolen export of the signer's keys. a is the signer and the founder."""

import pytest

from keel.mesh.etcd.ca import revocation
from keel.mesh.etcdmsg import seal_by_root
from keel.mesh.etcdpki import certs
from keel.mesh.etcdpki.crls import Reason
from keel.mesh.etcdstate.signer import signer_epoch, signer_of
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.records import MAX_COUNTER, SIGNING, Direction, SigningRecord
from keel.mesh.node import store
from keel.mesh.recovery.signer_files import open_from
from keel.values.types import LOCALHOST, Secret
from tests.earlier_release import vote_out
from tests.flow.arranged import given
from tests.flow.growing import voters
from tests.flow.held import crl
from tests.flow.threats.threats_kit import (
    PASSPHRASE,
    deliver,
    export_options,
    home,
    intermediate_of,
    is_peer,
    members_at,
    refusal,
    roots_at,
    run,
    three_with_an_export,
)

world = given(three_with_an_export)


def signer_at(world, name):
    node = world.loaded(name)
    return node.name_of(signer_of(State(world.host(name), node)))


def test_the_signer_revokes_a_member_that_was_not_removed(world):
    host = world.host("a")
    with store.locked_node(host) as node:
        revocation.revoke(host, node, world.loaded("c").key, Reason.CESSATION)
    world.sync("a")
    world.tend("b")
    assert members_at(world, "b") == ["a", "b", "c"]
    assert crl(world, "b").revokes(intermediate_of(world, "c"))


def test_the_signer_replaces_the_root_without_the_other_members_consent(world):
    before = roots_at(world, "b")
    run(world, "a", "mesh etcd replace-ca-now --confirm a")
    assert roots_at(world, "b") == roots_at(world, "a")
    assert roots_at(world, "b").isdisjoint(before)


def test_no_command_removes_or_replaces_a_signer_that_answers(world):
    assert refusal(world, "b", "mesh remove a") == "remove-holder"
    replace = f"mesh etcd signer replace --from {export_options(world)}"
    assert refusal(world, "b", replace) == "signer-answers"
    assert is_peer(world, "a", of="b")


def test_a_signer_that_uses_up_the_epochs_can_have_no_successor(world):
    """A successor's record needs a higher epoch than the one that the members follow."""
    node, root = world.loaded("a"), State(world.host("a")).authority
    last = SigningRecord(
        mesh=node.mesh,
        ed25519=node.key,
        epoch=MAX_COUNTER,
        roots=(certs.der(root.certificate),),
        signs=1,
        direction=Direction.FORWARD,
        time=world.net.clock.now(),
    )
    for name in "bc":
        deliver(world, "a", name, [seal_by_root(SIGNING, last, root, member=node.identity.signing)])
    world.settle()
    world.off("a")
    vote_out(world, "a", "bc")
    run(world, "c", "mesh trust add --root b")
    assert refusal(world, "b", "mesh etcd signer replace") == "signer-epoch"
    for name in "bc":
        assert signer_epoch(State(world.host(name))) == MAX_COUNTER
        assert signer_at(world, name) == "a"


@pytest.mark.simulated_hours
@pytest.mark.parametrize("has_export", [True, False], ids=["with an export", "without"])
def test_a_signer_that_is_cut_off_is_voted_out_and_its_root_replaced(world, has_export):
    stolen = roots_at(world, "a")
    world.host("b").etcd_at(LOCALHOST).put(b"before", b"the theft")
    world.net.partition("a", "bc")
    world.net.clock.sleep(60)
    vote_out(world, "a", "bc")
    if has_export:
        run(world, "b", f"mesh etcd signer replace --from {export_options(world)}")
    else:
        run(world, "c", "mesh trust add --root b")
        run(world, "b", "mesh etcd signer replace")
    world.timers("b", "c", seconds=5.0, rounds=2)
    run(world, "b", "mesh etcd replace-ca-now --confirm b")
    world.net.heal()
    world.timers(seconds=5.0, rounds=3)
    for name in "bc":
        assert signer_at(world, name) == "b"
        assert roots_at(world, name).isdisjoint(stolen)
        assert not is_peer(world, "a", of=name)
    assert voters(world) == "bc"
    assert world.host("c").etcd_at(LOCALHOST).get(b"before") == b"the theft"


# --- the export


def test_an_export_has_the_root_s_key_and_no_key_of_the_mesh(world):
    opened = open_from(world.host("b"), home(world) / "export", lambda: Secret(PASSPHRASE.encode()))
    content = b"".join(file.data for file in opened.state.files)
    paths = world.host("a").paths
    assert (paths.generation(1) / "root.key").read_bytes() in content
    for key in (paths.signing_key, paths.wireguard_key):
        assert key.read_bytes().strip() not in content


def test_an_export_makes_any_member_the_signer(world):
    """c only has to keep the signer's answer from its own command."""
    world.net.cut("a", "c")
    run(world, "c", f"mesh etcd signer replace --from {export_options(world)}")
    world.net.heal()
    world.timers(seconds=5.0)
    assert [signer_at(world, name) for name in "abc"] == ["c", "c", "c"]


@pytest.mark.simulated_hours
def test_an_export_is_worthless_once_the_root_is_replaced(world):
    stolen = roots_at(world, "a")
    run(world, "a", "mesh etcd replace-ca-now --confirm a")
    world.timers(seconds=5.0, rounds=2)
    assert all(roots_at(world, name).isdisjoint(stolen) for name in "abc")
    world.net.cut("a", "c")
    replace = f"mesh etcd signer replace --from {export_options(world)}"
    assert refusal(world, "c", replace) == "signer-state"
