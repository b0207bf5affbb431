"""A join that is never confirmed leaves no grant and no reservation behind."""

from datetime import timedelta

import pytest

from keel.errors import PeerError
from keel.mesh.etcdpki import certs
from keel.mesh.etcdpki.ledger import granted_to, live_grant
from keel.mesh.etcdstate import files
from keel.mesh.lifecycle import inviter
from keel.outcome import Result
from tests.flow.arranged import arranged, given
from tests.flow.held import crl
from tests.flow.world import World

HALF_AN_HOUR = timedelta(minutes=30)


@given
@arranged
def world(scratch):
    """a holds the root, b joined; c was granted and promised a bootstrap; it never confirmed."""
    made = World(scratch)
    made.mesh("ab", spare="cd")
    made.timers("a", "b")
    made.tokens["c"] = made.invite("a", life=HALF_AN_HOUR)
    lose_confirmation(made, "c", made.tokens["c"])
    return made


def lose_confirmation(world, name, token):
    world.net.lose("request", source=name, path="/v1/hello", count=999)
    with pytest.raises(PeerError):
        world.join(name, token)


def expire(world):
    world.net.clock.sleep(HALF_AN_HOUR.total_seconds())


def cancel(world):
    inviter.cancel(world.host("a"), world.spec("a"), world.tokens["c"].invite)


def grants(world, name):
    """How many the node was given, and whether the newest holds."""
    node, ledger = world.loaded(name), files.load_ledger(world.host("a"))
    given = granted_to(ledger, node.key)
    return len(given), live_grant(ledger, node.key) is not None


@pytest.mark.parametrize("end", [expire, cancel])
def test_what_an_unconfirmed_join_was_given_ends_with_its_claim(world, end):
    assert world.tend_step("a", "claims").result is Result.NOTHING
    assert (grants(world, "c"), crl(world).number) == ((1, True), 1)
    end(world)  # type: ignore[operator]
    world.timers("a")
    assert (grants(world, "c"), crl(world).number) == ((1, False), 2)
    (line,) = granted_to(files.load_ledger(world.host("a")), world.loaded("c").key)
    assert [one.serial for one in crl(world).revoked] == [line.serial]
    assert [one.over for one in files.load_bootstrap_log(world.host("a")).formations] == [True]


@pytest.mark.parametrize("end", [expire, cancel])
def test_the_next_one_forms_at_once_and_not_when_the_reservation_ends(world, end):
    end(world)  # type: ignore[operator]
    world.timers("a")
    world.admit("d")
    world.rest("a", "b", "d")
    (cluster,) = world.etcd.births()
    assert len(cluster.voters()) == 3


def test_the_same_node_comes_back_and_gets_another_certificate(world):
    expire(world)
    world.timers("a")
    world.net.losses.clear()
    world.admit("c")
    world.rest("a", "b", "c")
    assert grants(world, "c") == (2, True)
    held = files.load_intermediate(world.host("c"))
    assert not crl(world).revokes(held[1].certificate)
    assert certs.serial_of(held[1].certificate) not in {one.serial for one in crl(world).revoked}
    assert len(world.etcd.births()) == 1


def test_a_confirmed_join_keeps_what_it_was_given(world):
    world.net.losses.clear()
    world.join("c", world.tokens["c"])
    world.settle()
    expire(world)
    world.timers("a")
    assert (grants(world, "c"), crl(world).number) == ((1, True), 1)


def test_a_signer_of_a_wrong_clock_ends_no_claim(world):
    world.net.nodes["a"].clock.wrong_by = timedelta(hours=2)
    world.sync("a")
    waits = world.tend_step("a", "claims")
    assert (waits.result, waits.waiting[0].waiting_for) == (Result.WAITING, "the clock")
    assert grants(world, "c") == (1, True)
