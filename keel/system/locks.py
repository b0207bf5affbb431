"""Locks between processes, with flock on a file that contains the owner's process ID.

The kernel releases the lock when the process exits, so a killed keel never leaves a lock behind.
The file is never removed. Otherwise two processes could lock two different files of the same name.

A stopped process would keep its lock, and block every pass. So Ctrl-Z has no effect while the main
thread holds a lock. If another signal has stopped the owner, LockHeld says so.
"""

import contextlib
import fcntl
import os
import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from keel.ports import Clock, Console, Deadline
from keel.results.errors import LockHeld
from keel.system.files import disk_errors

POLL_SECONDS = 0.1
SILENT_SECONDS = 1.0  # a longer wait is shown on the console


class Flocks:
    def __init__(self, clock: Clock, console: Console) -> None:
        self._clock = clock
        self._console = console

    @contextmanager
    def hold(self, path: Path, *, what: str, wait_seconds: float = 0.0) -> Iterator[None]:
        """Take the lock. Raises LockHeld if another process still holds it after the wait."""
        with disk_errors(path):
            path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)
        try:
            self._wait(descriptor, what, Deadline.after(self._clock, wait_seconds))
            _write_pid(descriptor, f"{os.getpid()}\n".encode())
            try:
                with self._without_suspension(what):
                    yield
            finally:
                _write_pid(descriptor, b"")
        finally:
            os.close(descriptor)

    @contextmanager
    def _without_suspension(self, what: str) -> Iterator[None]:
        """The outermost lock installs a handler. Programs would inherit an ignored signal."""
        is_main = threading.current_thread() is threading.main_thread()
        if not is_main or signal.getsignal(signal.SIGTSTP) != signal.SIG_DFL:
            yield
            return

        def explain(*_: object) -> None:
            with contextlib.suppress(RuntimeError):  # The signal has interrupted another message.
                self._console.say(f"Ctrl-Z has no effect while keel holds the lock for {what}.")

        signal.signal(signal.SIGTSTP, explain)
        try:
            yield
        finally:
            signal.signal(signal.SIGTSTP, signal.SIG_DFL)

    def _wait(self, descriptor: int, what: str, deadline: Deadline) -> None:
        silent = Deadline.after(self._clock, SILENT_SECONDS)
        while True:
            try:
                fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError as error:
                if deadline.passed(self._clock):
                    text = os.pread(descriptor, 32, 0).strip()
                    pid = int(text) if text.isdigit() else None
                    raise LockHeld(pid, what, is_stopped=_is_stopped(pid)) from error
                if silent.passed(self._clock):
                    self._console.waiting(
                        f"Waiting for another keel process, which is using {what}"
                    )
                self._clock.sleep(min(POLL_SECONDS, deadline.remaining(self._clock)))
            else:
                return


def _is_stopped(pid: int | None) -> bool:
    with contextlib.suppress(OSError):
        return b"\nState:\tT" in Path(f"/proc/{pid}/status").read_bytes()
    return False


def _write_pid(descriptor: int, text: bytes) -> None:
    """Write the process ID. Errors are ignored, because locks must work on a full disk."""
    with contextlib.suppress(OSError):
        os.ftruncate(descriptor, 0)
        os.pwrite(descriptor, text, 0)
