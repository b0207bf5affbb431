"""Calls a function in a new guest, and returns its result.

The guest's clock is virtual. It advances with each system call, and skips the time in which all
processes wait. So the host's load changes no timing in the guest, and computing takes no time.

Invariants:
* The guest has no network. Of this machine's files, it sees only the lab's cache and a copy of the
  checkout. It can build no image, so the caller builds the images first.
* No process of the guest outlives the call, even if the caller is killed.
* The host's clock limits the call, because the clock of a hanging guest may stand still.
"""

from __future__ import annotations

import contextlib
import fcntl
import itertools
import os
import pickle
import shlex
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TypeVar

from netns.images import image, sources
from netns.images.sandbox import SHOWN_LOG, SandboxFailed, run_in_layers
from netns.machines.process import PATIENCE_SECONDS
from netns.uml import job, kernel

T = TypeVar("T")

LONGEST_SECONDS = 15 * PATIENCE_SECONDS
FOLLOW_SECONDS = 0.5
KILLED = 137  # The exit status of `timeout --signal=KILL` at the end of its time.

# hostfs keeps a descriptor for each cached file. The guest's memory is a sparse file in TMPDIR.
# The kernel and its processes take turns, which is much faster on a single processor.
BOOT = """
ulimit -n "$(ulimit -Hn)"
TMPDIR=/tmp nice timeout --foreground --signal=KILL {seconds} taskset --cpu-list {processor} \\
    /kernel/linux mem=8G time-travel=inf-cpu rootfstype=hostfs rw init=/keel/netns/uml/init \\
    con=null con0=null,fd:1 quiet
"""


class GuestFailed(Exception):
    """The guest has ended without a result. Its output has been printed."""


def build() -> None:
    """Build the guest's kernel and its root, unless they are cached."""
    image.roots(image.UML.name)
    kernel.directory()


def processors() -> list[int]:
    return sorted(os.sched_getaffinity(0))


def call(function: Callable[[], T], *, seconds: float = LONGEST_SECONDS) -> T:
    """Print the function's output, and return its result. Raises GuestFailed.

    The function and its result must be picklable.
    """
    build()
    with tempfile.TemporaryDirectory(prefix="keel-guest.") as scratch:
        directory = Path(scratch)
        sources.copy_everything(directory / "checkout")
        (directory / job.FUNCTION).write_bytes(pickle.dumps(function))
        (directory / "environment").write_text(_environment())
        with _following(directory / "output"):
            _boot(directory, seconds)
        if not (directory / job.RESULT).exists():
            sys.stderr.write((directory / "console").read_text(errors="replace")[-SHOWN_LOG:])
            raise GuestFailed("the guest has powered off without a result")
        result: T = pickle.loads((directory / job.RESULT).read_bytes())
        return result


def _environment() -> str:
    """Return a script that sets the lab's variables. The cache has the same path in the guest."""
    variables = {name: value for name, value in os.environ.items() if name.startswith("KEEL_")}
    variables |= {
        "KEEL_CACHE": str(image.cache()),
        "PATH": "/usr/sbin:/usr/bin",
        "HOME": "/root",
        "LANG": "C.UTF-8",
    }
    return "".join(f"export {name}={shlex.quote(value)}\n" for name, value in variables.items())


def _boot(directory: Path, seconds: float) -> None:
    """Run the guest until it has powered off. The sandbox isolates it, and ends its processes."""
    binds = {
        kernel.directory(): "/kernel",
        directory: str(job.DIRECTORY),
        directory / "checkout": "/keel",
    }
    for part in ("layers", "packages", "failures"):
        (image.cache() / part).mkdir(exist_ok=True)
        binds[image.cache() / part] = f"/cache/{part}"
    try:
        with _processor() as processor:
            run_in_layers(
                image.roots(image.UML.name),
                BOOT.format(seconds=seconds, processor=processor),
                what="the guest",
                binds=binds,
                log=directory / "console",
            )
    except SandboxFailed as error:
        if error.returncode == KILLED:
            raise GuestFailed(f"the guest was killed; its time limit is {seconds:g} s") from None
        raise GuestFailed(str(error)) from None


@contextlib.contextmanager
def _processor() -> Iterator[int]:
    """Reserve a processor. Guests share one only if there are more guests than processors."""
    for place, processor in enumerate(itertools.cycle(processors())):
        with (image.cache() / f".guest-{place}.lock").open("w") as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                continue
            yield processor
            return


@contextlib.contextmanager
def _following(path: Path) -> Iterator[None]:
    """Create a file, and print what is appended to it."""
    path.touch()
    stopped = threading.Event()

    def follow() -> None:
        with path.open(errors="replace") as stream:
            is_last = False
            while not is_last:
                is_last = stopped.wait(FOLLOW_SECONDS)
                sys.stdout.write(stream.read())
                sys.stdout.flush()

    thread = threading.Thread(target=follow)
    thread.start()
    try:
        yield
    finally:
        stopped.set()
        thread.join()
