"""No member's quota stops the cluster: not at a join, a recovery, a restart or an edit."""

import re
import shutil

import pytest

from keel.mesh.etcd.local import quota
from keel.mesh.membership.members import quota_of
from keel.mesh.node import space_sample, unit_quota
from keel.places.unit_names import ETCD_UNIT
from keel.results.errors import EtcdError, Refused
from keel.values.record_types import replace
from keel.values.types import LOCALHOST
from tests.flow.arranged import given
from tests.flow.commands import document
from tests.flow.etcd.quota_kit import MB, apply, follow, running, with_large_quota, write
from tests.flow.growing import grow, learners, off, three_voters, voters
from tests.flow.held import codes, status_json
from tests.flow.monitoring.warning_causes_kit import hint_of, type_hint


def with_much_data(scratch):
    world = with_large_quota(scratch)
    world.etcd.used = 272 * MB
    return world


world = given(with_much_data)


def accepts_writes(world):
    """The first write raises the alarm, which rejects the second write."""
    try:
        for _ in range(2):
            world.host("a").etcd_at(LOCALHOST).put(b"key", b"value")
    except EtcdError:
        return False
    return True


def lose_data(world, name):
    node = world.net.nodes[name]
    node.units.stop(ETCD_UNIT)
    shutil.rmtree(node.paths.etcd_data)


def join_d(world):
    world.join("d", world.invite("a"))
    world.timers(*"abcd", seconds=7.0, rounds=3)


@pytest.mark.lives
def test_a_new_member_without_the_setting_takes_the_cluster_s_quota(world):
    spec = world.host("d").paths.spec
    join_d(world)
    assert (voters(world), running(world, "d"), accepts_writes(world)) == ("abcd", 512, True)
    assert "quota" not in spec.read_text()


@pytest.mark.lives
def test_a_new_member_learns_a_quota_that_no_member_announces(world):
    """The start guard has to ask etcd, as it does among members of the previous release."""
    for host in map(world.host, "abc"):
        sample = space_sample.load(host, None)
        host.save(host.paths.space_sample, replace(sample, quota_mb=None))
    world.timers(*"abc", rounds=2)
    assert set(map(quota_of, world.loaded("a").view.members)) == {256}
    join_d(world)
    grow(world, *"abcd")
    assert (running(world, "d"), accepts_writes(world)) == (512, True)


@pytest.mark.lives
def test_a_node_whose_quota_cannot_hold_the_data_is_not_added(world):
    write(world, "d", "quota_mb: 256")
    join_d(world)
    assert (voters(world), learners(world), accepts_writes(world)) == ("abc", [], True)
    follow(world, hint_of(world, "d", "etcd-waits"))
    grow(world, *"abcd")
    assert accepts_writes(world)


def test_a_recovery_is_refused_until_the_quota_holds_the_data(world):
    lose_data(world, "c")
    write(world, "c", "quota_mb: 128")
    assert "otherwise set etcd.quota_mb to 512" in hint_of(world, "c", "etcd-down").lower()
    status, refusal = document(world, "c", "mesh etcd recover")
    assert (status, refusal["rule"], voters(world)) == (3, "replace-quota-too-small", "abc")
    write(world, "c", "")
    assert document(world, "c", "mesh etcd recover")[0] == 0
    grow(world, *"abc")
    assert (running(world, "c"), accepts_writes(world)) == (512, True)


@pytest.mark.parametrize("has_raft_snapshot", [False, True])
def test_a_young_cluster_s_log_must_fit_although_the_database_is_small(tmp_path, has_raft_snapshot):
    world = three_voters(tmp_path)
    paths = world.host("a").paths
    with (paths.etcd_log / "0-0.wal").open("wb") as file:
        file.truncate(300 * MB)
    if has_raft_snapshot:
        paths.etcd_raft_snapshots.mkdir(exist_ok=True)
        (paths.etcd_raft_snapshots / "2-2711.snap").touch()
    world.sync("a")
    lose_data(world, "c")
    status, result = document(world, "c", "mesh etcd recover")
    if not has_raft_snapshot:
        assert (status, result["rule"]) == (3, "replace-quota-too-small")
        assert result["remedy"].startswith("set etcd.quota_mb to 448 in /etc/keel/spec.yaml on c")
        write(world, "c", "quota_mb: 448")
        status, result = document(world, "c", "mesh etcd recover")
    assert status == 0, result


