"""Voters that went back by minutes do not outvote the member that has the newer writes."""

import errno
import json
import re
import shutil
from functools import partial
from ipaddress import IPv6Address

import pytest

from keel.mesh.channel import rpc
from keel.mesh.etcd.local import fence, fence_policy, log_reports
from keel.mesh.etcd.local.log_reports import AskLogEnd, LogReport, ReportedLog
from keel.mesh.etcd_errors import GrpcCode
from keel.mesh.etcdmsg import PROBE_SECONDS
from keel.mesh.handlers.log_end import TURN_SECONDS
from keel.mesh.membership.records import LOG_END
from keel.ports import Completed
from keel.ports.units import UnitFailure
from keel.results.errors import EtcdError
from keel.values.types import LOCALHOST
from tests.fakes import raftlog
from tests.fakes.etcd import UNIT, USERS_ENABLED, FakeGateway
from tests.flow.arranged import arranged, given
from tests.flow.commands import document
from tests.flow.etcd.cluster.member_replacement_kit import lose, recover
from tests.flow.etcd.local.test_restored_disk import remember_later_age
from tests.flow.growing import grow
from tests.flow.held import warned
from tests.flow.node.clone_kit import copy_disk, give_tunnel
from tests.flow.replace import replace_kit
from tests.flow.replace.replace_kit import die
from tests.simulation.votes import PANIC


@arranged
def with_a_past(scratch):
    """b has joined the cluster as a learner."""
    world = replace_kit.three(scratch)
    lose(world, "b")
    recover(world, "b")
    grow(world, *"abc")
    world.etcd.write_logs()
    return world


@arranged
def b_and_c_gone_back(scratch):
    """b and c are off, and their data lacks a write. a has the write, and its etcd is masked."""
    world = with_a_past(scratch)
    data = {name: world.host(name).paths.etcd_data for name in "bc"}
    copies = {name: shutil.copytree(data[name], world.scratch() / f"{name}.old") for name in data}
    world.host("a").etcd_at(LOCALHOST).put(b"app/key", b"acknowledged")
    world.etcd.write_logs()
    die(world, "bc")
    for name, copy in copies.items():
        shutil.rmtree(data[name])
        shutil.copytree(copy, data[name])
    world.net.nodes["a"].units.stop(UNIT)
    world.net.nodes["a"].units.unit(UNIT).masked = True
    return world


gone_back = given(b_and_c_gone_back)
three = given(with_a_past)


def boot_both(world):
    for name in "bc":
        world.boot(name)


def inside(world, name):
    """Return the other members to which the rules on this node let etcd talk."""
    if (addresses := world.net.nodes[name].fence) is None:
        return None
    return "".join(one for one in "abc" if one != name and world.loaded(one).address in addresses)


def serving(world):
    world.etcd.settle()
    return "".join(sorted(n for n, one in world.etcd.processes.items() if world.etcd.led(one)))


def start_a(world):
    world.net.nodes["a"].units.unit(UNIT).masked = False
    world.net.nodes["a"].units.start(UNIT)


def test_both_start_at_once_and_wait_for_the_witness(gone_back):
    boot_both(gone_back)
    assert gone_back.etcd.processes.keys() == {"b", "c"}
    assert (inside(gone_back, "b"), inside(gone_back, "c"), serving(gone_back)) == ("a", "a", "")
    start_a(gone_back)
    assert serving(gone_back) == "abc"


@pytest.mark.parametrize("keeper", ["keep_fence", "tend"])
def test_the_fence_goes_when_etcd_serves(gone_back, keeper):
    boot_both(gone_back)
    start_a(gone_back)
    getattr(gone_back, keeper)("b")
    assert inside(gone_back, "b") is None
    assert not gone_back.host("b").paths.fence.exists()


def test_a_voter_that_lacks_nothing_has_no_fence(three):
    three.net.nodes["c"].units.restart(UNIT)
    assert inside(three, "c") is None


def lag_c(world):
    """c misses a write, and no etcd runs. a's etcd stays down."""
    world.net.nodes["c"].units.stop(UNIT)
    world.host("a").etcd_at(LOCALHOST).put(b"app/key", b"acknowledged")
    world.etcd.write_logs()
    for name in "ab":
        world.net.nodes[name].units.stop(UNIT)
    world.net.nodes["a"].units.unit(UNIT).masked = True


