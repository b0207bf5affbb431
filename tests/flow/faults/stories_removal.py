"""Kill stories for a voter's removal and revocation, and for a signer whose disk was restored."""

import shutil
from pathlib import Path

from keel.mesh.etcd.ca import revocation
from keel.mesh.etcdpki.crls import Reason
from keel.mesh.etcdpki.ledger import Event
from keel.mesh.etcdstate import files
from keel.mesh.node import store
from tests.flow.arranged import arranged
from tests.flow.faults.kill import Story
from tests.flow.faults.stories_window import TIMER, gone
from tests.flow.growing import voters
from tests.flow.held import crl
from tests.flow.removing import sign
from tests.flow.world import World


@arranged
def three_voters(scratch: Path) -> World:
    world = World(scratch)
    world.cluster("abc")
    world.timers()
    return world


@arranged
def put_back(scratch: Path) -> World:
    """a's state was restored from a copy that was made before c's certificates were revoked."""
    world = three_voters(scratch)
    state = world.host("a").paths.etcd
    kept = scratch / "copy"
    shutil.copytree(state, kept)
    host, key = world.host("a"), world.loaded("c").key
    with store.locked(host):
        revocation.revoke(host, world.loaded("a"), key, Reason.KEY_COMPROMISE)
    world.timers()
    shutil.rmtree(state)
    kept.rename(state)
    (world.host("a").paths.signer_compared).unlink(missing_ok=True)
    return world


@arranged
def removed_by_b(scratch: Path) -> World:
    """b has signed the removal of c. No other member has the record yet."""
    world = three_voters(scratch)
    for name, other in ("bc", "cb"):
        world.trust(name, other)
    world.timers()
    sign(world, "b", "c")
    world.kicks.clear()
    return world


def remove(world: World) -> None:
    world.remove("a", "c")
    world.settle()


def remove_again(world: World) -> None:
    """Let the timer undo any pending change, then repeat the command."""
    world.settle()
    world.net.clock.sleep(TIMER)
    world.timers("a", "b")
    world.remove("a", "c")
    world.settle()
    world.timers("a", "b", seconds=10.0, rounds=3)


def leave(world: World) -> None:
    world.leave("c")
    world.settle()


def leave_again(world: World) -> None:
    """Repeat the command if c is still in the mesh. The other members then remove c from etcd."""
    world.settle()
    if store.load(world.host("c")) is not None:
        world.leave("c")
    world.settle()
    world.timers("a", "b", seconds=10.0, rounds=4)


def c_left(world: World) -> None:
    """Check that c has moved all its state aside, and that a and b continue without c."""
    host = world.host("c")
    assert store.load(host) is None
    assert not host.paths.mesh.exists()
    assert not host.paths.etcd.exists()
    assert not host.paths.etcd_data.exists()
    assert world.peers("c") == set()
    assert voters(world) == "ab"
    assert world.formed("ab")
    assert world.agree("ab")
    granted = [
        one for one in files.load_ledger(world.host("a")).lines if one.event is Event.GRANTED
    ]
    mine = {world.loaded(name).address for name in "ab"}
    gone_serials = {one.serial for one in granted if one.address not in mine}
    assert gone_serials
    for name in "ab":
        assert gone_serials <= {one.serial for one in crl(world, name).revoked}


def revoke(world: World) -> None:
    """b sends the removal of c to the signer."""
    revocation.ask_signer(world.host("b"), world.loaded("b"), world.loaded("c").key)
    world.settle()


def revoke_again(world: World) -> None:
    revoke(world)
    world.timers("a", "b", seconds=10.0, rounds=3)


def remember(world: World) -> None:
    world.tend("a")


def remember_again(world: World) -> None:
    world.settle()
    world.timers(seconds=10.0, rounds=3)


def removed(world: World) -> None:
    gone("c", "a", "b")(world)
    assert voters(world) == "ab"
    assert world.formed("ab")
    revoked(world)


def revoked(world: World) -> None:
    """Check that a and b have the same CRL, that it revokes c, and that it is installed for
    etcd."""
    granted = files.load_intermediate(world.host("c"))
    assert granted is not None
    seen = {name: crl(world, name) for name in "ab"}
    for name, one in seen.items():
        assert one.revokes(granted[1].certificate)
        installed = world.host(name).overlay.laid("crl.der")
        assert installed.reveal() == one.der
    assert seen["a"].der == seen["b"].der
    assert files.load_restored(world.host("a")) is None


STORIES = {
    "removal of a voter, the signer": Story(three_voters, remove, remove_again, removed, "a", 105),
    "removal of a voter, the other": Story(three_voters, remove, remove_again, removed, "b", 52),
    "leave of a voter, itself": Story(three_voters, leave, leave_again, c_left, "c", 50),
    "leave of a voter, the signer": Story(three_voters, leave, leave_again, c_left, "a", 40),
    "revocation": Story(removed_by_b, revoke, revoke_again, revoked, "a", 55),
    "a signer put back": Story(put_back, remember, remember_again, revoked, "a", 65),
}
