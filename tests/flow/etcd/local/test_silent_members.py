"""Silent members cost a start of etcd one timeout, and hide no reason for a refusal."""

import errno
from functools import partial

import pytest

from keel.mesh.channel import exchange
from keel.mesh.etcd.local import quota, start_guard
from keel.mesh.etcdstate import files
from keel.mesh.membership.records import RESET
from keel.mesh.node import catch_up, self_record, store
from keel.mesh.wireguard import silent_peers
from keel.results.errors import Refused
from keel.values.types import LOCALHOST
from tests.fakes.etcd import UNIT
from tests.flow.arranged import arranged, given
from tests.flow.commands import typed
from tests.flow.etcd.cluster.member_replacement_kit import lose, recover
from tests.flow.etcd.cluster.reset_kit import reset
from tests.flow.etcd.quota_kit import MB
from tests.flow.faults.full_disk import GROWS
from tests.flow.growing import five_voters, three_voters
from tests.flow.monitoring.warning_causes_kit import hint_of
from tests.flow.replace.replace_kit import die
from tests.flow.world import Asks
from tests.raises import raises

TIMEOUT = 8.0
SLOW = 3.9  # Each way, so an answer arrives just before the timeout.


@arranged
def reset_on_a(scratch):
    """a has reset the cluster while b and c were off. Of the members without etcd, only f knows."""
    world = three_voters(scratch)
    for name in "fg":
        world.admit(name, mode="cloud")
    world.timers(*"abcfg")
    world.net.partition("af", "g")
    die(world, "bc")
    reset(world, "b", "c")
    world.timers(*"af")
    return world


five = given(five_voters)
three = given(three_voters)
was_reset = given(reset_on_a)
after_boot_or_stop = pytest.mark.parametrize("boots", [True, False], ids=["boot", "restart"])


def halt(world, name, *, boots=True):
    """Bring the member to the moment before the start guard runs."""
    node = world.net.nodes[name]
    node.units.stop(UNIT)
    if boots:
        node.units.disable(UNIT)
        node.power_off()
        world.boot(name)
    world.kicks.clear()


def guard(world, name):
    """Run the start guard, and return its duration."""
    host, before = world.host(name), world.net.clock.monotonic()
    start_guard.guard(host, Asks(host), invocation="")
    return world.net.clock.monotonic() - before


def remember_later_age(world, name, *, at):
    """Only `at` has a self record from a later state of the member's disk."""
    host, node = world.host(name), world.loaded(name)
    age = files.load_disk_counter(host).counter + 1
    record = node.seal("self", self_record.due(host, world.spec(name), node, lived=age))
    store.merge_into(world.host(at), world.loaded(at), [record])


@after_boot_or_stop
@pytest.mark.parametrize("dead", ["", "e", "de", "ace"])
def test_dead_members_cost_one_timeout(five, dead, boots):
    die(five, dead)
    halt(five, "b", boots=boots)
    assert guard(five, "b") == (TIMEOUT if dead else 0)


@after_boot_or_stop
def test_a_member_that_hangs_shares_the_timeout(five, boots):
    die(five, "e")
    five.net.lose("reply", target="d", count=99)
    halt(five, "b", boots=boots)
    assert guard(five, "b") == TIMEOUT


@after_boot_or_stop
def test_etcd_is_kept_from_waiting_only_for_the_dead_members(five, boots):
    die(five, "e")
    halt(five, "b", boots=boots)
    guard(five, "b")
    loaded = [call.stdin.decode() for call in five.net.nodes["b"].proc.calls]
    assert silent_peers.rules([five.loaded("e").address]) in loaded


@pytest.mark.simulated_hours
def test_a_member_that_joined_during_the_downtime_is_not_refused(three):
    three.net.nodes["b"].units.disable(UNIT)
    die(three, "b")
    three.admit("d")
    three.boot("b")
    three.kicks.clear()
    guard(three, "b")
    assert three.member("b", "d") is not None
    loaded = [call.stdin.decode() for call in three.net.nodes["b"].proc.calls]
    assert silent_peers.rules([three.loaded("d").address]) not in loaded


