"""Voters that went back by minutes do not outvote the member that has the newer writes."""

import math
import shutil
from functools import partial

import pytest

from keel.mesh.etcd.errors import GrpcCode
from keel.mesh.etcd.local import log_reports
from keel.mesh.etcd.local.start_order import TURN_SECONDS, WITNESS_SECONDS
from keel.mesh.membership.records import LOG_END, VERSIONS
from keel.mesh.node import store
from keel.results.errors import EtcdError
from keel.values.record_types import replace
from keel.values.types import LOCALHOST
from tests.fakes import raftlog
from tests.fakes.etcd import UNIT, USERS_ENABLED, FakeGateway
from tests.flow.arranged import arranged, given
from tests.flow.commands import document
from tests.flow.etcd.local.test_restored_disk import remember_later_age
from tests.flow.growing import three_voters
from tests.flow.replace.replace_kit import die


@arranged
def b_and_c_gone_back(scratch):
    """b and c are off, and their data lacks a write. No disk age has changed since."""
    world = three_voters(scratch)
    world.etcd.write_logs()
    data = {name: world.host(name).paths.etcd_data for name in "bc"}
    copies = {name: shutil.copytree(data[name], world.scratch() / f"{name}.old") for name in data}
    world.host("a").etcd_at(LOCALHOST).put(b"app/key", b"acknowledged")
    die(world, "bc")
    for name, copy in copies.items():
        shutil.rmtree(data[name])
        shutil.copytree(copy, data[name])
    # After an election, the fake would let b catch up at once.
    world.etcd.processes["a"].cluster.elects_at = math.inf
    return world


gone_back = given(b_and_c_gone_back)


def refusals(world, name):
    return [error for refused, error in world.refused if refused == name]


def boot_both(world):
    for name in "bc":
        world.boot(name)


@pytest.mark.parametrize("witness", ["runs", "is stopped", "has booted too"])
def test_only_the_first_of_them_starts(gone_back, witness):
    if witness != "runs":
        gone_back.net.nodes["a"].units.stop(UNIT)
    if witness == "has booted too":
        gone_back.net.nodes["a"].units.disable(UNIT)
        gone_back.net.nodes["a"].power_off()
        gone_back.boot("a")
    boot_both(gone_back)
    assert gone_back.etcd.processes.keys() - {"a"} == {"b"}
    refusal = refusals(gone_back, "c")[-1]
    assert refusal.rule == "start-behind"
    assert "lack writes that a has" in refusal.summary()
    assert "waits until b has" in refusal.summary()


@pytest.mark.parametrize("deposed", ["b", "c"])
def test_the_long_log_of_a_deposed_leader_lacks_the_write_too(gone_back, deposed):
    cluster = gone_back.etcd.processes["a"].cluster
    cluster.term += 1
    gone_back.etcd.write_logs()
    host = gone_back.host(deposed)
    data = host.overlay.data_progress()
    log = raftlog.written(
        member=data.member_id,
        cluster=data.cluster_id,
        voters=data.voters,
        term=data.term,
        index=cluster.index + 5,
    )
    (host.paths.etcd_log / "1.wal").write_bytes(log)
    boot_both(gone_back)
    assert gone_back.etcd.processes.keys() == {"a", "b"}


def test_they_agree_although_they_cannot_reach_each_other(gone_back):
    gone_back.net.cut("b", "c")
    boot_both(gone_back)
    assert gone_back.etcd.processes.keys() == {"a", "b"}


def test_a_voter_remembers_the_one_that_has_started_without_the_witness(gone_back):
    gone_back.net.nodes["c"].units.disable(UNIT)
    gone_back.boot("c")
    gone_back.net.cut("a", "b")
    gone_back.boot("b")
    gone_back.net.cut("b", "c")
    gone_back.net.nodes["c"].units.start(UNIT, block=False)
    assert gone_back.etcd.processes.keys() == {"a", "b"}
    assert refusals(gone_back, "c")[-1].rule == "start-behind"


@pytest.mark.parametrize("is_heard_first", [True, False], ids=["remembered", "told by b"])
def test_a_witness_counts_for_some_minutes_although_it_is_out_of_reach(gone_back, is_heard_first):
    gone_back.net.nodes["a"].units.stop(UNIT)
    gone_back.boot("b")
    if is_heard_first:
        gone_back.boot("c")
        gone_back.host("b").paths.start_witness.unlink()
        gone_back.net.nodes["a"].power_off()
        gone_back.net.nodes["c"].units.restart(UNIT)
    else:
        gone_back.net.nodes["a"].power_off()
        gone_back.boot("c")
    assert gone_back.etcd.processes.keys() == {"b"}
    assert "lack writes that a has" in refusals(gone_back, "c")[-1].summary()
    gone_back.net.clock.leap(WITNESS_SECONDS)
    gone_back.net.nodes["c"].units.restart(UNIT)
    assert gone_back.etcd.processes.keys() == {"b", "c"}