def test_a_member_that_was_silent_is_let_in(three):
    lag_c(three)
    three.net.cut("b", "c")
    for name in "bc":
        three.net.nodes[name].units.start(UNIT)
    three.net.heal()
    assert (inside(three, "c"), serving(three)) == ("a", "")
    fence.refresh(three.host("c"))
    assert (inside(three, "c"), serving(three)) == ("ab", "bc")


def test_a_dead_member_delays_the_move_of_the_fence_by_one_timeout(three):
    lag_c(three)
    three.net.cut("b", "c")
    for name in "bc":
        three.net.nodes[name].units.start(UNIT)
    three.net.heal()
    three.net.nodes["a"].power_off()
    seen = []
    three.net.clock.after(PROBE_SECONDS + 1, lambda: seen.append(inside(three, "c")))
    fence.refresh(three.host("c"))
    three.net.clock.sleep(2)
    assert seen == ["ab"]


def test_a_leader_whose_channel_accepts_no_connection_is_let_in(three):
    """A channel that hangs fills its backlog, and then looks like a dead machine."""
    three.etcd.lead("a")
    three.net.nodes["c"].units.stop(UNIT)
    three.host("a").etcd_at(LOCALHOST).put(b"app/key", b"acknowledged")
    three.net.shut.add("a")
    three.net.nodes["c"].units.start(UNIT)
    assert inside(three, "c") == "b"
    three.keep_fence("c")
    assert serving(three) == "abc"


def test_a_member_with_a_broken_channel_is_let_in_when_it_asks(three):
    lag_c(three)
    three.net.closed.add("b")
    for name in "cb":
        three.net.nodes[name].units.start(UNIT)
    assert serving(three) == "bc"


def test_a_voter_that_only_lags_makes_no_reset_necessary(three):
    lag_c(three)
    three.net.nodes["b"].power_off()
    three.net.nodes["c"].units.start(UNIT)
    refused = document(three, "a", "mesh etcd reset --dry-run --dead b")[1]["refused"]
    assert refused["rule"] == "reset-has-quorum"


@pytest.mark.parametrize("lost_writes", [0, 50])
def test_a_member_with_a_lost_history_separates_nobody(three, lost_writes):
    cluster, a = three.etcd.processes["a"].cluster, three.net.nodes["a"]
    cluster.term, cluster.index = cluster.term + 3, cluster.index + lost_writes
    three.etcd.write_logs()
    a.units.stop(UNIT)
    cluster.term, cluster.index = cluster.term - 3, cluster.index - lost_writes + 20
    three.etcd.write_logs()
    if lost_writes:  # Only a's guard can tell this log from a newer one.
        a.units.start(UNIT)
    three.net.nodes["b"].units.restart(UNIT)
    assert (inside(three, "b"), "c" in serving(three)) == (None, True)


@pytest.mark.parametrize("deposed", ["b", "c"])
def test_the_long_log_of_a_deposed_leader_lacks_the_write_too(gone_back, deposed):
    host = gone_back.host(deposed)
    data = host.overlay.data_progress()
    log = raftlog.written(
        member=data.member_id,
        cluster=data.cluster_id,
        voters=data.voters,
        term=data.term - 1,
        index=data.end + 50,
    )
    (host.paths.etcd_log / "1.wal").write_bytes(log)
    boot_both(gone_back)
    assert (inside(gone_back, "b"), inside(gone_back, "c")) == ("a", "a")


def test_a_voter_passes_on_a_witness_that_is_gone(gone_back):
    gone_back.boot("b")
    gone_back.net.nodes["a"].power_off()
    gone_back.net.clock.leap(86400)
    gone_back.boot("c")
    assert (inside(gone_back, "c"), serving(gone_back)) == ("", "")


def test_a_restart_of_etcd_keeps_the_witness(gone_back):
    boot_both(gone_back)
    gone_back.net.nodes["a"].power_off()
    gone_back.host("c").paths.fence.unlink()
    gone_back.net.nodes["b"].units.restart(UNIT)
    assert inside(gone_back, "b") == ""


