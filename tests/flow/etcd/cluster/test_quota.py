"""The cluster has one quota. No member's setting stops the writes: not at a join, a recovery, a
restart or an upgrade."""

import re
import shutil

import pytest

from keel.mesh.channel import rpc
from keel.mesh.etcd.cluster.newcomer import QuotaAnswer
from keel.mesh.etcd.local import quota
from keel.mesh.etcdconf import ENV_FILE
from keel.mesh.etcdmsg import Ask
from keel.mesh.membership.members import quota_of
from keel.mesh.membership.records import QUOTA
from keel.mesh.node import space_sample
from keel.places.unit_names import ETCD_UNIT
from keel.results.errors import EtcdError
from keel.values.record_types import replace
from keel.values.types import LOCALHOST
from tests.flow.arranged import arranged, given
from tests.flow.commands import document, typed
from tests.flow.etcd.quota_kit import MB, apply, edit_unit, follow, running, with_large_quota, write
from tests.flow.growing import grow, off, three_voters, voters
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


@pytest.mark.simulated_hours
def test_a_new_member_without_the_setting_takes_the_cluster_s_quota(world):
    spec = world.host("d").paths.spec
    join_d(world)
    assert (voters(world), running(world, "d"), accepts_writes(world)) == ("abcd", 512, True)
    assert "quota" not in spec.read_text()


@pytest.mark.simulated_hours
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


@pytest.mark.simulated_hours
def test_a_new_member_with_a_smaller_quota_takes_the_cluster_s_quota(world):
    write(world, "d", "quota_mb: 256")
    join_d(world)
    assert (voters(world), running(world, "d"), accepts_writes(world)) == ("abcd", 512, True)


def recover(world, name):
    lose_data(world, name)
    assert document(world, name, "mesh etcd recover")[0] == 0
    grow(world, *"abc")


def test_a_recovered_member_with_a_smaller_quota_takes_the_cluster_s_quota(world):
    write(world, "c", "quota_mb: 128")
    recover(world, "c")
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


def restart(world, names):
    for name in names:
        world.net.nodes[name].units.restart(ETCD_UNIT)
        world.settle()


def quotas(world, names="abc"):
    return [running(world, name) for name in names]


@pytest.mark.simulated_hours
def test_one_spec_raises_the_quota_of_all_members_and_lowers_it_again(tmp_path):
    world = three_voters(tmp_path)
    for options, quota_mb in (("quota_mb: 1024", 1024), ("quota_mb: 300", 300), ("", 256)):
        apply(world, "b", options)
        world.timers(*"abc")
        apply(world, "ac", "")
        assert quotas(world) == [quota_mb] * 3


def test_a_quota_that_the_data_would_half_fill_never_reaches_etcd(world):
    world.etcd.used = 129 * MB
    apply(world, "abc", "quota_mb: 256")
    world.timers(*"abc", rounds=2)
    world.off("b")
    world.boot("b")
    world.timers("b")
    assert (quotas(world), codes(world, "b")) == ([512] * 3, [])


def test_the_start_guard_does_not_trust_the_small_file_of_a_follower(world):
    host = world.host("a")
    addresses = {name: world.loaded(name).address for name in "abc"}
    statuses = {name: host.etcd_at(address).status() for name, address in addresses.items()}
    [leader] = [name for name, one in statuses.items() if one.member_id == one.leader]
    starting, lagging = (name for name in "abc" if name != leader)
    apply(world, "abc", "")
    world.timers(*"abc", rounds=2)
    world.etcd.used = 100 * MB
    world.etcd.free[leader] = 172 * MB
    install_env(world, starting, 256)
    assert quota.for_this_start(world.host(starting), [addresses[lagging]]) == 512
    asked = [addresses[lagging], addresses[leader]]
    assert quota.for_this_start(world.host(starting), asked) == 512
    world.etcd.free.clear()
    assert quota.for_this_start(world.host(starting), asked) == 256


def install_env(world, name, megabytes):
    """Without a quota, the file is that of an earlier release."""
    env = world.host(name).paths.etcd_config / ENV_FILE
    line = f"ETCD_QUOTA_BACKEND_BYTES={megabytes * MB}\n" if megabytes else ""
    env.write_text(re.sub(r"ETCD_QUOTA_BACKEND_BYTES=.*\n", line, env.read_text()))


