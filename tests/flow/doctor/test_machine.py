"""`keel mesh doctor` as a command, and its checks of the machine, the key and the copies."""

from datetime import timedelta
from ipaddress import IPv6Address

import pytest

from keel.places.unit_names import ETCD_UNIT, SYNC_TIMER
from keel.ports import Completed
from keel.results.errors import Refused
from tests.flow.arranged import given
from tests.flow.cli.dry_runs_kit import disks
from tests.flow.commands import document, typed
from tests.flow.doctor.doctor_kit import (
    COPY,
    add_to_spec,
    codes,
    detail,
    diagnosis,
    first,
    healthy,
)
from tests.flow.growing import three_in_a_cluster
from tests.flow.monitoring.checks_kit import put_check
from tests.flow.network.pending_change_kit import edit

world = given(healthy)
PROXY = "http://user:s3cret@proxy.example:3128"


def test_a_healthy_mesh_has_no_finding_and_nothing_changes(world):
    for name in "bc":  # Otherwise the doctor advises copies on these members too.
        add_to_spec(world, name, COPY)
        typed(world, name, "mesh etcd backup now")
    world.timers(*"abc", seconds=1, rounds=2)
    before = disks(world)
    for name in "abc":
        status, out, err = typed(world, name, "mesh doctor --check")
        assert (status, out.splitlines()[0], err) == (0, "Found no problem.", [])
        assert max(map(len, out.splitlines())) <= 80
    assert disks(world) == before
    assert world.kicks == []


def test_check_ignores_the_critical_problem_of_another_member(world):
    put_check(world, "exit 2")
    typed(world, "a", "mesh checks")
    status, out, _ = typed(world, "b", "mesh doctor --check")
    assert (status, "(member-critical)" in out) == (0, True)


def test_the_document_keeps_the_fields_of_the_clock(world):
    found = diagnosis(world)
    assert (found["schema"], found["changed"], found["in_mesh"]) == ("keel.doctor/1", [], True)
    fields = ["right", "now", "highest", "heard", "differ", "synchronized", "why", "remedy"]
    assert list(found["clock"]) == fields


def test_only_check_changes_the_exit_status(world):
    world.net.nodes["a"].units.stop(SYNC_TIMER)
    status, out, _ = typed(world, "a", "mesh doctor")
    assert (status, typed(world, "a", "mesh doctor --check")[0]) == (0, 1)
    assert out.startswith("Found 1 problem.\n")
    assert f"\n1. the unit {SYNC_TIMER} is not running (unit-idle)\n   evidence: " in out


def test_before_a_join_only_local_checks_run(fresh):
    fresh.node("x")
    status, out, _ = typed(fresh, "x", "mesh doctor --check")
    assert (status, fresh.net.exchanges) == (0, [])
    assert "This node is not in a mesh, so only the local checks ran." in out
    assert document(fresh, "x", "mesh doctor --accept-clock")[1]["rule"] == "not-in-mesh"


def test_obstacles_to_a_join(fresh):
    node = fresh.node("x")
    node.links.ports.add(51820)
    node.clock.wrong_by = timedelta(days=-9000)
    node.units.unit(SYNC_TIMER).masked = True
    assert codes(fresh, "x") == ["port-taken", "clock-wrong", "unit-idle"]
    assert typed(fresh, "x", "mesh doctor")[1].startswith("Found 3 problems. Start with the first.")


def test_an_error_is_a_finding_and_the_other_checks_run(world):
    node = world.net.nodes["a"]
    node.paths.settings.write_bytes(b"{")
    node.machine.free = 1 << 20
    assert codes(world) == ["state-corrupt", "disk-space"]


def test_an_error_of_the_status_is_a_finding(world):
    def fails(_call):
        raise Refused("broken", "the status has failed", "run `keel mesh status` again")

    world.net.nodes["a"].proc.answers["age", "--version"] = fails
    assert first(world)["evidence"] == ["this error stopped the check status"]


def test_a_removed_node_gets_only_that_finding(world):
    world.net.nodes["c"].paths.told_removed.touch()
    world.net.nodes["c"].units.stop(SYNC_TIMER)
    assert codes(world, "c") == ["node-removed"]
    passed = [one for one in diagnosis(world, "c")["checks"] if one["result"] == "ok"]
    assert "see below" not in [check["detail"] for check in passed]


def test_a_wrong_clock_comes_before_its_consequences(world):
    world.net.nodes["a"].clock.wrong_by = timedelta(hours=1)
    assert codes(world)[:3] == ["clock-wrong", "clock-off", "clock-off"]
    causes = [finding["caused_by"] for finding in diagnosis(world)["findings"]]
    assert causes[:3] == [None, "clock-wrong", "clock-wrong"]


@pytest.mark.parametrize(
    ("mode", "free", "sync", "found"),
    [
        ("cloud_advanced", 100 << 20, None, ["disk-space"]),
        ("cloud_advanced", 10 << 30, 0.3, ["disk-slow"]),
        ("cloud", 100 << 20, 0.3, []),
        ("cloud", 1 << 20, 0.3, ["disk-space"]),
    ],
)
def test_the_disk_is_judged_by_what_the_node_runs(fresh, mode, free, sync, found):
    machine = fresh.node("x", mode=mode).machine
    machine.free = free
    machine.sync = sync
    assert codes(fresh, "x") == found


