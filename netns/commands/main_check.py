"""`make check` runs its parts side by side, and prints one line for each.

Each part is a command, whose output goes to a file in build/check. That output is shown only if
the part fails. On a terminal, the last line names the parts that are running.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TextIO

from netns import runner, suites
from netns.images.sources import CHECKOUT

TARGETS = ("test", "etcd-test", "images-quick", "lint", "packages")
"""Targets that mostly wait run beside targets that only compute, so that no core is idle."""
TARGETS_AT_ONCE = 4
LOGS = CHECKOUT / "build" / "check"
SHOWN_LINES = 200
POLL_SECONDS = 0.2
ERASE_LINE = "\r\x1b[K"

Command = tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Stage:
    """Commands that may run side by side. A stage starts only if the earlier ones have passed."""

    commands: Sequence[Command]
    at_once: int


@dataclass(frozen=True, slots=True)
class Running:
    command: Command
    process: subprocess.Popen[bytes]
    log: Path
    begun: float


@dataclass(slots=True)
class Check:
    """Runs the stages, and reports on them."""

    logs: Path
    output: TextIO
    passed: list[Command] = field(default_factory=list)
    failed: list[Command] = field(default_factory=list)

    def run(self, stages: Sequence[Stage]) -> int:
        """Return 0 if every part has passed."""
        begun = time.monotonic()
        self.logs.mkdir(parents=True, exist_ok=True)
        for old in self.logs.glob("*.log"):
            old.unlink()
        for stage in stages:
            if not self.failed:
                self._run_stage(stage)
        total = sum(len(stage.commands) for stage in stages)
        counts = [f"{len(self.passed)} of {total} parts passed"]
        if self.failed:
            counts.append(f"{len(self.failed)} failed")
        if skipped := total - len(self.passed) - len(self.failed):
            counts.append(f"{skipped} did not run")
        self._print(f"{', '.join(counts)} ({clock(begun)}). The logs are in {self.logs}.")
        for command in self.failed:
            self._print(f"To repeat a failed part, run: {' '.join(command)}")
        return 1 if self.failed else 0

    def _run_stage(self, stage: Stage) -> None:
        waiting = list(stage.commands)
        running: list[Running] = []
        try:
            while waiting or running:
                while waiting and len(running) < stage.at_once:
                    running.append(self._start(waiting.pop(0)))
                self._show(running)
                time.sleep(POLL_SECONDS)
                for ended in [one for one in running if one.process.poll() is not None]:
                    running.remove(ended)
                    self._report(ended)
        finally:  # After a signal or a closed pipe, the parts must take their labs down.
            for one in running:
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(one.process.pid, signal.SIGINT)
            if running:
                with contextlib.suppress(OSError):
                    self._print("Stopping. Waiting for the parts that are running.")
            for one in running:
                one.process.wait()

    def _start(self, command: Command) -> Running:
        log = self.logs / f"{command[-1]}.log"
        with log.open("wb") as file:
            process = subprocess.Popen(
                command,
                cwd=CHECKOUT,
                stdin=subprocess.DEVNULL,
                stdout=file,
                stderr=file,
                process_group=0,
            )
        return Running(command, process, log, time.monotonic())

    def _report(self, ended: Running) -> None:
        line = f"{clock(ended.begun):>5}  {' '.join(ended.command)}"
        if ended.process.returncode == 0:
            self.passed.append(ended.command)
            self._print(f"passed {line}")
            return
        self.failed.append(ended.command)
        details = ended.log.read_text(errors="replace").splitlines()[-SHOWN_LINES:]
        details = details or [f"The log is empty. Check the free space in {self.logs}."]
        self._print("\n".join([f"FAILED {line}", *(f"    {one}" for one in details)]))

    def _show(self, running: Sequence[Running]) -> None:
        if self.output.isatty():
            parts = ", ".join(f"{one.command[-1]} {clock(one.begun)}" for one in running)
            width = shutil.get_terminal_size().columns - 1
            self.output.write(ERASE_LINE + f"running: {parts}"[:width])
            self.output.flush()

    def _print(self, text: str) -> None:
        self.output.write(f"{ERASE_LINE if self.output.isatty() else ''}{text}\n")
        self.output.flush()


def clock(begun: float) -> str:
    """Return the minutes and seconds since `begun`."""
    minutes, seconds = divmod(int(time.monotonic() - begun), 60)
    return f"{minutes}:{seconds:02}"


def main() -> int:
    scenarios = suites.longest_first(suites.read(), [suites.QUICK])
    stages = [
        Stage([("make", target) for target in TARGETS], TARGETS_AT_ONCE),
        Stage([("netns/check", name) for name in scenarios], runner.scenarios_at_once()),
    ]
    signal.signal(signal.SIGINT, signal.default_int_handler)  # Else the parts could ignore it.
    runner.end_like_ctrl_c()
    try:
        return Check(LOGS, sys.stdout).run(stages)
    except KeyboardInterrupt:
        return 128 + signal.SIGINT
    except OSError as error:
        sys.stderr.write(f"make check: error: {error}\n")
        return 1