def test_the_fence_is_raised_around_a_running_etcd(gone_back):
    gone_back.etcd.shut.add("c")
    gone_back.net.partition("a", "bc")
    boot_both(gone_back)
    assert (gone_back.etcd.processes.keys(), inside(gone_back, "b")) == ({"b", "c"}, None)
    gone_back.net.heal()
    gone_back.keep_fence("b")
    gone_back.etcd.shut.clear()
    assert (inside(gone_back, "b"), serving(gone_back)) == ("a", "")


def test_the_fence_returns_after_a_reload_of_the_firewall(gone_back):
    gone_back.boot("b")
    gone_back.net.nodes["b"].fence = None
    gone_back.up("b")
    assert inside(gone_back, "b") == "a"


def test_restored_voters_are_no_quorum_while_their_firewalls_reload(gone_back):
    boot_both(gone_back)
    gone_back.net.nodes["a"].power_off()
    for name in "bc":
        gone_back.net.nodes[name].fence = None
    gone_back.net.clock.sleep(30)
    assert serving(gone_back) == ""


def test_a_full_run_directory_keeps_neither_the_fence_nor_etcd_down(gone_back):
    gone_back.net.nodes["c"].units.disable(UNIT)
    boot_both(gone_back)
    node = gone_back.net.nodes["c"]
    node.disk.refuse = lambda step: (
        errno.ENOSPC if step.data and step.path.startswith("run") else None
    )
    node.units.start(UNIT)
    assert ("c" in gone_back.etcd.processes, inside(gone_back, "c")) == (True, "a")
    start_a(gone_back)
    gone_back.keep_fence("c")
    assert inside(gone_back, "c") is None


def test_etcd_does_not_start_without_its_fence(gone_back):
    gone_back.boot("b")
    node = gone_back.net.nodes["b"]
    node.proc.answers["nft", "-f"] = Completed(returncode=1, stdout=b"", stderr=b"no such module")
    node.units.restart(UNIT)
    assert "b" not in gone_back.etcd.processes


def test_a_witness_that_has_lost_its_data_holds_nobody_back(gone_back):
    boot_both(gone_back)
    shutil.rmtree(gone_back.host("a").paths.etcd_data)
    for name in "bc":
        gone_back.keep_fence(name)
    assert serving(gone_back) == "bc"


def test_a_witness_whose_disk_is_not_mounted_still_counts(gone_back):
    boot_both(gone_back)
    directory = gone_back.host("a").paths.etcd_data.parent
    directory.rename(directory.with_name("unmounted"))
    directory.symlink_to("mounted")
    for name in "bc":
        gone_back.keep_fence(name)
    assert (inside(gone_back, "b"), inside(gone_back, "c"), serving(gone_back)) == ("a", "a", "")


def test_an_older_copy_of_the_witness_withdraws_nothing(gone_back):
    boot_both(gone_back)
    data = copy_disk(gone_back, "a").paths.etcd_data
    shutil.rmtree(data)
    shutil.copytree(gone_back.host("b").paths.etcd_data, data)
    gone_back.boot(give_tunnel(gone_back, "x", "a"))
    for name in "bc":
        gone_back.keep_fence(name)
    assert (inside(gone_back, "b"), inside(gone_back, "c"), serving(gone_back)) == ("a", "a", "")


def test_a_witness_on_another_machine_counts_but_does_not_start(gone_back):
    copy_disk(gone_back, "a")
    gone_back.boot(give_tunnel(gone_back, "x", "a"))
    boot_both(gone_back)
    assert (inside(gone_back, "b"), inside(gone_back, "c"), serving(gone_back)) == ("a", "a", "")


@pytest.mark.parametrize("fault", ["hangs", "is closed", "accepts nothing"])
def test_a_copy_does_not_start_beside_a_broken_channel(three, fault):
    copy_disk(three, "a")
    die(three, "c")
    break_channel(three, "b", fault)
    three.boot(give_tunnel(three, "x", "a"))
    assert "x" not in three.etcd.processes