def test_the_second_starts_when_the_first_has_caught_up(gone_back):
    boot_both(gone_back)
    gone_back.etcd.write_logs()
    gone_back.net.nodes["c"].units.restart(UNIT)
    assert gone_back.etcd.processes.keys() == {"a", "b", "c"}


def test_the_second_starts_when_the_first_has_died(gone_back):
    boot_both(gone_back)
    gone_back.net.nodes["b"].power_off()
    gone_back.net.clock.sleep(TURN_SECONDS)
    gone_back.net.nodes["c"].units.restart(UNIT)
    assert gone_back.etcd.processes.keys() == {"a", "c"}


def boot_beside_the_previous_release(gone_back):
    """b and c boot without etcd, and a does not know the message."""
    node = gone_back.loaded("a")
    record = gone_back.member("a", "a").self_record
    versions = tuple(one for one in VERSIONS if not one.startswith(LOG_END))
    sealed = node.seal("self", replace(record, versions=versions, counter=record.counter + 1))
    for name in "bc":
        gone_back.net.nodes[name].units.disable(UNIT)
        gone_back.boot(name)
        store.merge_into(gone_back.host(name), gone_back.loaded(name), [sealed])
    assert not gone_back.member("b", "a").speaks(LOG_END)


def test_beside_the_previous_release_a_voter_remembers_the_one_that_has_asked(gone_back):
    boot_beside_the_previous_release(gone_back)
    gone_back.net.cut("a", "b")
    gone_back.net.nodes["b"].units.start(UNIT, block=False)
    gone_back.net.cut("b", "c")
    gone_back.net.nodes["c"].units.start(UNIT, block=False)
    assert gone_back.etcd.processes.keys() == {"a", "b"}


def test_a_member_of_the_previous_release_is_a_witness_too(gone_back):
    boot_beside_the_previous_release(gone_back)
    for name in "bc":
        gone_back.net.nodes[name].units.start(UNIT, block=False)
    assert len(gone_back.etcd.processes.keys() & {"b", "c"}) == 1


@pytest.mark.lives
def test_a_witness_whose_channel_hangs_is_heard_through_its_etcd(gone_back):
    gone_back.net.lose("request", target="a", count=10**6)
    boot_both(gone_back)
    for name in sorted({"b", "c"} - gone_back.etcd.processes.keys()):
        gone_back.net.nodes[name].units.restart(UNIT)
    assert len(gone_back.etcd.processes.keys() & {"b", "c"}) == 1


def test_a_restart_beside_a_complete_majority_asks_for_no_log(tmp_path):
    world = three_voters(tmp_path)
    world.etcd.write_logs()
    world.net.nodes["c"].units.stop(UNIT)
    world.host("a").etcd_at(LOCALHOST).put(b"app/key", b"acknowledged")
    world.host("a").paths.start_queue.unlink(missing_ok=True)
    world.net.nodes["c"].units.start(UNIT)
    assert "c" in world.etcd.processes
    assert not world.host("a").paths.start_queue.exists()


def test_a_witness_that_may_not_start_can_reset(gone_back):
    gone_back.net.nodes["a"].units.stop(UNIT)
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
    assert gone_back.etcd.processes.keys() == {"a", "b"}


@pytest.mark.parametrize(
    "error", [(GrpcCode.DEADLINE, "timed out"), (GrpcCode.UNKNOWN, USERS_ENABLED)]
)
def test_a_restored_voter_that_serves_is_not_stopped_after_a_failed_request(tmp_path, error):
    world = three_voters(tmp_path)
    world.etcd.write_logs()
    remember_later_age(world, "c", at="c")
    errors = [EtcdError(*error)]

    class FailsOnce(FakeGateway):
        def status(self, **options):
            if errors:
                raise errors.pop()
            return super().status(**options)

    node = world.net.nodes["c"]
    node.etcd_at = partial(FailsOnce, world.etcd, node)
    assert log_reports.report_from_disk(world.host("c")).is_restored
    assert "c" in world.etcd.processes
