"""Recovery is not ready while the key's file is on the member that has made the key."""

import json
import shutil
import subprocess

import pytest

from keel.mesh.node import key_file
from keel.ports import Completed
from tests.cases import cases
from tests.fakes import age
from tests.flow.arranged import given
from tests.flow.commands import typed
from tests.flow.held import codes, status_json, warned
from tests.flow.monitoring.alerting_kit import CHANNELS, HOOK
from tests.flow.threats.threats_kit import run
from tests.flow.world import World

WARNING = "signer-unexported"


@given
def world(scratch):
    """The operator has overlooked /root/recovery.key. A copied world would have another path."""
    made = World(scratch)
    made.node("a", mode="cloud")
    run(made, "a", "mesh create")
    made.admit("b", mode="cloud")
    made.timers()
    return made


def left(world):
    return world.host("a").paths.first_recovery_key


def store_key(world):
    left(world).rename(world.recovery_key())
    world.timers()


def warning_on(world):
    return "".join(name for name in "ab" if WARNING in codes(world, name))


def test_every_member_warns_until_the_file_is_gone(world):
    for name in "ab":
        found = status_json(world.host(name))
        assert (found["recovery"]["recoverable"], found["verdict"]["health"]) == (False, "warning")
        assert "the recovery key is still on a" in found["recovery"]["why"]
        assert "can replace any dead member" not in typed(world, name, "mesh status --long")[1]
    assert str(left(world)) in warned(world, "a")[0]["remedy"]
    assert warning_on(world) == "ab"
    left(world).unlink()
    assert warning_on(world) == "b"
    world.timers()
    for name in "ab":
        found = status_json(world.host(name))
        assert (found["recovery"]["recoverable"], found["warnings"]) == (True, [])


def test_the_warning_raises_an_alert_on_another_member(world):
    node = world.net.nodes["b"]
    node.paths.spec.write_text(node.paths.spec.read_text() + CHANNELS)
    world.timers(seconds=301, rounds=3)
    sent = [json.loads(text) for who, text in node.alerts.taken if who == HOOK]
    assert [alert["code"] for one in sent for alert in one["alerts"]] == [WARNING]


def test_a_script_that_waits_for_the_mesh_goes_on(world):
    assert typed(world, "b", "mesh status --wait 1s")[0] == 0
    assert typed(world, "b", "mesh status --check")[0] == 1


def test_a_key_that_is_brought_back_is_a_copy(world):
    store_key(world)
    calls = world.net.nodes["a"].proc.calls
    calls.clear()
    for name in "ab":
        shutil.copy(world.recovery_key(), world.host(name).paths.first_recovery_key)
    world.timers()
    assert warning_on(world) == ""
    assert not [call for call in calls if key_file.COUNT.replace("$", "$$") in call.argv]


def test_a_new_key_is_followed_to_any_member_and_file(world):
    new = world.net.nodes["b"].root / "root/new-$key"
    run(world, "b", f"mesh recovery-key {new} --replace --key {left(world)}")
    world.timers()
    assert warning_on(world) == "ab"
    assert "is still on b" in warned(world, "a")[0]["text"]
    new.unlink()
    world.timers()
    assert warning_on(world) == ""  # The file on a has the old key.


@pytest.mark.parametrize("is_left", [True, False])
def test_the_file_of_a_release_that_kept_no_note_is_found(world, is_left):
    world.host("a").paths.key_file_note.unlink()
    if not is_left:
        left(world).write_bytes(age.key_file(b"of another mesh"))
    world.timers()
    assert warning_on(world) == ("ab" if is_left else "")


def test_a_look_that_fails_does_not_end_the_warning(world):
    failure = Completed(returncode=1, stdout=b"", stderr=b"Failed to connect to bus")
    world.net.nodes["a"].proc.answers[age.LOOK] = failure
    store_key(world)
    assert warning_on(world) == "ab"
    assert any("Could not look for" in line for line in world.net.nodes["a"].console.said)


@cases(
    "content, output",
    {"the key": ("# public key: age1x\n", "1"), "another key": ("age1y\n", "0"), "gone": ("", "0")},
)
def test_the_real_shell_counts_the_lines_with_the_public_key(tmp_path, content, output):
    file = tmp_path / "-a $file"
    if content:
        file.write_text(content)
    argv = ["/bin/sh", "-c", key_file.COUNT, "sh", file, "age1x"]
    assert subprocess.run(argv, capture_output=True, text=True, check=True).stdout == f"{output}\n"