@pytest.mark.parametrize(("voters", "lacked"), [((1, 2, 3), {"a"}), ((7, 8, 9), set())])
def test_a_witness_from_before_a_reset_is_not_passed_on(voters, lacked):
    """The previous release remembers its witness across a reset, which changes every ID."""
    told = ReportedLog(key="a", commit=900, applied=900, applied_term=5, voters=voters)
    log = log_reports.as_log(LogReport(member_id=2, commit=9, end=9, voters=(1, 2), witness=told))
    known = fence_policy.learn(fence_policy.Known(), {"b": log}, "ab")
    assert fence_policy.missing(log, known).keys() == lacked


@pytest.mark.simulated_hours
def test_a_dead_witness_is_replaced(gone_back):
    boot_both(gone_back)
    gone_back.off("a", seconds=120)
    gone_back.timers(*"bc", rounds=2)
    assert serving(gone_back) == ""
    assert "keel mesh replace a" in json.dumps(warned(gone_back, "b"))
    resets = (document(gone_back, name, "mesh etcd reset --dry-run --dead a")[1] for name in "bc")
    assert all("keel mesh replace a" in one["refused"]["remedy"] for one in resets)
    replace_kit.replace(gone_back, "b", "a")
    replace_kit.until_voters(gone_back, "bc")
    assert (serving(gone_back), inside(gone_back, "b"), inside(gone_back, "c")) == (
        "bc",
        None,
        None,
    )


def test_the_status_names_the_witness(gone_back):
    boot_both(gone_back)
    assert "lacks writes of a" in json.dumps(warned(gone_back, "b"))


def break_channel(world, name, fault):
    if fault == "hangs":
        world.net.lose("request", target=name, count=10**6)
    else:
        {"is closed": world.net.closed, "accepts nothing": world.net.shut}[fault].add(name)


@pytest.mark.parametrize("fault", ["hangs", "is closed"])
def test_a_broken_channel_beside_a_running_etcd_delays_nobody(three, fault):
    three.net.nodes["b"].units.stop(UNIT)
    three.host("a").etcd_at(LOCALHOST).put(b"app/key", b"acknowledged")
    three.net.nodes["c"].power_off()
    break_channel(three, "a", fault)
    before = three.net.clock.monotonic()
    three.net.nodes["b"].units.start(UNIT)
    assert three.net.clock.monotonic() - before == 8  # the wait for the dead c
    assert (inside(three, "b"), serving(three)) == ("a", "ab")


class BehindOwnRules(FakeGateway):
    """The caller's rules for the peer port also apply to keel's own requests."""

    def had_leader(self, **options):
        self._pass_rules()
        return super().had_leader(**options)

    def peer_port_members(self, **options):
        self._pass_rules()
        return super().peer_port_members(**options)

    def _pass_rules(self):
        loaded = b"".join(call.stdin or b"" for call in self._caller.proc.calls).decode()
        listed = re.findall(r"set silent \{\n.*elements = \{ (.*) \}", loaded)
        silent = map(IPv6Address, listed[-1].split(", ")) if listed else ()
        allowed = self._caller.fence
        if self._address in silent or (allowed and self._address not in allowed):
            raise EtcdError(GrpcCode.UNAVAILABLE, "connection refused")


def apply_own_rules(world, name):
    node = world.net.nodes[name]
    node.proc.calls.clear()
    node.etcd_at = partial(BehindOwnRules, world.etcd, node)


def test_the_fence_of_the_last_start_does_not_block_the_guard(three):
    lag_c(three)
    three.net.cut("b", "c")
    for name in "bc":
        three.net.nodes[name].units.start(UNIT)
    three.net.heal()
    three.net.nodes["a"].power_off()
    break_channel(three, "b", "is closed")
    apply_own_rules(three, "c")
    three.net.nodes["c"].units.restart(UNIT)
    assert (three.refused, inside(three, "c")) == ([], "")
    three.tend("b")
    assert serving(three) == "bc"


@pytest.mark.parametrize("fault", ["hangs", "accepts nothing"])
def test_the_refusal_of_silent_members_does_not_block_the_guard(three, fault):
    three.net.nodes["b"].units.stop(UNIT)
    three.net.nodes["c"].power_off()
    break_channel(three, "a", fault)
    apply_own_rules(three, "b")
    three.net.nodes["b"].units.start(UNIT)
    assert serving(three) == "ab"


