"""Benchmarks that need no appliances: signing certificates, and simulated meshes.

They run with Debian 13's Python.
"""

from __future__ import annotations

import json
import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from netns.benches import rows
from netns.benches.rows import Row
from netns.images import image, sources
from netns.images.sandbox import run_in_layers

SCRIPT = "cp -a /run/source /tmp/source; cd /tmp/source; python3 -m {module}"
CERTIFICATES, SIMULATION = "tests.etcdpki.bench", "tests.scale"
STATUS = "tests.scale_status"
STATUS_GOAL_SECONDS = 2.0
GOALS_MS = {"a leaf": 5.0, "an intermediate": 5.0, "a CRL of 10000": 200.0}
FLAT = 1.5
"""The most that the largest mesh may cost in bytes or seconds, relative to a mesh of 30."""


def certificates() -> list[Row]:
    return certificate_rows(_run_json(CERTIFICATES))


def simulation() -> list[Row]:
    return [*simulation_rows(_run_json(SIMULATION)), *status_rows(_run_json(STATUS))]


def status_rows(found: Mapping[str, tuple[float, float]]) -> list[Row]:
    """The rows for the CPU time of a whole status, which is keyed by mesh size."""
    columns = zip(*found.values(), strict=True)
    return [
        Row(
            what=f"simulated meshes of {', '.join(found)} members: CPU time of status, {case} (s)",
            keel=rows.listed(seconds, 2),
            goal=rows.at_most(seconds[-1:], STATUS_GOAL_SECONDS, " s"),
        )
        for case, seconds in zip(("all up", "a third down"), columns, strict=True)
    ]


def certificate_rows(found: Mapping[str, tuple[float, float]]) -> list[Row]:
    """Return the rows for the signing times of keel and openssl, in milliseconds."""
    return [
        Row(
            what=f"CPU time to sign {name} (ms)",
            keel=f"{ours:.1f}",
            beside=f"openssl {theirs:.1f}",
            goal=rows.at_most([ours], GOALS_MS[name], " ms"),
        )
        for name, (ours, theirs) in found.items()
    ]


def simulation_rows(found: Mapping[str, Mapping[str, float]]) -> list[Row]:
    """The rows for simulation results, which are keyed by mesh size."""
    return [
        _growth(found, "nothing", "bytes of a sync without changes", 0),
        _growth(found, "told", "bytes of a sync that sends one record", 0),
        _growth(found, "learned", "bytes of a sync that receives one record", 0),
        _growth(found, "status", "time to query all members (s; two round trips are 0.5 s)", 2),
        _growth(found, "cpu", "CPU time to query all members (s)", 2, goal=False),
    ]


def _growth(
    found: Mapping[str, Mapping[str, float]], key: str, what: str, digits: int, *, goal: bool = True
) -> Row:
    values = [one[key] for one in found.values()]
    ratio = values[-1] / values[-2] if values[-2] else 1.0
    met = "met" if ratio <= FLAT else "**not met**"
    return Row(
        what=f"simulated meshes of {', '.join(found)} members: {what}",
        keel=rows.listed(values, digits),
        goal=f"at most {FLAT:g} x the value for 30 members ({ratio:.2f} x): {met}" if goal else "",
    )


def _run_json(module: str) -> Any:
    """Run a module in the image and parse the last JSON that it prints."""
    with tempfile.TemporaryDirectory() as scratch:
        source, log = Path(scratch) / "source", Path(scratch) / "log"
        sources.copy_everything(source)
        run_in_layers(
            image.roots("test"),
            SCRIPT.format(module=module),
            what=module,
            binds={source: "/run/source"},
            log=log,
        )
        return json.loads(log.read_text().splitlines()[-1])
