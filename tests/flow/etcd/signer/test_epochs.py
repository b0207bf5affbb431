"""Only records that members could accept decide the epoch of the next signing record."""

import pytest

from keel.mesh.etcd.ca import signing
from keel.mesh.etcd.signer import record as signer_record
from keel.mesh.etcdmsg import seal_by_root
from keel.mesh.etcdpki import certs
from keel.mesh.etcdstate import files
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.records import MAX_COUNTER, SIGNING, Direction, SigningRecord
from keel.mesh.node import store
from tests.earlier_release import vote_out
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.growing import three_in_a_cluster

world = given(three_in_a_cluster, has_key=False)

ON_THE_SIGNER = ["replace-ca-now --confirm a", "rotate-ca start", "signer move b"]


def own_root(world, name):
    """A root for this mesh that the member has made, and that no member trusts."""
    host = world.host(name)
    return signing.make_generation(host, world.loaded(name), 1)


def publish(world, author, root, epoch):
    """Put a record into every roster, by which `author` is the signer."""
    node = world.loaded(author)
    record = SigningRecord(
        mesh=node.mesh,
        ed25519=node.key,
        epoch=epoch,
        roots=(certs.der(root.certificate),),
        signs=1,
        direction=Direction.FORWARD,
        time=world.net.clock.now(),
    )
    raw = seal_by_root(SIGNING, record, root, member=node.identity.signing)
    for name in "abc":
        host = world.host(name)
        with store.locked_node(host) as receiver:
            store.merge_locked(host, receiver, (raw,))


def lose_signer(world):
    world.off("a")
    vote_out(world, "a", "bc")
    world.trust("c", "b")


@pytest.mark.parametrize("command", ON_THE_SIGNER)
def test_a_record_under_an_unknown_root_stops_no_command(world, command):
    publish(world, "c", own_root(world, "c"), MAX_COUNTER)
    status, _, errors = typed(world, "a", f"mesh etcd {command}")
    assert status == 0, errors
    assert files.load_signing_record(world.host("a")).epoch == 2


def test_a_record_under_an_unknown_root_does_not_stop_a_successor(world):
    publish(world, "c", own_root(world, "c"), MAX_COUNTER)
    lose_signer(world)
    status, _, errors = typed(world, "b", "mesh etcd signer replace")
    assert status == 0, errors
    assert files.load_signing_record(world.host("b")).epoch == 2


def test_a_successor_that_other_members_may_follow_counts(world):
    """b does not trust c, but a member that does would follow c once the signer is removed."""
    publish(world, "c", own_root(world, "c"), 5)
    assert signer_record.next_epoch(world.host("b"), world.loaded("b")) == 2
    lose_signer(world)
    assert signer_record.find_newer(State(world.host("b"))) is None
    assert signer_record.next_epoch(world.host("b"), world.loaded("b")) == 6


@pytest.mark.parametrize("command", ON_THE_SIGNER)
def test_the_last_epoch_is_refused_before_any_change(world, command):
    a = world.host("a")
    publish(world, "a", State(a).authority, MAX_COUNTER)
    signer_record.follow(a)
    crl = files.load_crl(a)
    assert document(world, "a", f"mesh etcd {command}")[1]["rule"] == "signer-epoch"
    assert (a.files.names(a.paths.roots), files.load_crl(a)) == (("g1",), crl)


@pytest.mark.parametrize(
    ("epoch", "has_disk"), [(MAX_COUNTER, True), (MAX_COUNTER, False), (999_999, False)]
)
def test_a_successor_is_refused_when_no_epoch_is_left(world, epoch, has_disk):
    """Without the old keys the epoch is also the new root's number, which has six digits."""
    a, b = world.host("a"), world.host("b")
    publish(world, "a", State(a).authority, epoch)
    for name in "bc":
        signer_record.follow(world.host(name))
    lose_signer(world)
    option = f"--from {a.paths.etcd}" if has_disk else ""
    assert document(world, "b", f"mesh etcd signer replace {option}")[1]["rule"] == "signer-epoch"
    assert files.load_restored(b) is None