def test_a_witness_that_may_not_start_can_reset(gone_back):
    remember_later_age(gone_back, "a", at="a")
    boot_both(gone_back)
    gone_back.sync("b")
    gone_back.sync("c")
    refused = document(gone_back, "b", "mesh etcd reset --dry-run")[1]["refused"]
    assert refused["rule"] == "reset-not-newest"
    assert document(gone_back, "a", "mesh etcd reset --dry-run")[0] == 0


def test_a_restored_voter_that_waits_for_a_quorum_stops_when_the_proof_arrives(gone_back):
    gone_back.boot("c")
    gone_back.sync("c")
    assert "c" in gone_back.etcd.processes
    remember_later_age(gone_back, "c", at="c")
    gone_back.boot("b")
    assert gone_back.etcd.processes.keys() == {"b"}


@pytest.mark.parametrize(
    "error", [(GrpcCode.DEADLINE, "timed out"), (GrpcCode.UNKNOWN, USERS_ENABLED)]
)
def test_a_restored_voter_that_serves_is_not_stopped_after_a_failed_request(three, error):
    remember_later_age(three, "c", at="c")
    errors = [EtcdError(*error)]

    class FailsOnce(FakeGateway):
        def status(self, **options):
            if errors:
                raise errors.pop()
            return super().status(**options)

    node = three.net.nodes["c"]
    node.etcd_at = partial(FailsOnce, three.etcd, node)
    assert log_reports.report_from_disk(three.host("c")).is_restored
    assert "c" in three.etcd.processes


def test_a_result_for_an_earlier_start_does_not_remove_the_fence(gone_back):
    boot_both(gone_back)
    node = gone_back.net.nodes["b"]

    class RestartsMeanwhile(FakeGateway):
        def status(self, **_):
            node.etcd_at = partial(FakeGateway, gone_back.etcd, node)
            node.units.restart(UNIT)
            raise EtcdError(GrpcCode.UNKNOWN, USERS_ENABLED)

    node.etcd_at = partial(RestartsMeanwhile, gone_back.etcd, node)
    fence.lift(node.host)
    assert inside(gone_back, "b") == "a"


def leader_after_panic(world, output):
    """a leads while b's etcd exits with this output. Return the leader after b's next start."""
    world.etcd.lead("a")
    units = world.net.nodes["b"].units
    units.stop(UNIT)
    unit = units.unit(UNIT)
    unit.restarts, unit.output = 1, (f"panic: {output}",)
    unit.failure = UnitFailure(result="exit-code", invocation_id="1", seconds_ago=5)
    units.start(UNIT)
    return next(n for n, one in world.etcd.processes.items() if one.cluster.leader == one.member)


@pytest.mark.parametrize(("output", "leader"), [(PANIC, "c"), ("out of memory", "a")])
def test_only_a_log_that_is_too_short_moves_the_leadership(three, output, leader):
    assert leader_after_panic(three, output) == leader


@pytest.mark.parametrize("fault", ["hangs", "is closed", "accepts nothing"])
def test_a_leader_with_a_broken_channel_is_moved_too(three, fault):
    break_channel(three, "a", fault)
    assert leader_after_panic(three, PANIC) == "c"


def earlier_than(world, name):
    """Ask a, as a voter of the previous release does, and return the IDs in front of it."""
    host, node = world.host(name), world.loaded(name)
    data = host.overlay.data_progress()
    request = AskLogEnd(member_id=data.member_id, end=data.end, end_term=data.end_term)
    report = rpc.call(host, node, world.member(name, "a"), LOG_END, request, LogReport).body
    return [gap.member_id for gap in report.earlier]


def test_voters_of_the_previous_release_get_their_turns(gone_back):
    boot_both(gone_back)
    b = gone_back.etcd.processes["b"].member
    assert [earlier_than(gone_back, name) for name in "cbc"] == [[b], [], [b]]
    gone_back.net.clock.leap(TURN_SECONDS)
    assert earlier_than(gone_back, "c") == []
