"""Kill stories for moving and replacing the signer. Exactly one signer must remain."""

from pathlib import Path

from keel.mesh.etcd.signer import export as signer_export, move as signer_move
from keel.mesh.etcdpki import certs
from keel.mesh.etcdpki.ledger import Event
from keel.mesh.etcdstate import files, signer
from keel.mesh.etcdstate.state import State
from keel.mesh.recovery.signer_files import open_from
from keel.mesh.replace import signer_role
from keel.values.types import Secret
from tests.earlier_release import vote_out
from tests.flow.arranged import arranged
from tests.flow.faults.kill import Story, tolerate
from tests.flow.growing import three_voters
from tests.flow.held import failed
from tests.flow.world import World

WORDS = Secret(b"four random words are easy")


@arranged
def the_signer_is_gone(scratch: Path, *, has_key: bool = True) -> World:
    world = three_voters(scratch, has_key=has_key)
    world.net.nodes["a"].power_off()
    world.kicks.clear()
    world.net.clock.sleep(60)
    return world


def move(world: World) -> None:
    host, node = world.host("a"), world.loaded("a")
    to = node.view.by_key(world.loaded("b").key)
    assert to is not None
    tolerate(lambda: signer_move.move(host, node, to))


def move_again(world: World) -> None:
    world.settle()
    move(world)
    passes(world, *"abc")


def replace(world: World) -> None:
    """Use the old signer's disk, because decrypting an export takes seconds."""
    host, node, disk = world.host("b"), world.loaded("b"), world.host("a").paths.etcd
    tolerate(lambda: signer_role.take(host, node, lambda: open_from(host, disk, None)))


def replace_again(world: World) -> None:
    world.settle()
    replace(world)
    passes(world, *"bc")


def passes(world: World, *names: str) -> None:
    world.timers(*names, seconds=5.0, rounds=3)


def b_signs_for(world: World, names: str) -> None:
    """Check that b is the only signer, and that its ledger has all earlier certificates."""
    found = [name for name in names if State(world.host(name)).authority is not None]
    assert found == ["b"]
    for name in names:
        assert signer.verified_signer(State(world.host(name))) == world.loaded("b").key
        assert failed(world, name) == []
    ledger = files.load_ledger(world.host("b"))
    assert len({one.address for one in ledger.lines if one.event is Event.GRANTED}) == 3
    assert not world.host("b").paths.signer_state.exists()
    assert not world.host("b").paths.signer_restored.exists()


def it_moved(world: World) -> None:
    b_signs_for(world, "abc")
    assert world.host("a").files.names(world.host("a").paths.roots) == ()


def it_was_replaced(world: World) -> None:
    b_signs_for(world, "bc")


@arranged
def nobody_has_the_keys(scratch: Path) -> World:
    world = the_signer_is_gone(scratch, has_key=False)
    vote_out(world, "a", "bc")
    world.trust("c", "b")
    passes(world, *"bc")
    return world


def make_new_root(world: World) -> None:
    tolerate(lambda: signer_export.begin_new_root(world.host("b"), world.loaded("b")))


def make_new_root_again(world: World) -> None:
    world.settle()
    make_new_root(world)
    passes(world, *"bcbc")


def new_root_signs(world: World) -> None:
    """Check that b signs with one new root, which both members trust."""
    (new, old) = files.load_roots(world.host("b"))
    assert certs.generation_of(old) == 1
    for name in "bc":
        host = world.host(name)
        assert files.load_roots(host) == (new, old)
        assert signer.verified_signer(State(host)) == world.loaded("b").key
        granted = files.load_intermediate(host)
        assert certs.is_issued_by(granted[1].certificate, new)
        assert failed(world, name) == []
    assert not world.host("b").paths.signer_restored.exists()


STORIES = {
    "signer moved, the old one": Story(three_voters, move, move_again, it_moved, "a", 15),
    "signer moved, the new one": Story(three_voters, move, move_again, it_moved, "b", 40),
    "signer, new root": Story(
        nobody_has_the_keys, make_new_root, make_new_root_again, new_root_signs, "b", 10
    ),
    "signer replaced": Story(the_signer_is_gone, replace, replace_again, it_was_replaced, "b", 40),
}
