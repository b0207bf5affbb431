"""Starts programs.

Invariant:
* A program of `run` or `stream` dies with this process, even after SIGKILL.
"""

from __future__ import annotations

import os
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, cast

from keel_postgresql.host import Done, Failure
from keel_postgresql.layout import Layout

WATCH_SECONDS = 0.2
STOP_SECONDS = 10
"""The time between SIGTERM and SIGKILL."""
KEPT_BYTES = 64 * 1024
"""The limit for a program's standard error."""


def run(
    layout: Layout,
    *argv: str | Path,
    stdin: str | IO[bytes] = "",
    seconds: float | None = 90,
    watch: Callable[[], None] | None = None,
    as_root: bool = False,
    environment: Mapping[str, str] | None = None,
) -> Done:
    begun = time.monotonic()
    with (
        _as_file(stdin) as source,
        _memory_file() as output,
        _memory_file() as errors,
        _stopped_afterwards(
            _start(layout, argv, source, output, errors, as_root=as_root, more=environment)
        ) as process,
    ):
        while not _has_ended(process, WATCH_SECONDS):
            if seconds is not None and time.monotonic() - begun > seconds:
                raise Failure(f"{Path(argv[0]).name} did not end within {seconds:g} s.")
            if watch:
                watch()
        output.seek(0)
        text = output.read().decode(errors="replace")
        return Done(status=process.returncode, output=text, errors=_end_of(errors))


@contextmanager
def stream(
    layout: Layout, *argv: str | Path, stdin: IO[bytes] | None = None, with_errors: bool = False
) -> Iterator[_Stream]:
    with _memory_file() as errors:
        target = subprocess.STDOUT if with_errors else errors
        process = _start(layout, argv, stdin or subprocess.DEVNULL, subprocess.PIPE, target)
        with _stopped_afterwards(process):
            yield _Stream(process, errors)


def launch(layout: Layout, *argv: str | Path, log: Path) -> Callable[[], bool]:
    with log.open("wb") as file:
        server = _start(layout, argv, subprocess.DEVNULL, file, file, is_server=True)
    return lambda: server.poll() is None


def _start(
    layout: Layout,
    argv: Sequence[str | Path],
    stdin: IO[bytes] | int,
    stdout: IO[bytes] | int,
    stderr: IO[bytes] | int,
    *,
    as_root: bool = False,
    is_server: bool = False,
    more: Mapping[str, str] | None = None,
) -> subprocess.Popen[bytes]:
    options = [] if is_server else ["--pdeathsig=KILL"]
    if os.getuid() == 0 and not as_root:
        options += ["--reuid=postgres", "--regid=postgres", "--init-groups"]
    path = f"{layout.bin}:/usr/bin:/usr/sbin"
    return subprocess.Popen(
        ["/usr/bin/setpriv", *options, "--", *argv],
        stdin=stdin,
        stdout=stdout,
        stderr=stderr,
        cwd="/",
        env={"PATH": path, "LC_ALL": "C.UTF-8", "TZ": "UTC", **(more or {})},
    )


class _Stream:
    def __init__(self, process: subprocess.Popen[bytes], errors: IO[bytes]) -> None:
        self.output = cast("IO[bytes]", process.stdout)
        self._process = process
        self._errors = errors

    def finish(self) -> Done:
        return Done(status=self._process.wait(), errors=_end_of(self._errors))


def _memory_file() -> IO[bytes]:
    """Return a file that needs no room on a disk, which may be full or read-only."""
    return open(os.memfd_create("output"), "w+b", buffering=0)


@contextmanager
def _as_file(source: str | IO[bytes]) -> Iterator[IO[bytes]]:
    if not isinstance(source, str):
        yield source
        return
    with _memory_file() as file:
        file.write(source.encode())
        file.seek(0)
        yield file


def _end_of(file: IO[bytes]) -> str:
    file.seek(max(0, file.seek(0, os.SEEK_END) - KEPT_BYTES))
    return file.read().decode(errors="replace")


def _has_ended(process: subprocess.Popen[bytes], seconds: float) -> bool:
    with suppress(subprocess.TimeoutExpired):
        process.wait(seconds)
    return process.returncode is not None


@contextmanager
def _stopped_afterwards(process: subprocess.Popen[bytes]) -> Iterator[subprocess.Popen[bytes]]:
    with process:
        try:
            yield process
        finally:
            process.terminate()
            if not _has_ended(process, STOP_SECONDS):
                process.kill()
