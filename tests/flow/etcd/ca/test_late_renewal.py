"""The hint of a late renewal names what the renewal is waiting for."""

from datetime import timedelta

from keel.mesh.etcd.ca import renew
from keel.mesh.etcdstate.state import State
from keel.results.errors import Refused
from tests.flow.arranged import given
from tests.flow.growing import days, three_in_a_cluster
from tests.raises import raises

world = given(three_in_a_cluster)

CHECK_CLOCK = "correct the clock if `keel mesh doctor` reports that it is wrong"


def hint(world, name):
    with raises(Refused, "renewal-late") as caught:
        renew.renew(State(world.host(name)))
    return caught.value.remedy()


def test_an_unreachable_signer_is_named(world):
    world.net.cut("a", "b")
    days(world, 300)
    world.sync("b")
    assert hint(world, "b").startswith("make sure that the signer is online")


def test_a_wrong_clock_is_named(world):
    days(world, 25)
    world.net.nodes["b"].clock.wrong_by = timedelta(minutes=10)
    world.sync("b")
    assert hint(world, "b").startswith(CHECK_CLOCK)


def test_a_clock_that_is_unconfirmed_since_the_boot_is_named(world):
    """a is the signer itself, so advice to check the signer would be useless."""
    days(world, 25)
    world.net.nodes["a"].power_off()
    world.net.partition("a", "bc")
    world.boot("a")
    assert hint(world, "a").startswith(CHECK_CLOCK)
