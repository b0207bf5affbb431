"""A kick that meets the last pass of the fast timer must not leave the recovery files outdated."""

import pytest

from keel.mesh.etcdstate.state import State
from keel.mesh.recovery import signer_escrow
from keel.places.unit_names import FAST_TIMER
from tests.flow.arranged import given
from tests.flow.replace.replace_kit import run, three

pytestmark = pytest.mark.simulated_hours
world = given(three)


def is_followed_by_a_pass(world, name, event=lambda: None):
    """Run a pass for the fast timer. The event happens after the steps, while the timer runs."""
    units = world.net.nodes[name].units

    def happens():
        event()
        world.kicks.clear()
        units.unit(FAST_TIMER).active = False  # systemd has ignored the start of a running timer

    units.unit(FAST_TIMER).active = True
    units.on_stop[FAST_TIMER] = happens
    world.tend(name)
    assert units.on_stop.pop(FAST_TIMER)
    return units.unit(FAST_TIMER).active


def sign_certificate(world):
    run(world, "c", f"mesh etcd credentials laptop --out {world.net.nodes['c'].root / 'laptop'}")


def announce_copy(world):
    sign_certificate(world)
    signer_escrow.maintain(State(world.host("a")))
    world.sync("a")


def test_the_signer_publishes_a_certificate_that_it_signed_during_a_pass(world):
    before = signer_escrow.newest(State(world.host("a")))
    assert is_followed_by_a_pass(world, "a", lambda: sign_certificate(world))
    assert not is_followed_by_a_pass(world, "a")
    assert signer_escrow.newest(State(world.host("a"))).counter == before.counter + 1


def test_a_member_fetches_a_copy_that_was_announced_during_a_pass(world):
    assert is_followed_by_a_pass(world, "b", lambda: announce_copy(world))
    assert not is_followed_by_a_pass(world, "b")
    assert not signer_escrow.is_due(State(world.host("b")))


def test_a_copy_that_no_member_has_does_not_keep_the_fast_timer_running(world):
    announce_copy(world)
    world.kicks.clear()
    world.net.nodes["a"].power_off()
    assert not is_followed_by_a_pass(world, "b")
    assert signer_escrow.is_due(State(world.host("b")))


def test_a_file_that_is_damaged_during_a_pass_is_left_to_the_next_pass(world):
    trust = world.host("b").paths.trust
    assert not is_followed_by_a_pass(world, "b", lambda: trust.write_bytes(b"damaged"))
