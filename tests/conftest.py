"""Settings for all tests."""

import gc
import os
import tempfile
import zlib
from collections import Counter
from collections.abc import Callable
from pathlib import Path

import pytest
from _pytest.terminal import TerminalReporter
from hypothesis import HealthCheck, settings
from hypothesis.internal.entropy import deterministic_PRNG

from tests import library_caches

# Test machines are shared, so examples have no deadline. Every run uses the same examples.
settings.register_profile(
    "keel", deadline=None, derandomize=True, suppress_health_check=[HealthCheck.too_slow]
)
settings.load_profile("keel")
# Hypothesis registers its generator at the first use, and would warn about that after gc.freeze().
with deterministic_PRNG():
    pass


MEMORY = Path("/dev/shm")
ROOM_BYTES = 1 << 30


def _in_memory() -> None:
    """Put temporary files in memory, if there is room and programs can be executed there.

    Simulated nodes rename thousands of files, and a file system on a disk flushes after each
    rename.
    """
    if "TMPDIR" in os.environ or not os.access(MEMORY, os.W_OK):
        return
    found = os.statvfs(MEMORY)
    if found.f_bavail * found.f_frsize >= ROOM_BYTES and not found.f_flag & os.ST_NOEXEC:
        os.environ["TMPDIR"] = tempfile.tempdir = str(MEMORY)


_in_memory()
gc.set_threshold(50_000)
library_caches.install()


NOT_QUICK = frozenset({"simulated_hours", "programs", "slow", "fuzz", "long", "exhaustive"})


def pytest_addoption(parser: pytest.Parser) -> None:
    text = "run only this third of the selected tests; CI takes another third with each shard"
    parser.addoption("--third", type=int, choices=(1, 2, 3), help=text)


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Keep the quick tests, and those that the command line selects by file, name or marker.

    A directory does not count as a selection, because all tests of `tests/flow` take hours.
    """
    if not (config.option.markexpr or config.option.keyword):
        directory = config.invocation_params.dir
        named = {Path(os.path.normpath(directory / one.partition("::")[0])) for one in config.args}
        _keep(config, items, lambda item: _is_quick(item) or item.path in named)
    if third := config.getoption("third", None):
        # A hash keeps a test in its third when other tests are added.
        _keep(config, items, lambda item: zlib.crc32(item.nodeid.encode()) % 3 + 1 == third)


def _keep(
    config: pytest.Config, items: list[pytest.Item], is_wanted: Callable[[pytest.Item], bool]
) -> None:
    config.hook.pytest_deselected(items=[item for item in items if not is_wanted(item)])
    items[:] = filter(is_wanted, items)


def _is_quick(item: pytest.Item) -> bool:
    return NOT_QUICK.isdisjoint(marker.name for marker in item.iter_markers())


def pytest_collection_finish() -> None:
    """Keep the garbage collector off the modules and collected tests, also in forked children."""
    gc.freeze()


@pytest.fixture(autouse=True, scope="module")
def _frozen_caches():
    """Each gc.collect() in keel would otherwise traverse all that earlier tests have cached."""
    gc.collect()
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
