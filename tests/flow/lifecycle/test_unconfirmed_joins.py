"""A join that is never confirmed leaves no grant and no reservation behind."""

from datetime import timedelta

import pytest

from keel.mesh.etcdpki import certs
from keel.mesh.etcdpki.ledger import granted_to, live_grant
from keel.mesh.etcdstate import files
from keel.mesh.lifecycle import invite_cancellation
from keel.results.errors import PeerError
from keel.results.outcome import Result
from tests.flow.arranged import arranged, given
from tests.flow.held import crl
from tests.flow.world import World

HALF_AN_HOUR = timedelta(minutes=30)


@given
@arranged
def world(scratch):
    """a is the signer and b is a member. c has a grant and a reservation, but has not confirmed."""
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
    invite_cancellation.cancel(world.host("a"), world.spec("a"), world.tokens["c"].invite)


def grants(world, name):
    """Return the number of the node's grants, and whether the newest one is valid."""
    node, ledger = world.loaded(name), files.load_ledger(world.host("a"))
    given = granted_to(ledger, node.key)
    return len(given), live_grant(ledger, node.key) is not None


@pytest.mark.parametrize("end", [expire, cancel])
def test_the_grant_and_the_reservation_of_an_unconfirmed_join_end_with_its_claim(world, end):
    assert world.tend_step("a", "claims").result is Result.NOTHING
    assert (grants(world, "c"), crl(world).number) == ((1, True), 1)
    end(world)  # type: ignore[operator]
    world.timers("a")
    assert (grants(world, "c"), crl(world).number) == ((1, False), 2)
    (line,) = granted_to(files.load_ledger(world.host("a")), world.loaded("c").key)
    assert [one.serial for one in crl(world).revoked] == [line.serial]
    assert [one.over for one in files.load_bootstrap_log(world.host("a")).formations] == [True]


@pytest.mark.parametrize("end", [expire, cancel])
def test_the_next_joiner_starts_the_cluster_before_the_old_reservation_expires(world, end):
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


def test_a_confirmed_join_keeps_its_grant(world):
    world.net.losses.clear()
    world.join("c", world.tokens["c"])
    world.settle()
    expire(world)
    world.timers("a")
    assert (grants(world, "c"), crl(world).number) == ((1, True), 1)


def test_a_signer_with_a_wrong_clock_closes_no_claim(world):
    world.net.nodes["a"].clock.wrong_by = timedelta(hours=2)
    world.sync("a")
    waits = world.tend_step("a", "claims")
    assert (waits.result, waits.waiting[0].waiting_for) == (Result.WAITING, "a correct clock")
    assert grants(world, "c") == (1, True)


@pytest.mark.parametrize("inviter_name", ["a", "b"], ids=["removed", "blocked"])
def test_an_open_claim_does_not_keep_a_removed_member_connected(tmp_path, inviter_name):
    """c reconnects with a token. a may remove c, but b can only block c."""
    world = World(tmp_path)
    world.mesh("abc", mode="cloud")
    world.timers()
    token = world.invite(inviter_name)
    world.net.lose("request", source="c", path="/v1/hello", count=9999)
    with pytest.raises(PeerError):
        world.join("c", token)
    address = world.loaded("c").address
    assert address in world.peers(inviter_name)

    world.remove(inviter_name, "c")
    world.timers(inviter_name)
    assert address not in world.peers(inviter_name)
