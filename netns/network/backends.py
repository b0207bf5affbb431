"""Creates and finds the link of a running lab, for either backend."""

from __future__ import annotations

import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from netns.machines import state
from netns.machines.appliance import within
from netns.machines.probe import Backend
from netns.machines.process import SHORT_PATIENCE_SECONDS
from netns.machines.state import State
from netns.network.link import Link
from netns.network.netem import NetemLink
from netns.network.userspace import UserspaceLink

# $1 checkout, $2 Python, $3 state directory, $4 seed. The process becomes a child of the anchor.
CARRY = """
cd "$1"
setsid "$2" -m netns.network.userspace "$3/link.sock" "$4" </dev/null >"$3/link.log" 2>&1 &
"""


def link_of(instance: str, current: State) -> Link:
    """Return the link of a lab that is up."""
    if current.backend == Backend.NETEM:
        return _netem(current)
    return UserspaceLink(state.directory(instance) / "link.sock")


def create(instance: str, current: State) -> None:
    """Start the link of a new lab. No appliance is attached yet."""
    if current.backend == Backend.NETEM:
        _netem(current).create()
        return
    directory = state.directory(instance)
    arguments = [Path(__file__).parents[2], sys.executable, directory, current.seed]
    argv = ["sh", "-c", CARRY, "carry", *map(str, arguments)]
    subprocess.run(within(current.anchor_pid, argv), check=True)
    deadline = time.monotonic() + SHORT_PATIENCE_SECONDS
    while not (directory / "link.sock").exists():
        if time.monotonic() > deadline:
            raise TimeoutError(f"the link did not start: {(directory / 'link.log').read_text()}")
        time.sleep(0.02)


def _netem(current: State) -> NetemLink:
    def run(argv: Sequence[str], text: str) -> str:
        command = within(current.anchor_pid, argv)
        return subprocess.check_output(command, input=text, text=True)

    return NetemLink(run, current.seed)
