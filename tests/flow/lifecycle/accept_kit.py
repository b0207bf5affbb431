"""An inviter behind NAT, a new node with a public address, and an operator who types `accept`."""

from functools import partial

from keel.mesh.invite.token import encode_token
from tests.flow.arranged import arranged
from tests.flow.commands import typed
from tests.flow.world import World

B_ENDPOINT = "203.0.113.2:51820"


@arranged
def founder_behind_nat(scratch):
    """a has invited b, and b has not begun to join."""
    world = World(scratch)
    world.node("a", mode="cloud", behind_nat=True)
    world.node("b", mode="cloud")
    world.create("a")
    world.tokens["b"] = world.invite("a")
    return world


def accept_line(world, *endpoints):
    return f"mesh accept {world.tokens['b'].invite[:8]} {' '.join(endpoints or [B_ENDPOINT])}"


def join_line(world, name="b"):
    path = world.scratch() / "token"
    path.write_text(encode_token(world.tokens[name]))
    return f"mesh join --token-file {path}"


def accept_during_join(world, line, *, after=5.0):
    """Type `line` on a, and start b's join some seconds later. Return the results of both."""
    joins = []
    join = partial(typed, world, "b", join_line(world))
    world.net.clock.after(after, lambda: joins.append(join()))
    return typed(world, "a", line), joins[0]
