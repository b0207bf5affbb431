"""A request that times out permits no action, unless the quorum needs that action."""

from datetime import timedelta

import pytest

from keel.mesh.etcd.ca import stale_signer
from keel.mesh.etcd.cluster import bootstrap, member_place, restart
from keel.mesh.etcd.local import data_hash, quota
from keel.mesh.etcd.signer import catch_up
from keel.mesh.etcdmsg.credential_messages import HELD
from keel.mesh.etcdmsg.form_messages import REPORT
from keel.mesh.etcdstate import Stage, files
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.records import PORT_CERTIFICATE, QUOTA
from keel.mesh.node import store
from keel.mesh.recovery import files as recovery_files
from keel.ports.etcd import Transfers
from keel.results.errors import EtcdError, PeerError
from keel.results.outcome import Result
from keel.values.record_types import replace
from tests.fakes.etcd import UNIT
from tests.flow.arranged import arranged, given
from tests.flow.commands import document
from tests.flow.etcd.backup.restore_kit import fill, live_on, refusal as refused_restore, snapshot
from tests.flow.etcd.cluster.member_replacement_kit import lose, recover
from tests.flow.etcd.local.test_data_transfer import copy_database, hold_start, starts, touch
from tests.flow.etcd.quota_kit import MB, apply, running, with_large_quota
from tests.flow.etcd.timeout_kit import time_out
from tests.flow.growing import off, three_voters


@arranged
def c_has_a_smaller_quota(scratch):
    """No spec has the quota of 512 MB any more, and no etcd has restarted since."""
    world = with_large_quota(scratch)
    world.etcd.used = 272 * MB
    apply(world, "abc", "")
    world.etcd.used = 100 * MB
    world.timers(*"abc", rounds=2)
    off(world, "c")
    assert quota.installed(world.host("c")) == 256
    world.etcd.lead("a")
    return world


smaller = given(c_has_a_smaller_quota)
large = given(with_large_quota)
three = given(three_voters)


@pytest.mark.parametrize("used_mb", [240, 272])
def test_the_roster_has_the_quotas_that_etcd_does_not_report(smaller, used_mb):
    smaller.etcd.used = used_mb * MB
    time_out(smaller, "c", "quota", at="ab")
    smaller.boot("c")
    assert running(smaller, "c") == 512


def test_a_file_above_the_quota_outweighs_an_outdated_roster(three):
    three.etcd.quotas.update(a=512 * MB, b=512 * MB)
    three.etcd.used = 272 * MB
    time_out(three, "c", "quota", at="ab")
    asked = [three.loaded(one).address for one in "ab"]
    assert quota.for_this_start(three.host("c"), asked) == 384


@pytest.mark.parametrize(("late", "quota_mb"), [("", 256), ("b", 256), ("a", 512), ("ab", 512)])
def test_a_quota_falls_only_with_the_size_of_the_leader(smaller, late, quota_mb):
    time_out(smaller, "c", "status", at=late)
    smaller.boot("c")
    assert running(smaller, "c") == quota_mb


def test_the_quota_is_raised_although_the_members_refuse_the_requests(smaller):
    smaller.etcd.used = 272 * MB
    smaller.net.nodes["c"].clock.wrong_by = timedelta(minutes=20)
    smaller.net.lose("request", source="c", count=1000, skip=6)
    smaller.boot("c")
    assert running(smaller, "c") == 512


def test_a_start_that_the_quorum_needs_waits_for_no_answer(smaller):
    off(smaller, "a")
    time_out(smaller, "c", "status", "quota", at="b")
    smaller.boot("c")
    assert running(smaller, "c") == 512


def test_a_start_with_the_same_quota_waits_for_no_answer(three):
    off(three, "c")
    time_out(three, "c", "status", "quota", at="ab")
    three.boot("c")
    assert running(three, "c") == 256


def test_defrag_is_refused_if_a_member_may_be_sending(three):
    time_out(three, "b", "transfers", at="a")
    before = list(three.etcd.log)
    status, refusal = document(three, "b", "mesh etcd defrag")
    assert (status, refusal["rule"], three.etcd.log) == (3, "space-unhealthy", before)
    assert refusal["remedy"].endswith("run it on a")
    assert document(three, "a", "mesh etcd defrag")[0] == 0


def test_the_alarm_stays_if_only_the_roster_shows_that_the_data_does_not_fit(three):
    three.etcd.used = 272 * MB
    three.etcd.apply_write(three.etcd.processes["a"].cluster)
    time_out(three, "b", "quota", at="abc")
    assert document(three, "b", "mesh etcd defrag")[1].get("rule") == "space-still-full"


def test_a_serving_etcd_that_may_be_sending_is_not_interrupted(three):
    time_out(three, "a", "transfers", at="a")
    waiting = restart.in_turn(three.host("a"), three.loaded("a"), pytest.fail)
    assert "whether it is sending" in waiting.why


@pytest.mark.parametrize("line", ["restart", "recover"])
def test_a_growing_file_is_a_copy_while_etcd_does_not_respond(three, line):
    hold_start(three, "c")
    copy_database(three, "c", idle_seconds=-60)
    time_out(three, "c", "transfers", at="c")
    before = starts(three, "c"), list(three.etcd.log)
    document(three, "c", f"mesh etcd {line}")
    assert (starts(three, "c"), three.etcd.log) == before