def test_data_of_another_etcd(fresh):
    fresh.node("x").paths.stray_data.mkdir(parents=True)
    assert codes(fresh, "x") == ["etcd-foreign"]


def test_the_empty_etcd_of_apt_is_no_finding_if_create_will_stop_it(fresh):
    node = fresh.node("x")
    node.paths.stray_data.mkdir(parents=True)
    node.installation.has_empty_etcd = True
    assert codes(fresh, "x") == []


def test_only_a_listener_in_the_way_of_etcd_is_a_finding(world):
    node = world.net.nodes["a"]
    own = node.units.state(ETCD_UNIT).main_pid
    node.machine.listening[2379] = (IPv6Address("::1"), "etcd", own)
    node.machine.listening[2380] = (IPv6Address("2001:db8::1"), "etcd", 7)
    assert codes(world) == []
    node.machine.listening[2380] = (IPv6Address("::"), "etcd", 7)
    assert first(world)["evidence"] == ["etcd (process 7) listens on [::]:2380"]


@pytest.mark.parametrize(
    ("exempt", "lacks"),
    [("", ".keel and PREFIX"), ("localhost, .keel", "PREFIX"), ("keel,fc00::/7", ""), ("*", "")],
)
def test_a_proxy_is_a_finding_unless_the_mesh_is_exempt(world, exempt, lacks):
    variables = {"HTTPS_PROXY": PROXY, "http_proxy": "", "no_proxy": exempt}
    world.net.nodes["a"].machine.proxies = {"this shell": variables, "elsewhere": {}}
    found = diagnosis(world)
    lacks = lacks.replace("PREFIX", str(world.loaded("a").prefix))
    evidence = [f"this shell sets HTTPS_PROXY, and no_proxy lacks {lacks}"]
    assert [one["evidence"] for one in found["findings"]] == ([evidence] if lacks else [])
    assert "s3cret" not in str(found)


def test_a_new_cluster_lacks_only_copies(tmp_path):
    world = three_in_a_cluster(tmp_path)
    world.timers(*"abc", seconds=1)
    assert codes(world) == ["copy-missing"]
    assert detail(world, "recovery-key") == "ready"
    assert detail(world, "copies") == "no member makes copies"


def test_the_only_member_has_no_checks_of_other_members(fresh):
    fresh.mesh("a")
    assert not {"udp", "nat"} & {check["name"] for check in diagnosis(fresh)["checks"]}


def test_a_destination_without_a_copy_and_a_failed_copy(world):
    assert detail(world, "copies", "b").startswith("made by a;")
    add_to_spec(world, "b", COPY)
    assert codes(world, "b") == ["copy-missing"]
    failure = Completed(returncode=7, stdout=b"", stderr=b"")
    world.net.nodes["b"].proc.answers["systemd-run",] = failure
    typed(world, "b", "mesh etcd backup now")
    world.tend("b")
    assert codes(world, "b") == ["snapshot-not-copied"]


def test_the_age_of_the_last_copy(world):
    for hours, text in ((5, "5 hours"), (72, "3 days")):
        for node in world.net.nodes.values():
            node.clock.wrong_by = timedelta(hours=hours)
        world.sync("a")
        assert detail(world, "copies") == f"the newest copy is {text} old"
    assert codes(world) == ["copy-old"]
    assert typed(world, "a", "mesh etcd backup now")[0] == 0
    assert "copy-old" not in codes(world)


def test_a_full_disk_is_reported_once_and_explains_a_stopped_etcd(world):
    node = world.net.nodes["a"]
    node.machine.free_bytes = lambda directory: 0 if directory.name == "keel-etcd" else 10 << 30
    node.units.stop(ETCD_UNIT)
    assert codes(world) == ["disk-space", "etcd-down"]
    assert diagnosis(world)["findings"][1]["remedy"].startswith("fix the findings above first")


def test_a_check_with_a_warning_does_not_sound_healthy(world):
    world.net.nodes["a"].wireguard.devices.clear()
    assert detail(world, "setup") == "see below"


def test_a_missing_recovery_key_is_a_problem(tmp_path):
    found = diagnosis(three_in_a_cluster(tmp_path, has_key=False))
    problems = [one["code"] for one in found["findings"] if not one["is_advice"]]
    assert problems == ["signer-unexported"]


def test_too_little_memory_for_the_quota_is_advice(world):
    world.net.nodes["b"].machine.memory = 960 << 20
    assert "memory-low" not in codes(world, "b")
    add_to_spec(world, "b", "etcd: {quota_mb: 512}\n")
    finding = first(world, "b")
    assert (finding["code"], finding["is_advice"]) == ("memory-low", True)


def test_a_kernel_that_cannot_close_connections_is_advice_until_the_hint_is_followed(world):
    world.net.nodes["a"].machine.closes_connections = False
    assert codes(world) == ["sockets-kept"]
    edit(world, "a", "network:\n", "network:\n  tcp_bound: host\n")
    assert typed(world, "a", "spec apply")[0] == 0
    assert codes(world) == []
    assert "a rotation does not reopen" in detail(world, "sockets")
