"""Members run their programs' commands one at a time, and name the clients that etcd refuses."""

import json
import re
from datetime import timedelta
from itertools import pairwise

import pytest

from keel.formats import codec
from keel.mesh.etcd.credentials import (
    commands as credential_commands,
    programs,
    refused_clients,
    restarts,
    run_commands,
    turns,
)
from keel.mesh.etcd.rotation import progress, signer
from keel.mesh.etcd.rotation.phases import RotationPhase
from keel.mesh.etcdstate import files
from keel.mesh.etcdstate.state import State
from keel.places.unit_names import FAST_TIMER
from keel.ports import Completed
from keel.results.errors import Exit
from keel.results.outcome import Result
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.etcd.rotation.rotation_kit import phase, start, use_elsewhere
from tests.flow.growing import three_voters
from tests.flow.held import codes, failed, warned

world = given(three_voters)

RESTART = "systemctl try-restart api"
BACKGROUND = ("systemd-run", "--no-block")


def provide(world, names="abc", *, seconds=0.0, run=RESTART, program="api"):
    """Return the list that gets the time and the member of each start of a command."""
    starts = []
    for name in names:
        node = world.net.nodes[name]
        credential_commands.provide(node.host, world.loaded(name), program, "postgres", run)
        node.units.background_seconds = seconds

        def record(call, name=name, node=node):
            starts.append((world.net.clock.monotonic(), name))
            return node.units.run_in_background(call)

        node.proc.answers[BACKGROUND] = record
    return starts


def make_due(world, names):
    for name in names:
        programs.mark_in_use(world.host(name), "api", "older files")