@pytest.mark.simulated_hours
def test_an_old_drop_in_keeps_its_quota_although_no_member_has_announced_it(tmp_path):
    """0.6 announced no quota, and the members may boot before their first sync."""
    world = three_voters(tmp_path)
    for name in "abc":
        edit_unit(world, name, 2048)
        world.etcd.processes[name].quota = 2048 * MB
        install_env(world, name, None)
    world.etcd.used = 300 * MB
    for step in (world.off, world.boot):
        for name in "abc":
            step(name)
    world.timers(*"abc", rounds=2)
    assert quotas(world) == [2048] * 3
    assert accepts_writes(world)


@pytest.mark.simulated_hours
def test_a_large_file_on_the_leader_causes_no_needless_restart(world):
    world.etcd.lead("a")
    apply(world, "abc", "")
    world.timers(*"abc", rounds=2)
    world.etcd.used, world.etcd.free["a"] = 100 * MB, 172 * MB
    before = world.net.nodes["b"].units.state(ETCD_UNIT).invocation_id
    document(world, "b", "spec apply")
    world.settle()
    assert world.net.nodes["b"].units.state(ETCD_UNIT).invocation_id == before
    assert running(world, "b") == 512


def test_a_lower_quota_is_withdrawn_if_the_database_grows_before_the_restart(world):
    world.etcd.used = 100 * MB
    for name in "abc":
        write(world, name, "quota_mb: 400")
    world.timers(*"abc", rounds=2)
    assert quota.installed(world.host("b")) == 400
    world.etcd.used = 200 * MB
    world.timers("b")
    assert quota.installed(world.host("b")) == 512


@arranged
def without_the_member_that_asked(scratch):
    """Only the spec of d had the quota that the data needs."""
    world = three_voters(scratch)
    write(world, "d", "quota_mb: 512")
    join_d(world)
    apply(world, "abc", "")
    world.etcd.used = 272 * MB
    assert document(world, "d", "mesh leave --yes")[0] == 0
    world.timers(*"abc", seconds=7.0, rounds=3)
    assert quota.of_cluster(world.host("b"), world.loaded("b"), world.spec("b")) == 256
    return world


orphaned = given(without_the_member_that_asked)


@pytest.mark.simulated_hours
@pytest.mark.parametrize("event", ["restart", "power cut", "recovery", "join"])
def test_the_quota_outlasts_the_member_that_asked_for_it(orphaned, event):
    if event == "restart":
        restart(orphaned, "abc")
    elif event == "power cut":
        for step in (orphaned.off, orphaned.boot):
            for name in "abc":
                step(name)
    elif event == "recovery":
        recover(orphaned, "c")
    else:
        orphaned.admit("e")
        grow(orphaned, *"abce")
    orphaned.timers(*"abc", seconds=7.0, rounds=2)
    assert (set(quotas(orphaned, voters(orphaned))), accepts_writes(orphaned)) == ({512}, True)


def test_a_signer_of_the_previous_release_is_told_the_quota_that_the_data_needs(orphaned):
    write(orphaned, "c", "quota_mb: 128")
    host, node = orphaned.host("a"), orphaned.loaded("a")
    asked = node.view.by_address(orphaned.loaded("c").address)
    assert rpc.call(host, node, asked, QUOTA, Ask(), QuotaAnswer).body.quota_mb == 512


def upgraded_with_drop_ins(scratch, used_mb, **drop_ins):
    """Every etcd runs as an earlier release has started it, and no spec has a quota."""
    world = three_voters(scratch)
    for name, megabytes in drop_ins.items():
        edit_unit(world, name, megabytes)
    for name in "abc":
        inherited = max(256, *drop_ins.values())
        world.etcd.processes[name].quota = drop_ins.get(name, inherited) * MB
        world.host(name).paths.space_sample.unlink()
        install_env(world, name, None)
        world.sync(name)
    world.etcd.used = used_mb * MB
    return world