def test_a_quota_that_is_too_small_is_refused_and_never_reaches_etcd(world):
    write(world, "b", "quota_mb: 256")
    for line in ("spec check", "spec apply"):
        status, refusal = document(world, "b", line)
        assert (status, refusal["rule"]) == (3, "quota-too-small")
    world.timers("b")
    world.off("b")
    world.boot("b")
    world.timers("b")
    assert (running(world, "b"), accepts_writes(world)) == (512, True)
    follow(world, hint_of(world, "b", "etcd-setting-ignored"), here="b")
    assert codes(world, "b") == []


@pytest.mark.parametrize("line", ["spec check", "spec apply", "mesh etcd restart"])
def test_a_member_that_lags_is_not_stopped_for_a_quota_that_only_its_own_file_fits(world, line):
    world.etcd.used = 100 * MB
    world.etcd.free.update(a=172 * MB, c=172 * MB)
    write(world, "b", "quota_mb: 256")
    world.timers("b")
    status, refusal = document(world, "b", line)
    assert (status, refusal.get("rule"), running(world, "b")) == (3, "quota-too-small", 512)


def test_the_start_guard_does_not_trust_the_small_file_of_a_follower(world):
    host = world.host("a")
    addresses = {name: world.loaded(name).address for name in "abc"}
    statuses = {name: host.etcd_at(address).status() for name, address in addresses.items()}
    [leader] = [name for name, one in statuses.items() if one.member_id == one.leader]
    starting, lagging = (name for name in "abc" if name != leader)
    world.etcd.used = 100 * MB
    world.etcd.free[leader] = 172 * MB
    with pytest.raises(Refused, match="cannot hold the cluster's database of 272 MB"):
        quota.refuse_start(world.host(starting), 256, [addresses[lagging], addresses[leader]])


def test_a_removed_setting_keeps_the_cluster_s_quota(world):
    apply(world, "abc", "")
    world.timers(*"abc", rounds=2)
    assert [unit_quota.installed(world.host(name)) for name in "abc"] == [512] * 3


def test_a_lower_quota_is_withdrawn_if_the_database_grows_before_the_restart(world):
    write(world, "b", "quota_mb: 400")
    world.timers("b")
    assert unit_quota.installed(world.host("b")) == 400
    world.etcd.used = 400 * MB
    world.timers("b")
    assert unit_quota.installed(world.host("b")) == 512


def outgrown_while_off(scratch, options):
    world = three_voters(scratch)
    apply(world, "c", options)
    apply(world, "ab", "quota_mb: 512")
    off(world, "c")
    world.etcd.used = 272 * MB
    world.boot("c")
    assert accepts_writes(world)
    world.timers(*"abc", seconds=7.0, rounds=2)
    assert accepts_writes(world)
    return world


def test_a_returning_member_takes_the_quota_that_the_data_needs(tmp_path):
    assert running(outgrown_while_off(tmp_path, ""), "c") == 512


@pytest.mark.lives
def test_a_returning_member_with_a_small_quota_stays_down_and_names_the_setting(tmp_path):
    world = outgrown_while_off(tmp_path, "quota_mb: 256")
    assert "c" not in world.etcd.processes
    follow(world, hint_of(world, "c", "etcd-down"), here="c")
    world.timers(*"abc", seconds=7.0, rounds=2)
    assert (running(world, "c"), codes(world, "c")) == (512, [])


def test_no_hint_names_a_quota_that_is_nearly_full_too(tmp_path):
    world = three_voters(tmp_path)
    apply(world, "c", "quota_mb: 128")
    off(world, "c")
    world.etcd.used = 245 * MB
    assert hint_of(world, "a", "etcd-fills").startswith("delete keys")
    world.boot("c")
    assert "set etcd.quota_mb to 320 " in hint_of(world, "c", "etcd-down")