def test_a_boot_restores_the_quorum_after_one_timeout(three):
    die(three, "bc")
    before = three.net.clock.monotonic()
    three.boot("b")
    three.host("a").etcd_at(LOCALHOST).put(b"late", b"written")
    assert three.net.clock.monotonic() - before == TIMEOUT


def test_two_voters_that_boot_together_wait_once_each(three):
    die(three, "c")
    for name in "ab":
        halt(three, name)
    three.net.clock.after(TIMEOUT + 1, three.host("a").paths.catching_up.unlink)
    assert guard(three, "b") == TIMEOUT + 1
    catch_up.mark_behind(three.host("a"))
    assert guard(three, "a") == TIMEOUT  # b answers, although its sync has not run.


def test_the_boot_is_announced_after_the_guard(three):
    halt(three, "b")
    before = three.member("a", "b").self_record.counter
    guard(three, "b")
    three.settle()
    assert three.member("a", "b").self_record.counter > before


def test_a_node_that_reaches_nobody_asks_for_a_minute(three):
    die(three, "ac")
    halt(three, "b")
    before = three.net.clock.monotonic()
    with raises(Refused, "start-alone"):
        guard(three, "b")
    assert 60 <= three.net.clock.monotonic() - before <= 60 + 2 * TIMEOUT
    assert three.host("b").paths.catching_up.exists()


@pytest.mark.simulated_hours
def test_the_member_that_has_reset_the_cluster_waits_too_once_others_vote(three):
    three.etcd.write_logs()
    die(three, "bc")
    reset(three, "b", "c")
    for name in "bc":
        three.boot(name)
    for _ in range(12):
        three.timers(*"abc", seconds=7.0)
    assert len(three.etcd.processes["a"].cluster.voters()) == 3
    three.etcd.write_logs()
    die(three, "bc")
    halt(three, "a")
    with raises(Refused, "start-alone"):
        guard(three, "a")


@after_boot_or_stop
def test_only_a_slow_member_knows_of_a_restored_disk(five, boots):
    remember_later_age(five, "b", at="d")
    die(five, "e")
    five.net.delay("b", "d", SLOW)
    halt(five, "b", boots=boots)
    with raises(Refused, "start-restored"):
        guard(five, "b")


def test_only_a_member_that_has_booted_too_knows_of_a_restored_disk(five):
    remember_later_age(five, "b", at="d")
    die(five, "e")
    for name in "bd":
        halt(five, name)
    with raises(Refused, "start-restored"):
        guard(five, "b")


def test_a_full_disk_hides_no_restored_disk(five):
    remember_later_age(five, "b", at="d")
    die(five, "e")
    halt(five, "b")
    five.net.nodes["b"].disk.refuse = lambda step: errno.ENOSPC if step.name in GROWS else None
    before = five.net.clock.monotonic()
    with raises(Refused, "start-restored"):
        guard(five, "b")
    assert five.net.clock.monotonic() - before == TIMEOUT


@pytest.mark.parametrize("file", ["spec", "settings"])
def test_a_damaged_file_hides_no_reset(was_reset, file):
    die(was_reset, "a")
    halt(was_reset, "b")
    getattr(was_reset.host("b").paths, file).write_text("{")
    with raises(Refused, "start-cluster-ended"):
        guard(was_reset, "b")


@pytest.mark.parametrize("trouble", ["slow", "catching up", "not listening yet", "all behind"])
def test_only_one_member_has_the_record_of_a_reset(was_reset, trouble):
    net = was_reset.net
    die(was_reset, "a")
    assert all(entry.kind != RESET for entry in was_reset.loaded("g").roster.entries.values())
    net.delay("b", "f", SLOW)
    halt(was_reset, "b")
    for name in {"catching up": "f", "all behind": "fg"}.get(trouble, ""):
        catch_up.mark_behind(was_reset.host(name))
    if trouble == "not listening yet":
        net.closed.add("f")
        net.clock.after(2.0, net.closed.clear)
    with raises(Refused, "start-cluster-ended"):
        guard(was_reset, "b")


