"""`keel mesh log` shows what was done to the mesh, and by whom."""

import errno
import json
import re
from pathlib import Path

import pytest

from keel.results.errors import DiskTrouble, ProcFailed
from tests.flow.commands import document, typed
from tests.flow.growing import three_voters
from tests.flow.world import World

SECOND = 10**6
HOOK = "https://hooks.example/T1"


@pytest.fixture
def world(tmp_path):
    made = World(tmp_path / "world")
    made.mesh("ab", mode="cloud", spare="c")
    made.net.clock.sleep(60)
    made.admit("c")
    for node in made.net.nodes.values():
        keep_journal(node.proc.calls, node.proc.answers)
    return made


def keep_journal(calls, answers):
    """Make journalctl return the logged messages, followed by entries that keel did not write.

    The last entry looks like one of keel's, but an ordinary user has logged it.
    """

    def journal(call):
        logged = [one.argv[-1] for one in calls if one.argv[0] == "logger"]
        when = 2**31 * SECOND
        foreign = ("hello", f"a: b: {'c' * 200}")
        lines = [
            {"MESSAGE": text, "__REALTIME_TIMESTAMP": str(when)} for text in (*logged, *foreign)
        ]
        lines.append({"__REALTIME_TIMESTAMP": str(when)})
        if "_UID=0" not in call.argv:
            lines.append({**lines[0], "MESSAGE": "root: keel mesh leave: done", "_UID": "1000"})
        return "\n".join(map(json.dumps, lines)).encode()

    answers["journalctl",] = journal


def log(world, name):
    _, out, _ = typed(world, name, "mesh log --json")
    return [(one["node"], one["command"], one["text"]) for one in json.loads(out)["events"]]


def shown(world, name, line):
    return [row.split(maxsplit=4)[-1] for row in typed(world, name, line)[1].splitlines()[1:]]


def test_every_member_tells_who_came_and_went(world):
    typed(world, "a", "mesh remove c")
    world.sync("b")
    members = [
        ("a", "keel mesh create", "a created the mesh"),
        ("a", "keel mesh invite", "b joined"),
        ("a", "keel mesh recovery-key", "a created the current recovery key"),
        ("a", "keel mesh invite", "c joined"),
        ("a", "keel mesh remove c", "c was removed"),
    ]
    for name in "ab":
        assert log(world, name) == [*members, ("a", "keel mesh remove c", "done")]


def test_what_an_ordinary_user_logs_with_keels_tag_is_no_command(world):
    assert "keel mesh leave" not in [command for _, command, _ in log(world, "a")]


def test_people_see_the_events_and_get_the_commands_with_verbose(world):
    typed(world, "a", "mesh remove c")
    events = [
        "a created the mesh",
        "b joined, invited by a",
        "a created the current recovery key",
        "c joined, invited by a",
        "c was removed by a",
    ]
    assert shown(world, "a", "mesh log") == events
    *same, command = shown(world, "a", "mesh log -v")
    assert same == events
    assert re.fullmatch(r"user \S+ ran `keel mesh remove c` on a: done", command)
    found = document(world, "a", "mesh log")[1]
    assert [line["text"] for line in found["timeline"]] == [*events, command]
    assert found["events"][0].keys() == {"time", "user", "command", "text", "node", "alert"}


def test_the_first_recovery_key_is_not_ascribed_to_a_command(world):
    assert ("a", "keel mesh recovery-key", "a created the current recovery key") in log(world, "a")


def test_a_member_whose_commands_cannot_be_fetched_is_named(world):
    typed(world, "b", "mesh up")
    assert log(world, "a")[-1] == ("b", "keel mesh up", "done")
    world.net.nodes["b"].power_off()
    assert log(world, "a")[-1][1] == "keel mesh invite"
    assert (
        typed(world, "a", "mesh log")[2][0]
        == "keel: could not fetch the commands that were run on b"
    )


def test_the_log_does_not_wait_long_for_a_member_that_is_known_to_be_down(world):
    world.net.nodes["b"].power_off()
    for _ in range(5):
        typed(world, "a", "mesh sync")
        world.net.clock.sleep(60)
    started = world.net.clock.monotonic()
    assert "could not fetch the commands that were run on b" in typed(world, "a", "mesh log")[2][0]
    assert world.net.clock.monotonic() - started < 3


def test_a_move_of_the_signer_is_in_the_log_of_other_members(tmp_path):
    world = three_voters(tmp_path)
    typed(world, "a", "mesh etcd signer move b")
    world.timers(*"abc", rounds=2)
    assert ("b", "", "b signs etcd's certificates with root g1") in log(world, "c")
    assert "b signs etcd's certificates" in shown(world, "c", "mesh log")


def test_commands_that_changed_nothing_or_ran_in_a_unit_are_not_logged(world, monkeypatch):
    before = log(world, "b")
    typed(world, "b", "mesh leave --dry-run")
    typed(world, "b", "mesh remove nobody")
    typed(world, "b", "mesh status")
    monkeypatch.setenv("INVOCATION_ID", "0" * 32)
    typed(world, "b", "mesh up")
    assert log(world, "b") == before


def test_an_incomplete_command_is_logged_with_its_outcome(world):
    for name in "ac":
        world.net.nodes[name].power_off()
    assert typed(world, "b", "mesh remove c")[0] == 4
    assert typed(world, "b", "network confirm")[0] == 6
    assert [text for _, _, text in log(world, "b")[-2:]] == ["not finished", "only on this node"]


def test_a_test_alert_that_was_not_delivered_is_logged_as_failed(world):
    spec = world.host("b").paths.spec
    channel = f"monitor: {{channels: [{{type: webhook, url: '{HOOK}'}}]}}"
    spec.write_text(f"{spec.read_text()}\n{channel}\n")
    world.net.nodes["b"].alerts.deaf.add(HOOK)
    assert typed(world, "b", "mesh etcd alert --test")[0] == 4
    assert log(world, "a")[-1] == ("b", "keel mesh etcd alert", "failed")


def test_a_command_that_ends_in_an_error_is_logged_as_failed(world):
    def is_full(_):
        raise DiskTrouble(Path("/key"), errno.ENOSPC)

    world.net.nodes["a"].proc.answers["age-keygen",] = is_full
    assert typed(world, "a", f"mesh recovery-key {world.net.nodes['a'].root}/key --replace")[0] == 4
    assert log(world, "a")[-1] == ("a", "keel mesh recovery-key", "failed")


def test_a_command_succeeds_without_a_journal(world):
    def fails(call):
        raise ProcFailed(call.argv, 127, "")

    world.net.nodes["a"].proc.answers["logger",] = fails
    assert typed(world, "a", "mesh remove c")[:2] == (0, "Removed c from the mesh.")