def test_a_returning_member_is_judged_by_the_whole_file_that_it_may_get(tmp_path):
    world = three_voters(tmp_path)
    apply(world, "ab", "quota_mb: 512")
    off(world, "c")
    world.etcd.used, world.etcd.free = 200 * MB, dict.fromkeys("ab", 150 * MB)
    world.boot("c")
    assert "c" not in world.etcd.processes or running(world, "c") == 512


def test_the_quota_of_a_silent_member_still_limits_the_data(tmp_path):
    world = three_voters(tmp_path)
    apply(world, "ab", "quota_mb: 512")
    off(world, "c")
    world.etcd.used = 220 * MB
    assert "on c, and run" in hint_of(world, "a", "etcd-fills")


@pytest.mark.lives
def test_a_member_that_the_quorum_needs_starts_with_any_quota(tmp_path):
    world = outgrown_while_off(tmp_path, "quota_mb: 256")
    off(world, "b")
    assert running(world, "c") == 256


def test_the_status_names_a_smaller_quota_until_the_hint_is_followed(tmp_path):
    world = three_voters(tmp_path)
    apply(world, "a", "quota_mb: 512")
    (advice,) = (one for one in status_json(world.host("b"))["advice"] if "quota" in one["code"])
    assert advice["code"] == "quota-differs"
    assert advice["text"].endswith("512 MB on a, 256 MB on b, 256 MB on c")
    follow(world, advice["remedy"])
    assert "quota-differs" not in [one["code"] for one in status_json(world.host("b"))["advice"]]


@pytest.mark.parametrize("name", ["c", pytest.param("d", marks=pytest.mark.lives)])
def test_the_hint_names_the_voter_or_learner_whose_quota_has_stopped_the_cluster(tmp_path, name):
    world = with_large_quota(tmp_path)
    if name == "d":
        world.etcd.catch_up_seconds = 1e9
        write(world, "d", "quota_mb: 256")
        join_d(world)
    else:
        apply(world, "c", "quota_mb: 256")
    world.etcd.used = 272 * MB
    assert not accepts_writes(world)
    status, refusal = document(world, name, "mesh etcd restart")
    assert (status, refusal["rule"]) == (3, "quota-too-small")
    _, refusal = document(world, "a", "mesh etcd defrag")
    hint = hint_of(world, "a", "etcd-full")
    for text in (hint, refusal["remedy"]):
        assert re.match(f"set etcd.quota_mb to 512 in /etc/keel/spec.yaml on {name},", text)
    follow(world, hint)
    type_hint(world, "a", "etcd-full", "mesh etcd defrag")
    assert accepts_writes(world)


def test_a_full_database_is_defragmented_while_a_voter_is_down(world):
    world.etcd.used = 512 * MB
    assert not accepts_writes(world)
    off(world, "c")
    status, refusal = document(world, "a", "mesh etcd defrag")
    assert (status, refusal["rule"]) == (4, "space-still-full")
    assert "because of c, run `systemctl restart etcd`" in refusal["remedy"]
    world.etcd.history = 400 * MB  # The operator deletes keys.
    output = type_hint(world, "a", "etcd-full", "mesh etcd defrag")
    assert output.startswith("Defragmented every member except c.")
    assert accepts_writes(world)


def test_a_full_database_gets_a_larger_quota_while_a_voter_is_down(world):
    world.etcd.used = 512 * MB
    assert not accepts_writes(world)
    off(world, "c")
    for name in "ab":
        write(world, name, "quota_mb: 1024")
        assert document(world, name, "spec apply")[1]["restart_due"]
        world.net.nodes[name].units.restart(ETCD_UNIT)
    type_hint(world, "a", "etcd-full", "mesh etcd defrag")
    assert accepts_writes(world)


def test_the_advice_on_memory_follows_the_quota_that_limits_the_cluster(tmp_path):
    world = with_large_quota(tmp_path)
    world.net.nodes["c"].machine.memory = 480 * MB
    apply(world, "c", "")
    assert "etcd.quota_mb: 512 needs" in str(document(world, "c", "mesh doctor"))
    apply(world, "a", "quota_mb: 64")
    assert "memory-low" not in str(document(world, "c", "mesh doctor"))
