"""The checks of the operator's services, in the status, the metrics, the alerts and the log."""

import errno
import json
import subprocess
from functools import partial

import pytest

from keel.cli.status import collect_status
from keel.mesh.monitoring.observing.check_runner import MAX_SCRIPT_BYTES
from keel.mesh.monitoring.observing.checks import MAX_CHECKS, OLD_SECONDS
from keel.places.unit_names import CHECKS_UNIT
from keel.ports import Completed
from keel.results.errors import Exit
from keel.text.foreign_text import MAX_TEXT
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.faults.full_disk import GROWS
from tests.flow.monitoring.agreement_kit import assert_one_story, page_text
from tests.flow.monitoring.alerting_kit import HOOK, two_with_alert_channels
from tests.flow.monitoring.checks_kit import put_check, run_script
from tests.monitoring.textfile import exporter_on, gauges

NO_CLUSTER = "There is no etcd cluster."

world = given(two_with_alert_channels)


def results(world):
    return [(one["state"], one["text"]) for one in document(world, "a", "mesh checks")[1]["checks"]]


def warnings(world):
    found = document(world, "a", "mesh status")[1]["warnings"]
    return [(one["severity"], one["text"]) for one in found if one["code"] == "check-failed"]


def alerts(world):
    taken = [json.loads(what) for who, what in world.net.nodes["a"].alerts.taken if who == HOOK]
    return [(one["event"], one["severity"]) for each in taken for one in each["alerts"]]


def runs(world):
    calls = world.net.nodes["a"].proc.calls
    return sum("--description=keel: run a check" in call.argv for call in calls)


def syncs(world, minutes):
    """Only the sync's timer runs, so the sync must start each tend."""
    for _ in range(minutes):
        world.sync("a")
        world.settle()
        world.tend("b")
        world.net.clock.sleep(61)


@pytest.mark.parametrize(
    ("script", "severity", "text"),
    [
        ("echo 'slow | time=3s'; echo more; exit 1", "warning", "warning: slow"),
        ("echo down; exit 2", "critical", "critical: down"),
        ("echo usage >&2; exit 3", "warning", "unknown: usage"),
        ("exit 4", "warning", "unknown: the check failed with status 4: no output"),
        (r"printf '`id`\033[2J\377{x}'; exit 1", "warning", "warning: 'id' [2J\ufffd{x}"),
        ("printf %099999d 0; exit 1", "warning", f"warning: {'0' * MAX_TEXT}..."),
    ],
    ids=["warning", "critical", "unknown", "other status", "control characters", "long"],
)
def test_a_check_that_is_not_ok_is_a_warning(world, script, severity, text):
    put_check(world, script)
    assert typed(world, "a", "mesh checks")[0] == Exit.DIFFERS
    assert warnings(world) == [(severity, f"the check db has the state {text}")]


def test_a_node_without_checks_or_channels_does_nothing_new(world):
    world.timers("b")
    assert world.net.nodes["b"].units.unit(CHECKS_UNIT).starts == 0
    assert not world.host("b").paths.monitored.exists()
    assert typed(world, "b", "mesh checks")[0] == Exit.DONE


def test_a_check_lets_systemd_run_the_tend_on_a_node_without_etcd_or_channels(world):
    paths = world.host("b").paths
    paths.checks.mkdir()
    world.sync("b")
    assert paths.monitored.exists()


def test_a_missing_or_old_result_is_unknown_and_status_and_tend_run_no_check(world):
    put_check(world, "echo fine")
    assert "has not run yet" in warnings(world)[0][1]
    world.sync("a")
    assert warnings(world) == []
    world.net.nodes["a"].units.unit(CHECKS_UNIT).masked = True
    world.net.clock.sleep(OLD_SECONDS)
    world.timers("a")
    assert f"unknown: {CHECKS_UNIT} has not run" in warnings(world)[0][1]
    assert runs(world) == 1


def test_only_the_check_itself_has_its_name_in_its_arguments(world):
    put_check(world, 'basename "$0"; cat', name="patroni")
    assert results(world) == [("ok", "patroni")]
    assert "patroni" not in str([call.argv for call in world.net.nodes["a"].proc.calls])


@pytest.mark.parametrize("content", ["", "echo fine\n", "#!/bin/no-shell\necho fine\n"])
def test_a_file_without_a_valid_interpreter_is_unknown(world, content):
    put_check(world, "").write_text(content)
    ((state, text),) = results(world)
    assert (state, "needs a valid #! line" in text) == ("unknown", True)


def test_a_check_that_hangs_is_unknown(world):
    put_check(world, "echo fine; sleep 999")
    world.net.nodes["a"].proc.answers["systemd-run",] = partial(run_script, seconds=0.1)
    assert results(world) == [("unknown", "the check timed out after 30 s")]


