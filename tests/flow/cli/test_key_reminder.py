"""Every command that has read a private key says to delete its file from the server."""

import os

import pytest

from keel.cli.next_steps import delete_key
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.replace.replace_kit import key, three_and_a_local

pytestmark = pytest.mark.simulated_hours
world = given(three_and_a_local)


def is_reminded(world, line):
    status, _, notes = typed(world, "a", line)
    assert status == 0, notes
    return f"elete {key(world)} here, but keep a copy outside the mesh" in notes[-1]


@pytest.mark.parametrize(
    "line",
    [
        "mesh remove l --key {key}",
        "mesh remove l --stolen --confirm l --key {key}",
        "mesh recovery-key {new} --replace --key {key}",
        "mesh recovery-key --check {key}",
    ],
)
def test_a_command_with_the_recovery_key(world, line):
    assert is_reminded(world, line.format(key=key(world), new=world.node("a").root / "new.key"))


def test_a_restore(world):
    snapshot = document(world, "a", "mesh etcd backup now")[1]["path"]
    assert is_reminded(world, f"mesh etcd restore {snapshot} --key {key(world)}")


def test_a_pipe_leaves_nothing_to_delete(tmp_path):
    os.mkfifo(tmp_path / "pipe")
    assert delete_key(tmp_path / "pipe") == ()
