"""Restored disks: the signer catches up before it signs, and a voter does not start etcd."""

import shutil
from datetime import timedelta

import pytest

from keel.mesh.etcd.ca import revocation, signing, stale_signer
from keel.mesh.etcd.ca.health_probe import probe_capable
from keel.mesh.etcd.cluster import member_place
from keel.mesh.etcd.signer import catch_up as signer_catch_up
from keel.mesh.etcdmsg import TellAnswer
from keel.mesh.etcdpki.ledger import live_grant
from keel.mesh.etcdstate import Restored, files
from keel.mesh.etcdstate.state import State
from keel.mesh.node import store
from keel.results.errors import Refused
from keel.results.outcome import Result
from keel.values.types import LOCALHOST
from tests.flow.arranged import arranged, given
from tests.flow.held import codes, crl
from tests.flow.removing import remove, sign
from tests.flow.world import World
from tests.raises import raises

pytestmark = pytest.mark.simulated_hours

LAST_WEEK = 7 * 24 * 3600.0


@given
@arranged
def world(scratch):
    """a (the signer), b and c are voters. a and c have a backup from last week. Since then, d has
    joined and e was removed."""
    made = World(scratch)
    made.cluster("abc", spare="de")
    made.admit("e")
    made.timers("a", "b", "c", "e")
    for name in "ac":
        copy(made, name)
    made.net.clock.sleep(LAST_WEEK)
    made.timers("a", "b", "c", "e")
    remove(made, "a", "e")
    made.admit("d")
    made.timers("a", "b", "c", "d", rounds=2)
    assert crl(made, "b").number == 2
    return made


def places(world, name):
    root = world.net.nodes[name].root
    return root / "var/lib", root.with_name(f"{name}-last-week")


def copy(world, name):
    here, there = places(world, name)
    shutil.copytree(here, there)


def put_back(world, name):
    """Boot the machine from its backup."""
    here, there = places(world, name)
    world.net.nodes[name].power_off()
    shutil.rmtree(here)
    shutil.copytree(there, here)
    world.refused.clear()
    world.boot(name)


def rules(world, name):
    return [getattr(error, "rule", "") for who, error in world.refused if who == name]


# --- the signer


def test_a_restored_signer_merges_the_members_evidence_and_resumes_signing(world):
    epochs = [files.load_cluster(world.host(name)).epoch for name in "bcd"]
    put_back(world, "a")
    host = world.host("a")
    assert files.load_bootstrap_log(host).epoch < max(epochs)
    world.settle()
    world.timers("a")
    assert files.load_restored(host) is None
    assert files.load_bootstrap_log(host).epoch > max(epochs)
    assert crl(world, "a").number > 2
    gone = files.load_intermediate(world.host("e"))
    assert crl(world, "a").revokes(gone[1].certificate)
    d = world.loaded("d")
    assert live_grant(files.load_ledger(host), d.key) is not None
    world.timers("a", "b", "c", "d", rounds=2)
    assert {crl(world, name).number for name in "abc"} == {crl(world, "a").number}


def test_nothing_is_signed_until_more_than_half_of_the_others_answered(world):
    for name in "cd":
        world.net.nodes[name].power_off()
    put_back(world, "a")
    host = world.host("a")
    world.timers("a")
    assert files.load_restored(host) is not None
    with raises(Refused, "holder-restored"):
        signing.require_signer(host)
    with pytest.raises(Refused):
        revocation.issue(host, world.loaded("a"))
    found = signer_catch_up.catch_up(State(host, world.loaded("a")))
    assert (found.result, found.open) == (Result.WAITING, True)
    assert found.waiting[0].waiting_for == "c, d"
    world.net.nodes["b"].power_off()
    world.boot("c")
    world.settle()
    world.timers("a")
    assert files.load_restored(host) is None  # the earlier answer of b still counts
    assert crl(world, "a").number == 3


def test_a_signer_that_is_up_to_date_asks_the_members_once_per_boot(world):
    host, node = world.host("a"), world.loaded("a")
    assert signer_catch_up.catch_up(State(host, node)).result is Result.NOTHING
    assert host.files.exists(host.paths.signer_compared)
    world.net.nodes["a"].effects.done.clear()
    signer_catch_up.catch_up(State(host, node))
    assert world.net.nodes["a"].effects.done == []
    world.net.nodes["a"].power_off()
    world.boot("a")
    world.net.partition("a", "bcd")
    assert not host.files.exists(host.paths.signer_compared)
    assert signer_catch_up.catch_up(State(host, world.loaded("a"))).result is Result.NOTHING
    assert not host.files.exists(host.paths.signer_compared)


