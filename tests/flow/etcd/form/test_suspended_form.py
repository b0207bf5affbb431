"""A `keel mesh etcd form` that is suspended for longer than its reservations last."""

import pytest

from keel.mesh.etcdstate import files, reservation_file
from keel.mesh.etcdstate.signer import signer_of
from keel.mesh.etcdstate.state import State
from keel.results.errors import Refused
from tests.flow.arranged import given
from tests.flow.etcd.form.form_kit import without_root
from tests.raises import raises

pytestmark = pytest.mark.simulated_hours
world = given(without_root)


def suspend_after_reserving(world, meanwhile):
    """a's form stops once all members are reserved, as by Ctrl-Z or a paused virtual machine."""
    console = world.net.nodes["a"].console
    say = console.say

    def say_and_stop(text):
        say(text)
        if all(world.host(name).paths.forming.exists() for name in "abc"):
            console.say = say
            world.net.clock.sleep(reservation_file.RESERVED_FOR.total_seconds())
            meanwhile()

    console.say = say_and_stop


def test_it_makes_no_second_root_after_another_node_has_formed(world):
    for name in "ac":
        world.trust(name, "b")
    suspend_after_reserving(world, lambda: world.form("b"))
    with raises(Refused, "reserve-in-cluster"):
        world.form("a")
    assert files.load_generation(world.host("a"), 1) is None
    world.rest(*"abc")
    assert world.formed("abc")
    assert {signer_of(State(world.host(name))) for name in "abc"} == {world.loaded("b").key}