def test_a_frozen_start_that_has_written_to_its_log_is_restarted(three):
    hold_start(three, "c")
    touch(three, three.host("c").paths.etcd_log / "0.wal", seconds_ago=0)
    time_out(three, "c", "transfers", at="c")
    assert document(three, "c", "mesh etcd restart")[1]["restarted"]


def test_a_former_leader_may_end_its_copy_with_a_restart(three):
    three.etcd.processes["a"].transfers = Transfers(sends_to=frozenset({0xB}))
    three.etcd.lead("a")
    assert document(three, "a", "mesh etcd restart")[1].get("rule") == "restart-not-now"
    three.etcd.lead("b")
    assert document(three, "a", "mesh etcd restart")[0] == 0


@pytest.mark.parametrize("is_full", [False, True])
def test_only_a_full_database_is_defragmented_on_a_disk_of_unknown_size(three, is_full):
    three.net.unanswered.add(("c", REPORT))
    if is_full:
        three.etcd.full.add("a")
    status, result = document(three, "b", "mesh etcd defrag")
    assert (status, result.get("rule")) == ((0, None) if is_full else (3, "space-unhealthy"))


@pytest.mark.parametrize("request_name", ["status", "quota"])
def test_a_restore_checks_the_announced_quota_of_a_running_member(three, request_name):
    fill(three)
    file = snapshot(three)
    live_on(three)
    three.etcd.used = 255 * MB
    three.etcd.quotas.update(a=512 * MB, b=512 * MB)
    time_out(three, "a", request_name, at="c")
    assert "MB on c, but the quota is 256 MB" in refused_restore(three, file)


def test_a_restore_needs_the_free_space_of_every_serving_member(three):
    fill(three)
    file = snapshot(three)
    live_on(three)
    three.net.unanswered.add(("c", REPORT))
    assert "c, which has not reported" in refused_restore(three, file)


def test_a_recovery_needs_neither_the_quota_nor_the_version(large):
    large.etcd.used = 272 * MB
    lose(large, "c")
    large.net.unanswered |= {("c", REPORT), ("c", QUOTA)}
    assert document(large, "c", "mesh etcd recover")[0] == 0


def test_one_late_hash_hides_no_difference_between_the_voters(three):
    three.etcd.wrong["b"] = {b"key": b"wrong"}
    time_out(three, "a", "data_hash", at="b", count=1)
    voters = tuple(three.loaded(name).address for name in "ab")
    assert data_hash.find_disagreement(three.host("a"), voters) == voters


def test_one_late_status_does_not_continue_the_replacement_of_a_serving_member(three):
    units = three.net.nodes["b"].units
    units.stop(UNIT)
    three.net.clock.sleep(20)
    three.net.lose("request", source="b", path="/v1/etcd", skip=1)
    with pytest.raises(PeerError):
        recover(three, "b")
    units.start(UNIT)
    three.net.clock.sleep(member_place.REPLACE_SECONDS + 1)
    time_out(three, "b", "status", at="b", count=1)
    assert member_place.resume_replacement(State(three.host("b"))).text.startswith("canceled")


def test_an_attempt_that_may_have_had_a_leader_is_not_abandoned(three):
    cluster = replace(files.load_cluster(three.host("b")), stage=Stage.STARTING)
    three.host("b").save(three.host("b").paths.etcd_cluster, cluster)
    time_out(three, "b", "status", "had_leader", at="b")
    with pytest.raises(EtcdError):
        bootstrap.give_up(three.host("b"), three.loaded("b"), cluster.formation)
    assert files.load_cluster(three.host("b")) == cluster


def signer_catches_up(world):
    return catch_up.catch_up(State(world.host("a"), world.loaded("a"))).result


@pytest.fixture
def behind(three):
    with store.locked(three.host("a")):
        stale_signer.suspend_signing(three.host("a"))
    return three


@pytest.mark.parametrize("kind", [HELD, PORT_CERTIFICATE])
def test_a_restored_signer_waits_for_all_certificates_of_a_member(behind, kind):
    behind.net.unanswered.add(("c", kind))
    assert signer_catches_up(behind) is Result.WAITING
    behind.net.unanswered.clear()
    assert signer_catches_up(behind) is Result.DONE


def test_a_restored_signer_waits_for_the_roots_of_an_etcd_only_while_that_serves(behind):
    time_out(behind, "a", "accepts", at="c")
    assert signer_catches_up(behind) is Result.WAITING
    behind.net.nodes["c"].units.stop(UNIT)
    assert signer_catches_up(behind) is Result.DONE


def test_a_recovery_file_whose_transfer_times_out_is_not_missing(three):
    file = recovery_files.save(three.host("a"), b"sealed")
    three.net.lose("reply", target="a", skip=1)
    with pytest.raises(PeerError, match="timed out"):
        recovery_files.obtain(three.host("b"), three.loaded("b"), file, [three.member("b", "a")])