def test_the_catch_up_step_does_nothing_on_other_members(world):
    texts = {one.name: one.text for one in world.tend("b")}
    assert texts["memory"] == "this node is not the signer"


def test_a_signer_restored_to_before_the_bootstrap_learns_of_the_cluster(fresh):
    fresh.mesh("ab", spare="c")
    copy(fresh, "a")
    fresh.admit("c")
    fresh.rest("a", "b", "c")
    formed = files.load_bootstrap_log(fresh.host("a")).formed
    put_back(fresh, "a")
    fresh.settle()
    fresh.timers("a", "b", "c", rounds=2)
    log = files.load_bootstrap_log(fresh.host("a"))
    assert log.formed == formed
    assert len(fresh.etcd.births()) == 1


def test_a_restored_signer_revokes_a_removed_member_even_if_the_crl_was_lost(fresh):
    fresh.cluster("abc")
    fresh.timers()
    copy(fresh, "a")
    gone = files.load_intermediate(fresh.host("c"))
    assert gone is not None
    sign(fresh, "a", "c")
    fresh.sync("a")
    fresh.kicks.clear()
    assert crl(fresh, "b").number == 1
    put_back(fresh, "a")
    fresh.settle()
    fresh.timers("a", "b", rounds=2)
    for name in "ab":
        assert crl(fresh, name).revokes(gone[1].certificate)


def test_evidence_that_no_trusted_root_signed_is_ignored(world):
    host, node = world.host("a"), world.loaded("a")
    host.save(host.paths.signer_restored, Restored(since=host.clock.now()))
    before = files.load_ledger(host), crl(world, "a")
    member = node.view.by_key(world.loaded("b").key)
    assert member is not None
    lies = TellAnswer(crl=b"\x30\x00", intermediate=b"\x30\x00", record=b"\xff", formed=True)
    with store.locked(host):
        note = signer_catch_up._merge_evidence(host, node, {member: lies})
    assert note.heard == (member.key,)
    assert (files.load_ledger(host), crl(world, "a")) == before


# --- a voter


@pytest.mark.parametrize("count", ["whole", "none yet", "damaged"])
def test_a_restored_voter_does_not_start_etcd_until_it_is_replaced(world, count):
    for path in places(world, "c")[1].rglob("lived") if count == "none yet" else ():
        path.unlink()
    put_back(world, "c")
    world.settle()
    if count == "damaged":  # after the sync has fetched the count that other members remember
        world.host("c").paths.disk_counter.write_bytes(b"")
    world.timers("c", rounds=3)
    assert "start-restored" in rules(world, "c")
    assert "c" not in world.etcd.processes
    assert "restored" in codes(world, "c")
    assert "restored" not in codes(world, "b")
    assert world.host("b").etcd_at(LOCALHOST).get(b"any") is None
    member_place.recover(world.host("c"), world.spec("c"), world.loaded("c"))
    world.rest(*"abcd")
    assert world.formed("abcd")
    assert "restored" not in codes(world, "c")


def test_a_damaged_crl_is_not_mistaken_for_a_restored_disk(world):
    host = world.host("a")
    replies = probe_capable(State(host, world.loaded("a")))
    host.paths.etcd_crl.write_bytes(b"")
    stale_signer.detect(State(host), replies)
    assert files.load_restored(host) is None


def test_a_signer_with_a_wrong_clock_still_accepts_the_members_evidence(world):
    put_back(world, "a")
    world.settle()
    world.net.nodes["a"].clock.wrong_by = timedelta(days=-50 * 365)
    host, node, d = world.host("a"), world.loaded("a"), world.loaded("d")
    member = node.view.by_key(d.key)
    assert member is not None
    with store.locked(host):
        stale_signer.suspend_signing(host)
        signer_catch_up._merge_evidence(
            host, node, {member: signer_catch_up.own_evidence(world.host("d"))}
        )
    assert live_grant(files.load_ledger(host), d.key) is not None
