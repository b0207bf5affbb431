"""The kill story of `keel mesh replace`: two of three are dead, the signer among them."""

from keel.mesh.etcdstate import files
from keel.mesh.invite.files import load_invites
from tests.flow.faults.kill import Story
from tests.flow.held import crl
from tests.flow.replace import replace_kit
from tests.flow.world import World


def replace(world: World) -> None:
    replace_kit.replace(world, "c", "a b")


def replace_again(world: World) -> None:
    """The same command, after the units that the interrupted run or the boot has started."""
    world.settle()
    replace_kit.join_all(world, replace_kit.replace(world, "c", "a b"), "xy")


def whole_again(world: World) -> None:
    """Each name got one token, and the dead members' certificates are revoked."""
    replace_kit.assert_whole(world, "cxy", "abc")
    assert len(load_invites(world.host("c"))) == 2
    for name in "ab":
        granted = files.load_intermediate(world.host(name))
        assert granted is not None
        assert crl(world, "x").revokes(granted[1].certificate)


STORIES = {
    "replace, two of three": Story(
        replace_kit.two_dead, replace, replace_again, whole_again, "c", 150
    ),
}
