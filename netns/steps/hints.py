"""Finds a warning in `keel mesh status --json`, and runs the commands in its hint."""

from __future__ import annotations

import re
import traceback
from collections.abc import Callable
from dataclasses import dataclass

from netns.machines.lab import ExecFailed, Lab, forget_snapshot
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name
from netns.scenario import Failed, Report
from netns.steps import mesh

Step = Callable[[Lab, Report], None]

EXIT_LOCKED = 5


@dataclass(frozen=True, slots=True, kw_only=True)
class Raised:
    """A warning that the status of one appliance shows."""

    lab: Lab
    report: Report
    name: Name
    code: str
    hint: str

    def command(self, start: str) -> str:
        """Return the command in the hint that starts with these words. Raises Failed."""
        for command in re.findall(r"`([^`]+)`", self.hint):
            if command.startswith(start):
                return str(command)
        raise Failed(f"the hint of {self.code} has no command `{start}`: {self.hint}")

    def type(self, start: str, *, on: Name | None = None, answer: str = "") -> str:
        """Run a command of the hint on a terminal, and return its output. Raises ExecFailed.

        If a pass holds keel's lock, repeat the command, as keel's refusal advises.
        """
        command = self.command(start)
        output = ""

        def has_run() -> bool:
            nonlocal output
            try:
                output = on_terminal(self.lab, on or self.name, command, answer=answer)
            except ExecFailed as error:
                if command.startswith("keel ") and error.done.returncode == EXIT_LOCKED:
                    return False
                raise
            return True

        self.lab.wait(has_run, PATIENCE_SECONDS, f"keel's lock, to run `{command}`")
        self.report.note(f"{on or self.name}# {command}")
        return output

    def expect_cleared(self) -> None:
        """Wait until status no longer shows the warning. Raises TimeoutError."""
        what = f"{self.code} to clear on {self.name}"
        self.lab.wait(lambda: self.code not in codes(self.lab, self.name), PATIENCE_SECONDS, what)
        self.report.note(f"{self.name}: {self.code} is cleared")


def in_wide_terminal(command: str) -> list[str]:
    """Return the arguments that run a shell command on a terminal on which keel breaks no line."""
    script = ["script", "--quiet", "--return", "--command", command, "/dev/null"]
    return ["env", "COLUMNS=2000", *script]


def on_terminal(lab: Lab, name: Name, command: str, *, answer: str = "") -> str:
    """Run a shell command on a terminal. `answer` is the line to type if the command asks."""
    return lab.exec(name, in_wide_terminal(command), input=f"{answer}\n" if answer else "").stdout


def codes(lab: Lab, name: Name) -> list[str]:
    return [str(warning["code"]) for warning in mesh.status(lab, name)["warnings"]]


def expect_raised(lab: Lab, report: Report, name: Name, code: str) -> Raised:
    """Wait until the status of the appliance shows the warning. Raises Failed."""
    shown: list[dict[str, str]] = []

    def is_shown() -> bool:
        shown[:] = mesh.status(lab, name)["warnings"]
        return any(warning["code"] == code for warning in shown)

    try:
        lab.wait(is_shown, PATIENCE_SECONDS, code)
    except TimeoutError:
        raise Failed(f"{name} does not show {code}. Its warnings are {shown}") from None
    warning = next(warning for warning in shown if warning["code"] == code)
    report.note(f"{name}: {code}: {warning['text']}; hint: {warning['remedy']}")
    return Raised(lab=lab, report=report, name=name, code=code, hint=warning["remedy"])


def run_steps(lab: Lab, report: Report, *steps: Step) -> None:
    """Run every step, so that one run shows all failures. Raises Failed at the end.

    After a failed step, the lab boots again from the disks that it had before the first step.
    """
    failed = []
    lab.save(lab.instance)
    try:
        for step in steps:
            try:
                step(lab, report)
            except (Failed, ExecFailed, TimeoutError) as error:
                failed.append(f"{step.__name__}: {error}")
                report.note(f"{step.__name__} failed: {traceback.format_exc()}")
                if step is not steps[-1]:
                    lab.collect_failure()
                    lab.load(lab.instance)
                    mesh.wait_until_whole(lab, lab.state().members)
    finally:
        forget_snapshot(lab.instance)
    if failed:
        raise Failed("\n".join(failed))
