"""Settings for all tests."""

import functools
import gc
import os
import tempfile
from collections import Counter
from pathlib import Path, PosixPath

from _pytest.terminal import TerminalReporter
from cryptography.hazmat.primitives import serialization
from hypothesis import settings
from nacl import bindings

# Machines are shared and noisy: no test fails for taking long, and a run is the same every time.
settings.register_profile("keel", deadline=None, derandomize=True)
settings.load_profile("keel")


MEMORY = Path("/dev/shm")
ROOM_BYTES = 1 << 30


def _in_memory() -> None:
    """Scratch files go to memory where there is room and programs may be started from it: whole
    nodes rename ten thousand files, and a file system on a disk flushes at every one."""
    if "TMPDIR" in os.environ or not os.access(MEMORY, os.W_OK):
        return
    found = os.statvfs(MEMORY)
    if found.f_bavail * found.f_frsize >= ROOM_BYTES and not found.f_flag & os.ST_NOEXEC:
        os.environ["TMPDIR"] = tempfile.tempdir = str(MEMORY)


def _cache_path_joins() -> None:
    """Share the result of `path / "name"`. Simulated nodes build the same few hundred paths in
    every pass, and pathlib parses each new one again: a tenth of the flow tests' time."""
    join = PosixPath.__truediv__

    @functools.lru_cache(maxsize=4096)
    def cached(path: str, name: str) -> Path:
        return PosixPath(path, name)

    PosixPath.__truediv__ = lambda path, name: (
        cached(str(path), name) if type(name) is str else join(path, name)
    )


def _cache_key_loading() -> None:
    """Share what the libraries derive from a private key's bytes. Every simulated pass loads its
    node's few keys again, which is another tenth."""
    for module, name in (
        (serialization, "load_pem_private_key"),
        (bindings, "crypto_scalarmult_base"),
        (bindings, "crypto_sign_seed_keypair"),
    ):
        setattr(module, name, functools.lru_cache(maxsize=256)(getattr(module, name)))


_in_memory()
_cache_key_loading()
_cache_path_joins()
gc.set_threshold(50_000)


def pytest_collection_finish() -> None:
    """Keep the garbage collector off the modules and collected tests, also in forked children."""
    gc.freeze()


KILLED = "killed at"
"""The property in which a kill test records (story, revival, points tried, points in all)."""


def pytest_terminal_summary(terminalreporter: TerminalReporter) -> None:
    """Print the number of kill points, so that they cannot vanish unnoticed."""
    points: dict[str, int] = {}
    died: Counter[str] = Counter()
    for report in terminalreporter.stats.get("passed", []):
        for name, value in report.user_properties:
            if name == KILLED:
                story, _, died_at, of = value
                points[story] = of
                died[story] += died_at
    for story in sorted(points):
        terminalreporter.write_line(f"{story}: {points[story]} points, died {died[story]} times")
    if points:
        total = f"{sum(points.values())} in {len(points)} stories"
        terminalreporter.write_line(f"kill points: {total}, died {died.total()} times")