@pytest.mark.parametrize(
    ("status", "error"),
    [(203, b""), (1, b"Failed to start transient unit"), (1, b"Failed to connect to bus")],
)
def test_a_check_that_systemd_cannot_start_is_unknown(world, status, error):
    put_check(world, "echo fine")
    failure = Completed(returncode=status, stdout=b"", stderr=error)
    world.net.nodes["a"].proc.answers["systemd-run",] = failure
    assert results(world)[0][0] == "unknown"


@pytest.mark.parametrize("first_line", [b"#!/bin/sh -e", b"#!/usr/bin/env sh"])
def test_a_script_with_crlf_is_unknown_and_its_hint_repairs_it(world, first_line):
    check = put_check(world, "")
    check.write_bytes(first_line + b"\r\nset -u\r\necho fine\r\n")
    check.symlink_to(check.rename(world.net.nodes["a"].root / "plugin"))
    ((state, text),) = results(world)
    cause, _, command = text.partition(". Run: ")
    assert (state, cause) == ("unknown", "the script has Windows line endings (CRLF)")
    subprocess.run(["sh", "-c", command], check=True)
    assert results(world) == [("ok", "fine")]
    assert check.is_symlink()


def test_a_script_that_systemd_cannot_execute_because_of_crlf_names_that_cause(world):
    put_check(world, "").write_bytes(b"#!/bin/sh\r\necho fine\r\n")
    failure = Completed(returncode=203, stdout=b"", stderr=b"")
    world.net.nodes["a"].proc.answers["systemd-run",] = failure
    assert "(CRLF)" in results(world)[0][1]


def test_a_script_that_works_with_crlf_keeps_its_result(world):
    put_check(world, "").write_bytes(b"#!/usr/bin/env -S sh\r\necho down; exit 2 #\r\n")
    assert results(world) == [("critical", "down")]


def test_a_program_that_is_too_large_to_read_keeps_its_result(world):
    put_check(world, f"exit 2 {'#' * MAX_SCRIPT_BYTES}")
    assert results(world) == [("critical", "no output")]


@pytest.mark.parametrize("place", ["etc/keel", "etc/keel/checks.d", "opt", "opt/plugin"])
def test_a_check_that_another_user_can_change_is_not_run(world, place):
    node = world.net.nodes["a"]
    check = put_check(world, "echo fine")
    (node.root / "opt").mkdir(mode=0o755)
    check.symlink_to(check.rename(node.root / "opt/plugin"))
    assert results(world) == [("ok", "fine")]
    (node.root / place).chmod(0o775)
    assert results(world)[0][1].endswith(f"other users can write to {node.root / place}")
    (node.root / place).chmod(0o755)
    node.disk.owners[place] = "nobody"
    assert "is owned by nobody" in results(world)[0][1]
    assert runs(world) == 1


def test_a_file_that_cannot_run_is_reported_and_a_leftover_is_ignored(world):
    for name in ("db~", ".db.swp", "db.dpkg-old", "db.disabled", "my check"):
        put_check(world, "echo fine", name)
    check = put_check(world, "echo fine", "a")
    check.chmod(0o644)
    check.with_name("b").symlink_to("nowhere")
    check.with_name("c").symlink_to("c")
    causes = ("chmod +x /", "does not exist", "too many symbolic links", "rename 'my check'")
    for (state, text), cause in zip(results(world), causes, strict=True):
        assert state == "unknown"
        assert cause in text


def test_a_file_in_place_of_the_directory_stops_no_pass(world):
    world.host("a").paths.checks.touch()
    world.sync("a")
    assert "not a directory" in warnings(world)[0][1]


def test_too_many_checks_are_reported(world):
    for number in range(MAX_CHECKS + 1):
        put_check(world, "echo fine", str(number))
    assert [state for state, _ in results(world)] == ["ok"] * MAX_CHECKS + ["unknown"]


def test_a_script_can_wait_for_a_check(world, tmp_path):
    put_check(world, f"test -e {tmp_path}/up || {{ touch {tmp_path}/up; exit 2; }}")
    put_check(world, "exit 2", "web")
    assert typed(world, "a", "mesh checks db --wait 1m")[0] == Exit.DONE
    assert runs(world) == 2
    status, _, notes = typed(world, "a", "mesh checks --wait 5s")
    assert (status, notes) == (Exit.INCOMPLETE, ["keel: timed out while waiting for web"])
    assert document(world, "a", "mesh checks bd")[1]["rule"] == "check-missing"


def test_a_slow_run_does_not_replace_a_newer_result(world):
    def overtaken(call):
        done = run_script(call)
        world.net.clock.sleep(1)
        put_check(world, "exit 2")
        results(world)
        return done

    put_check(world, "echo fine")
    world.net.nodes["a"].proc.answers["systemd-run",] = overtaken
    assert results(world) == [("ok", "fine")]
    assert warnings(world)[0][0] == "critical"