def steps(world, names, seconds):
    """Run the step as the fast timer would."""
    for _ in range(seconds // 5):
        for name in names:
            run_commands.advance(world.host(name), world.loaded(name))
        world.net.clock.sleep(5)


def is_due(world, name):
    return bool(programs.pending_commands(world.host(name)))


def gaps(starts):
    return [late - early for (early, _), (late, _) in pairwise(starts)]


@pytest.mark.simulated_hours
def test_slow_restarts_succeed_one_after_the_other(world):
    starts = provide(world, seconds=100)
    make_due(world, "abc")
    steps(world, "abc", 400)
    assert sorted(name for _, name in starts) == ["a", "b", "c"]
    assert min(gaps(starts)) >= 100 + turns.SETTLE_SECONDS
    assert not any(is_due(world, name) for name in "abc")


def test_a_pass_does_not_wait_for_a_slow_command_but_the_next_passes_come_soon(world):
    provide(world, "b", seconds=100)
    make_due(world, "b")
    step = world.tend_step("b", "programs")
    assert (step.result, "journalctl -u keel-credential-api" in step.text) == (Result.WAITING, True)
    assert world.net.nodes["b"].units.unit(FAST_TIMER).active
    world.net.clock.sleep(100)
    assert world.tend_step("b", "programs").result is Result.DONE
    assert not world.net.nodes["b"].units.unit(FAST_TIMER).active


def test_of_members_that_ask_at_once_only_the_lowest_key_starts(world):
    starts = provide(world, seconds=100)
    make_due(world, "abc")
    asking = turns.CommandTurn(
        stage=turns.Stage.ASKING, since=world.net.clock.monotonic(), program="api"
    )
    for name in "abc":
        turns.save(world.host(name), asking)
    by_key = sorted("abc", key=lambda name: world.loaded(name).key)
    steps(world, by_key, 5)
    assert starts == []
    steps(world, reversed(by_key), 5)
    assert [name for _, name in starts] == by_key[:1]


def test_a_dead_member_delays_the_others_for_a_minute(world):
    starts = provide(world, "ab")
    world.net.nodes["c"].power_off()
    make_due(world, "ab")
    begun = world.net.clock.monotonic()
    steps(world, "ab", 100)
    assert len(starts) == 2
    assert turns.SILENCE_SECONDS <= starts[0][0] - begun < 2 * turns.SILENCE_SECONDS


def fail_on(world, names):
    """Give api a bad file on all members, and let its command fail on these members."""
    starts = provide(world)
    for node in world.net.nodes.values():
        node.units.background_fails = True
    for name in names:
        assert typed(world, name, "mesh etcd credentials api --run restart")[0] == Exit.INCOMPLETE
    make_due(world, set("abc") - set(names))
    starts.clear()
    return starts


def slow_steps(world, names, rounds):
    """Run the step every five minutes. The members' timers are not in step."""
    for _ in range(rounds):
        for name in names:
            run_commands.advance(world.host(name), world.loaded(name))
            world.net.clock.sleep(300 / len(names))


def members_of(starts):
    return {name for _, name in starts}


def test_a_failure_holds_the_others_back_until_the_command_succeeds(world):
    starts = fail_on(world, "a")
    slow_steps(world, "abc", 6)
    assert members_of(starts) == {"a"}
    assert not run_commands.is_under_way(world.host("b"))  # The fast timer would run for days.
    for node in world.net.nodes.values():
        node.units.background_fails = False
    slow_steps(world, "abc", 1)
    assert not any(is_due(world, name) for name in "abc")


def test_a_hanging_command_holds_the_others_back(world):
    starts = provide(world, "ab")
    world.net.nodes["a"].units.background_seconds = 10**6
    make_due(world, "ab")
    slow_steps(world, "ab", 6)
    assert members_of(starts) == {"a"}
    assert "timed out after 5 minutes" in world.tend_step("a", "programs").text


@pytest.mark.simulated_hours
def test_each_member_says_what_waits_and_the_program_can_be_given_up(world):
    starts = provide(world)
    world.net.nodes["a"].units.background_fails = True
    make_due(world, "ab")  # c's renewal comes later.
    world.tends("abc")
    (on_a,), (on_b,), (on_c,) = (warned(world, name) for name in "abc")
    assert "has failed. Other members wait" in on_a["text"]
    assert "api has failed on a. This node waits" in on_b["text"]
    assert on_b["remedy"] == on_c["remedy"] == f"on a, {on_a['remedy']}"
    give_up = re.findall(r"`keel (.*?)`", on_a["remedy"])[-1]
    assert typed(world, "a", give_up)[0] == Exit.DONE
    world.net.clock.sleep(turns.SETTLE_SECONDS)
    world.tends("abc")
    assert [name for _, name in starts] == ["a", "b"]
    assert [codes(world, name) for name in "abc"] == [[], [], []]


@pytest.mark.parametrize("seconds", [0, 10**6], ids=["failed", "hanging"])
def test_the_hold_outlasts_a_boot(world, seconds):
    starts = provide(world)
    units = world.net.nodes["a"].units
    units.background_fails, units.background_seconds = True, seconds
    make_due(world, "abc")
    steps(world, "a", 5)
    world.net.nodes["a"].power_off()
    world.boot("a")
    assert not world.host("a").paths.program_turn.exists()
    slow_steps(world, "bc", 1)
    assert members_of(starts) == {"a"}
    world.tend("a")
    assert (len(starts), failed(world, "a")) == (2, ["credential-command"])


def test_a_member_of_the_previous_release_understands_the_hold(world):
    """That release refuses a message with any other field."""
    fail_on(world, "a")
    world.net.clock.sleep(86400)
    assert codec.to_json(turns.answer(world.host("a"))) == {
        "with_command": ["api"],
        "without_command": [],
        "is_asking": False,
        "failed": ["api"],
    }


def test_two_members_that_have_failed_both_retry_and_both_hold_the_third(world):
    starts = fail_on(world, "ab")
    slow_steps(world, "abc", 2)
    assert members_of(starts) == {"a", "b"}
    assert "has failed on a, b" in world.tend_step("c", "programs").text
    world.net.nodes["a"].units.background_fails = False
    slow_steps(world, "abc", 2)
    assert (is_due(world, "a"), members_of(starts)) == (False, {"a", "b"})


def test_a_new_command_ends_the_hold_only_by_its_success(world):
    starts = fail_on(world, "a")
    credential_commands.provide(world.host("a"), world.loaded("a"), "api", "postgres", "another")
    slow_steps(world, "bc", 1)
    assert starts == []


def test_a_failure_holds_no_other_program_back(world):
    fail_on(world, "a")
    provide(world, "b", program="web")
    programs.mark_in_use(world.host("b"), "web", "older files")
    world.net.nodes["b"].units.background_fails = False
    steps(world, "b", 20)
    assert list(programs.pending_commands(world.host("b"))) == ["api"]


def test_the_failure_of_a_dead_member_holds_nobody_back(world):
    starts = fail_on(world, "a")
    world.net.nodes["a"].power_off()
    steps(world, "b", 70)
    assert members_of(starts) == {"b"}


def test_a_failure_that_the_previous_release_recorded_still_holds(world):
    starts = provide(world)
    make_due(world, "abc")
    failure = {"first": 0.0, "last": 0.0, "why": "has failed"}
    world.host("a").paths.program_turn.write_text(json.dumps({"failures": {"api": failure}}))
    slow_steps(world, "bc", 1)
    assert starts == []


def test_files_that_change_during_a_command_need_another_run(world):
    starts = provide(world, "b", seconds=100)
    make_due(world, "b")
    steps(world, "b", 5)
    world.host("b").paths.credential_key("api").unlink()
    programs.reconcile(world.host("b"), world.loaded("b"), "api")
    steps(world, "b", 250)
    assert (len(starts), is_due(world, "b")) == (2, False)


def test_a_command_that_a_boot_has_ended_runs_again(world):
    starts = provide(world, "b", seconds=100)
    make_due(world, "b")
    steps(world, "b", 5)
    world.net.nodes["b"].power_off()
    world.boot("b")
    world.timers()
    assert len(starts) == 2


def test_a_program_that_is_revoked_during_its_command_ends_the_turn(world):
    provide(world, "b", seconds=100)
    make_due(world, "b")
    world.tend("b")
    credential_commands.revoke(world.host("b"), world.loaded("b"), "api")
    world.net.clock.sleep(100)
    world.tend("b")
    assert not run_commands.is_under_way(world.host("b"))
    assert files.load_credentials(world.host("b")) == {}


def test_a_command_that_cannot_be_started_stays_secret_and_ends_the_turn(world):
    provide(world, "b", run="curl -u admin:SECRET api")
    no_bus = Completed(returncode=1, stdout=b"", stderr=b"Failed to connect to bus\n")
    world.net.nodes["b"].proc.answers[BACKGROUND] = no_bus
    make_due(world, "b")
    world.tend("b")
    shown = typed(world, "b", "mesh status --long")[1]
    assert ("not be started: Failed to connect" in shown, "SECRET" in shown) == (True, False)
    assert not run_commands.is_under_way(world.host("b"))


def test_a_new_command_replaces_one_that_hangs(world):
    starts = provide(world, "b", seconds=10**6)
    make_due(world, "b")
    world.tend("b")
    world.net.nodes["b"].units.background_seconds = 0
    assert typed(world, "b", "mesh etcd credentials api --run corrected")[0] == Exit.DONE
    assert starts[1][0] - starts[0][0] < turns.COMMAND_SECONDS


def test_slow_passes_pass_over_a_dead_member_too(world):
    starts = provide(world, "a")
    world.net.nodes["c"].power_off()
    make_due(world, "a")
    for _ in range(2):
        steps(world, "a", 5)
        world.net.clock.sleep(2 * turns.REQUEST_SECONDS)
    assert len(starts) == 1


def test_a_member_that_is_removed_during_a_command_stops_its_fast_timer(world):
    provide(world, "b", seconds=100)
    make_due(world, "b")
    world.tend("b")
    world.host("b").paths.told_removed.write_text("a")
    assert world.loaded("b").is_removed
    world.tend("b")
    assert not world.net.nodes["b"].units.unit(FAST_TIMER).active


def test_certificates_of_one_date_are_renewed_at_different_times(world):
    provide(world)
    leaves = {name: files.load_credential(world.host(name), "api").leaf for name in "abc"}
    due_at = {}
    for hour in range(26 * 24, 31 * 24):
        world.net.clock.sleep(26 * 86400 if hour == 26 * 24 else 3600)
        for name, leaf in leaves.items():
            if name not in due_at and programs._is_due(State(world.host(name)), "api", leaf):
                due_at[name] = hour
    assert len(set(due_at.values())) == 3
    assert all(27 * 24 <= hour <= 30 * 24 for hour in due_at.values())


def test_the_operator_sees_the_command_and_tries_it(world):
    line = "mesh etcd credentials api --owner postgres --run mistyped"
    assert "after each renewal, run `mistyped`" in typed(world, "b", f"{line} --dry-run")[1]
    assert typed(world, "b", line)[2][-1].endswith("keel mesh etcd credentials api --run mistyped")
    assert typed(world, "b", "mesh etcd credentials")[1].endswith("valid  mistyped")
    assert typed(world, "a", "mesh etcd credentials")[1].endswith("valid  <see b>")
    units = world.net.nodes["b"].units
    units.background_fails = True
    status, found = document(world, "b", "mesh etcd credentials api --run mistyped")
    assert (status, "journalctl -u keel-credential-api" in str(found)) == (Exit.INCOMPLETE, True)
    units.background_fails, units.background_seconds = False, 70
    tried = typed(world, "b", "mesh etcd credentials api --run corrected")
    assert tried[:2] == (Exit.DONE, "The command of api has succeeded.")
    world.tend("b")
    assert (programs.load_command(world.host("b"), "api"), failed(world, "b")) == ("corrected", [])


def test_only_an_installed_program_has_a_command_to_try(world):
    status, found = document(world, "b", "mesh etcd credentials api --run true")
    assert (status, found["rule"]) == (Exit.REFUSED, "credential-not-installed")


def test_the_plan_names_the_programs_that_keel_restarts_and_the_others(world):
    provide(world, "ab")
    provide(world, "c", run=None, program="vault")
    use_elsewhere(world, "laptop")
    plan = document(world, "a", "mesh etcd rotate-ca")[1]["steps"]
    assert [step["why"] for step in plan if step["action"] == "program"] == [
        "run the --run command of api on a, b, one member at a time",
        "leave it to you to restart vault on c, for lack of --run",
        "wait for you to replace the files of copies, which b exported",
    ]
    start(world)
    assert any("vault on c has no --run command" in one for one in world.host("a").console.said)


@pytest.mark.simulated_hours
def test_a_rotation_restarts_a_program_on_one_member_at_a_time(world):
    starts = provide(world, seconds=40)
    start(world)
    for _ in range(100):
        if phase(world) is RotationPhase.SWITCHED:
            break
        world.timers(seconds=5.0)
    assert (phase(world), len(starts)) == (RotationPhase.SWITCHED, 6)
    assert min(gaps(starts)) >= 40


def test_following_a_rotation_names_the_command_that_it_waits_for(world):
    provide(world, "a", seconds=40)
    start(world)
    world.timers(seconds=5.0)
    host, node = world.host("a"), world.loaded("a")
    line = progress.line(signer.fetch_status(host, node), restarts.running(host, node))
    assert line == "Distributing new root: the command of api has its turn on a"


def refuse(world, error, *seconds_ago, address="::1"):
    """Let b's journal have these refusals, the newest first."""
    line = {"msg": "rejected connection on client endpoint", "error": error}
    message = json.dumps(line | {"remote-addr": f"[{address}]:40124"})
    times = (world.net.clock.now() - timedelta(seconds=one) for one in seconds_ago)
    entries = (
        {"MESSAGE": message, "__REALTIME_TIMESTAMP": int(at.timestamp() * 1e6)} for at in times
    )
    query = ("journalctl", "--quiet", "_SYSTEMD_UNIT=etcd.service")
    world.net.nodes["b"].proc.answers[query] = "\n".join(map(json.dumps, entries)).encode()


@pytest.mark.parametrize(
    "error",
    [
        "remote error: tls: bad certificate",
        "local error: tls: bad record MAC",
        "tls: failed to verify certificate: x509: certificate has expired or is not yet valid",
    ],
)
def test_the_status_names_a_client_that_etcd_keeps_refusing(world, error):
    refuse(world, error, 100, 220, 340, 460, address=world.loaded("c").address)
    (warning,) = warned(world, "b")
    assert (warning["code"], "a client on c," in warning["text"]) == ("client-refused", True)
    assert error in warning["text"]
    assert "refuses a client" in typed(world, "b", "mesh etcd credentials")[2][0]
    assert "keeps refusing a client on c" in typed(world, "b", "mesh doctor")[1]
    world.net.clock.sleep(refused_clients.RECENT.total_seconds())
    world.timers()
    assert codes(world, "b") == []


def test_an_unreadable_journal_is_no_proof_that_etcd_refuses_nobody(world):
    failure = Completed(returncode=1, stdout=b"", stderr=b"Failed to open files")
    query = ("journalctl", "--quiet", "_SYSTEMD_UNIT=etcd.service")
    world.net.nodes["b"].proc.answers[query] = failure
    assert "cannot tell whether etcd refuses" in typed(world, "b", "mesh status")[1]


@pytest.mark.parametrize(
    ("error", "seconds_ago"),
    [
        ("tls: client didn't provide a certificate", (1, 100, 200, 300)),
        ("tls: first record does not look like a TLS handshake", (1, 100, 200, 300)),
        ("remote error: tls: bad certificate", (1, 2, 3, 30)),
        ("remote error: tls: bad certificate", (10, 200)),
    ],
)
def test_a_port_scan_or_a_single_mistake_is_no_warning(world, error, seconds_ago):
    refuse(world, error, *seconds_ago)
    assert codes(world, "b") == []