def test_a_member_that_returns_within_the_minute_reports_a_reset(was_reset):
    die(was_reset, "a")
    halt(was_reset, "b")
    catch_up.mark_behind(was_reset.host("g"))
    was_reset.net.cut("b", "f")
    was_reset.net.clock.after(40.0, was_reset.net.heal)
    with raises(Refused, "start-cluster-ended"):
        guard(was_reset, "b")


def test_a_slow_survivor_reports_its_new_cluster_without_the_record(was_reset):
    die(was_reset, "f")
    was_reset.net.unanswered.add(("a", exchange.ROSTER))
    was_reset.net.delay("a", "b", SLOW)
    halt(was_reset, "b")
    with raises(Refused, "start-cluster-ended"):
        guard(was_reset, "b")


def test_a_removal_that_arrives_during_the_wait_is_refused(five):
    """A member that knows of the removal drops the peer, so no answer can bring that record."""
    die(five, "b")
    five.net.partition("acd", "e")
    five.remove("a", "b")
    known = five.loaded("a")
    records = [known.roster.raws[one] for one in known.view.removed[five.loaded("b").key]]
    halt(five, "b")
    arrives = partial(store.merge_into, five.host("b"), five.loaded("b"), records)
    five.net.clock.after(2 * SLOW, arrives)
    with raises(Refused, "start-removed"):
        guard(five, "b")


def outgrow_quota(world, name, *, known_by):
    """One member is dead, and of the others the member reaches only a slow one."""
    dead, *apart = sorted(set("abcde") - {name, known_by})
    die(world, dead)
    world.net.partition(name, apart)
    world.net.delay(name, known_by, SLOW)
    world.etcd.quotas.update(dict.fromkeys("abcde", 512 * MB))
    world.etcd.used = 300 * MB


@pytest.mark.parametrize("knowing", "acde")
def test_only_a_slow_member_knows_that_the_quota_is_too_small(five, knowing):
    halt(five, "b")
    outgrow_quota(five, "b", known_by=knowing)
    guard(five, "b")
    assert quota.installed(five.host("b")) == 512


@arranged
def b_added_again(scratch):
    world = five_voters(scratch)
    lose(world, "b")
    recover(world, "b")
    world.kicks.clear()
    return world


learner = given(b_added_again)


@pytest.mark.parametrize("reached", "acde")
def test_silent_members_cost_a_learner_one_timeout(learner, reached):
    learner.net.partition("b", set("acde") - {reached})
    assert guard(learner, "b") <= TIMEOUT


def test_only_one_member_knows_that_the_quota_of_a_learner_is_too_small(learner):
    outgrow_quota(learner, "b", known_by="d")
    guard(learner, "b")
    assert quota.installed(learner.host("b")) == 512


def test_only_one_member_knows_that_a_learner_has_lost_its_data(learner):
    learner.net.nodes["b"].units.start(UNIT)
    lose(learner, "b")
    learner.net.partition("b", "ace")
    with raises(Refused, "start-data-missing"):
        guard(learner, "b")


def test_the_tend_says_that_the_guard_is_running(three):
    die(three, "c")
    outputs = []
    three.net.clock.after(1.0, lambda: outputs.append(typed(three, "b", "mesh etcd tend")[1]))
    three.net.nodes["b"].units.restart(UNIT)
    (output,) = outputs
    assert "waiting for the start guard: keel is checking whether etcd may start" in output
    assert "majority" not in output


def test_the_status_does_not_first_blame_the_voter_that_waits_for_this_start(three):
    die(three, "c")
    halt(three, "b", boots=False)
    unit = three.net.nodes["b"].units.unit(UNIT)
    unit.active = unit.comes_up = True
    assert hint_of(three, "b", "etcd-no-quorum").startswith("wait a minute")


def test_the_tend_sees_an_etcd_that_has_started_during_its_wait(three):
    die(three, "c")
    halt(three, "b", boots=False)
    three.net.clock.after(1.0, partial(three.net.nodes["b"].units.start, UNIT))
    assert three.tend_step("b", "etcd").waiting == ()