def test_the_metrics_and_the_page_show_a_check(world):
    page = world.host("a").paths.root / "page.html"
    file = exporter_on(world, "a")
    put_check(world, "echo '<b>slow'; exit 1")
    syncs(world, 1)
    assert gauges(file)["keel_check_state", "db"] == 1
    assert gauges(file)["keel_warning", "check-failed", "warning"] == 1
    assert gauges(file)["keel_warning", "check-failed", "critical"] == 0
    typed(world, "a", f"mesh status --html {page}")
    assert "&lt;b&gt;slow" in page.read_text()


def test_a_check_that_changes_between_bad_states_is_one_alert(world):
    for status in (1, 3, 1, 3, 1, 3, 2, 3, 2, 0):
        put_check(world, f"exit {status}")
        world.timers(seconds=61)
    assert alerts(world) == [
        ("raised", "warning"),
        ("reminder", "critical"),
        ("closed", "critical"),
    ]


def test_every_member_s_log_has_the_alert_even_after_a_reboot(world):
    check = put_check(world, "echo down; exit 2")
    syncs(world, 6)
    check.unlink()
    syncs(world, 1)
    assert alerts(world) == [("raised", "critical"), ("closed", "critical")]
    world.off("a")
    assert "keel: could not fetch the alerts of a" in typed(world, "b", "mesh log")[2]
    world.boot("a")
    world.settle()
    for name in "ab":
        raised, resolved = document(world, name, "mesh log")[1]["events"][-2:]
        assert raised["text"].startswith("alert raised: the check db has the state critical: down")
        assert resolved["text"].startswith("alert resolved: no longer true: the check db has")
        assert raised["alert"]["since"] < raised["time"] < resolved["time"]
        assert (resolved["node"], resolved["alert"]["event"]) == ("a", "closed")


def test_a_result_that_cannot_be_stored_does_not_leave_the_check_ok(world):
    put_check(world, "echo fine")
    assert results(world) == [("ok", "fine")]
    put_check(world, "echo down; exit 2")
    world.net.nodes["a"].disk.refuse = lambda step: errno.ENOSPC if step.name in GROWS else None
    assert results(world) == [("critical", "down")]
    assert "unknown" in warnings(world)[0][1]


def test_a_name_that_looks_like_an_option_gets_the_rule_that_it_breaks(world):
    put_check(world, "echo fine", name="-db")
    assert "do not begin with a hyphen" in results(world)[0][1]


@pytest.mark.simulated_hours
def test_a_service_in_a_crash_loop_is_one_alert(world):
    for status in "2202002202020220020220":
        put_check(world, f"exit {status}")
        syncs(world, 1)
    assert alerts(world) == [("raised", "critical")]
    assert "on and off" in typed(world, "b", "mesh log")[1]
    world.timers(seconds=300, rounds=8)
    assert alerts(world) == [("raised", "critical"), ("closed", "critical")]


def test_two_restarts_of_a_service_are_no_alert(world):
    for status in "220022000000":
        put_check(world, f"exit {status}")
        syncs(world, 1)
    assert alerts(world) == []


def test_the_other_members_count_a_critical_check_but_raise_no_alert(world):
    put_check(world, "echo 'no `rm` on this node'; exit 2")
    results(world)
    status, text, _ = typed(world, "b", "mesh status --check")
    assert (status, text.partition(" 2 of 2")[0]) == (Exit.DONE, f"{NO_CLUSTER} Critical on a.")
    assert "a reports: the check db has the state critical: no 'rm' on a" in text
    found = document(world, "b", "mesh status")[1]
    assert (found["verdict"]["health"], found["warnings"]) == ("warning", [])
    assert [one["code"] for one in found["problems_elsewhere"]] == ["member-critical"]
    assert_one_story(world, "b")
    put_check(world, "exit 1")
    results(world)
    assert typed(world, "b", "mesh status")[1].startswith(f"{NO_CLUSTER} All is well.")


def test_the_other_members_see_any_critical_problem_end_within_a_minute(world):
    world.host("a").paths.mesh.chmod(0o755)
    world.timers(seconds=300, rounds=2)
    assert "(file-exposed)" in typed(world, "b", "mesh status")[1]
    syncs(world, 1)
    world.host("a").paths.mesh.chmod(0o700)
    syncs(world, 1)
    assert typed(world, "b", "mesh status")[1].startswith(f"{NO_CLUSTER} All is well.")


def test_the_healthy_page_has_the_checks_but_no_list_of_certificates(world):
    put_check(world, "echo 3 standbys")
    results(world)
    text = page_text(world, "a", collect_status(world.host("a")))
    assert "db ok 3 standbys" in text
    assert "valid. none expires" in text
    assert "intermediate" not in text