@pytest.mark.simulated_hours
@pytest.mark.parametrize("used_mb", [1, 300])
def test_a_larger_quota_from_systemctl_edit_outlasts_the_upgrade(tmp_path, used_mb):
    world = upgraded_with_drop_ins(tmp_path, used_mb, b=2048)
    restart(world, "a")  # No pass has run yet.
    world.timers(*"abc", rounds=2)
    restart(world, "abc")
    assert quotas(world) == [2048] * 3
    recover(world, "c")
    assert running(world, "c") == 2048
    world.off("b")
    world.boot("b")
    world.timers(*"abc", rounds=2)
    assert (quotas(world), quota.installed(world.host("a"))) == ([2048] * 3, 2048)


@pytest.mark.simulated_hours
def test_the_quota_falls_once_the_drop_in_is_removed(tmp_path):
    world = upgraded_with_drop_ins(tmp_path, 1, b=2048)
    world.timers(*"abc", rounds=2)
    assert "set etcd.quota_mb to 2048" in typed(world, "b", "diff")[2][-1]
    edit_unit(world, "b", None)
    world.timers(*"abc", rounds=2)
    restart(world, "abc")
    assert (quotas(world), typed(world, "b", "diff")[0]) == ([256] * 3, 0)


def test_a_smaller_quota_from_systemctl_edit_ends_with_the_next_start(tmp_path):
    world = upgraded_with_drop_ins(tmp_path, 1, a=1024, b=100)
    off(world, "b")
    world.etcd.used = 300 * MB
    world.boot("b")
    assert (running(world, "b"), accepts_writes(world)) == (1024, True)


def outgrown_while_off(scratch, options):
    world = three_voters(scratch)
    apply(world, "c", options)
    off(world, "c")
    for name in "ab":
        write(world, name, "quota_mb: 512")
    world.timers(*"ab")
    restart(world, "ab")
    world.etcd.used = 272 * MB
    world.boot("c")
    assert accepts_writes(world)
    world.timers(*"abc", seconds=7.0, rounds=2)
    assert accepts_writes(world)
    return world


@pytest.mark.parametrize("options", ["", "quota_mb: 256"])
def test_a_returning_member_takes_the_quota_that_the_data_needs(tmp_path, options):
    assert running(outgrown_while_off(tmp_path, options), "c") == 512


def test_a_nearly_full_database_raises_no_quota_by_itself(tmp_path):
    world = three_voters(tmp_path)
    world.etcd.used = 245 * MB
    world.timers(*"abc")
    restart(world, "abc")
    assert quotas(world) == [256] * 3
    assert hint_of(world, "a", "etcd-fills").startswith("delete keys")


def test_the_quota_of_a_silent_member_still_limits_the_data(tmp_path):
    world = three_voters(tmp_path)
    apply(world, "ab", "quota_mb: 512")
    off(world, "c")
    world.etcd.used = 220 * MB
    assert "on c, and run" in hint_of(world, "a", "etcd-fills")


def test_the_status_names_a_smaller_quota_until_the_hint_is_followed(tmp_path):
    world = three_voters(tmp_path)
    apply(world, "a", "quota_mb: 512")
    (advice,) = (one for one in status_json(world.host("b"))["advice"] if "quota" in one["code"])
    assert advice["code"] == "quota-differs"
    assert advice["text"].endswith("512 MB on a, 256 MB on b, 256 MB on c")
    assert advice["remedy"].startswith("run `keel spec apply` on each member")
    apply(world, "bc", "")
    assert "quota-differs" not in [one["code"] for one in status_json(world.host("b"))["advice"]]


def test_the_hint_names_the_member_that_still_runs_with_a_smaller_quota(tmp_path):
    world = three_voters(tmp_path)
    apply(world, "ab", "quota_mb: 512")
    world.etcd.used = 272 * MB
    assert not accepts_writes(world)
    _, refusal = document(world, "a", "mesh etcd defrag")
    hint = hint_of(world, "a", "etcd-full")
    for text in (hint, refusal["remedy"]):
        assert re.match("set etcd.quota_mb to 512 in /etc/keel/spec.yaml on c,", text)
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


def test_the_advice_on_memory_follows_the_cluster_s_quota(tmp_path):
    world = with_large_quota(tmp_path)
    world.net.nodes["c"].machine.memory = 480 * MB
    apply(world, "c", "")
    assert "etcd.quota_mb: 512 needs" in str(document(world, "c", "mesh doctor"))
