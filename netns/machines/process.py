"""Runs subprocesses for the lab."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

_FACTOR = float(os.environ.get("KEEL_PATIENCE", "1"))  # `make vm` raises it for its slow guest.
PATIENCE_SECONDS = 300.0 * _FACTOR
"""The default timeout of commands and polls. It detects hangs, and is not a limit on speed. On a
loaded machine the slowest operation takes about a third of this time.
"""
SHORT_PATIENCE_SECONDS = 60.0 * _FACTOR
"""The timeout of quick operations, such as ending a process or querying systemd."""


@dataclass(slots=True, kw_only=True)
class Capture:
    """A running capture of an appliance's underlay."""

    path: Path
    process: subprocess.Popen[bytes]

    def stop(self) -> Path:
        """Stop the capture, wait until the file is complete, and return its path."""
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGINT)
        # Wait until tcpdump, and not only nsenter, has closed stderr.
        self.process.communicate(timeout=SHORT_PATIENCE_SECONDS)
        return self.path


def run(
    argv: Sequence[str], *, input: str = "", timeout: float
) -> subprocess.CompletedProcess[str]:
    """Like subprocess.run, but a timeout kills the process group, including nsenter's child."""
    process = subprocess.Popen(
        argv,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        errors="replace",
        start_new_session=True,
    )
    try:
        out, err = process.communicate(input, timeout=timeout)
    except BaseException:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.communicate()
        raise
    return subprocess.CompletedProcess(argv, process.returncode, out, err)


def resume_nsenter() -> None:
    """Continue this process's own nsenter commands.

    A shutdown stops all processes of an appliance for a moment, and nsenter stops with its child.
    A stopped nsenter never collects that child, so the appliance's systemd could not exit.
    """
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):  # The process has exited.
            if f" (nsenter) T {os.getpid()} " in stat.read_text(errors="replace"):
                os.kill(int(stat.parent.name), signal.SIGCONT)


def output(argv: Sequence[str]) -> str:
    return subprocess.run(argv, check=True, capture_output=True, text=True).stdout


def copy(source: Path, target: Path) -> None:
    """Copy a directory with owners, modes, devices and overlayfs's attributes."""
    target.parent.mkdir(parents=True, exist_ok=True)
    subprocess.run(["cp", "-a", "-H", source, target], check=True)
