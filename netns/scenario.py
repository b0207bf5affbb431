"""The form of a scenario, and the helpers that every scenario can use.

A scenario is a module in `netns/scenarios/` that defines:

    NAME = "lab_itself"            the name in required.txt
    LINK = "125ms,12.5ms,1%"       the delay, jitter and loss in each direction
    HEAVY = False                  optional; True if the scenario keeps a whole core busy
    MEMBERS = 3                    optional, like MODE, FAMILY and IMAGE (see Lab.up)
    LAYERS = ("ufw",)              optional; other image layers, or "past", that `run` uses
    NAT = {B: Nat.MASQUERADE}      optional; the appliances that are behind routers
    PACKAGED_SPEC = False          optional; if True or with NAT, no spec names an endpoint
    JOINED = False                 optional; if True, the appliances already form a mesh
    SAVED = install                optional; a function like `run`, which prepares the appliances
    MIXED = (B, D)                 optional; adds the scenario NAME_mixed

    def run(lab: Lab, report: Report) -> None: ...

The appliances are running when `run` is called, and are removed afterwards. A scenario fails by
raising an exception.

Scenarios with the same appliances share the work of JOINED and SAVED. The first scenario of a run
does that work over a fast link, and saves the disks. The others boot from those disks, as after a
power cut of all appliances.

NAME_mixed is the same story in a mesh of two releases. Its appliances boot with the previous
release, and those in MIXED are upgraded just before `run` is called.
"""

from __future__ import annotations

import importlib
import re
import statistics
import sys
import time
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from pathlib import Path

from netns.images import sources
from netns.machines.lab import Lab
from netns.machines.process import SHORT_PATIENCE_SECONDS
from netns.network.topology import Family, Mode, Name, Nat, Quality, parse_quality

STANDARD = parse_quality("125ms,12.5ms,1%")
SHORT = parse_quality("5ms,0ms,0%")
"""A fast link, for setup that a scenario needs but does not test."""
PINGS = 400
RTT_MS = (225.0, 290.0)
LOSS_PERCENT = (0.5, 8.0)
OUTLIERS = 0.01  # The fraction of round trips that may be out of range because of load.
LINK_MEASUREMENTS = 40  # Each takes about four seconds.


class Failed(AssertionError):
    """A scenario's expectation did not hold."""


class VoidLink(Failed):
    """Every measurement of the standard link was out of range."""


class Report:
    """Prints a scenario's observations with its name, because scenarios run in parallel."""

    def __init__(self, name: str = "") -> None:
        self.name = name
        self.begun = time.monotonic()

    def note(self, text: str) -> None:
        """Print one line, with the seconds since the scenario started."""
        sys.stdout.write(f"{self.name:14} {time.monotonic() - self.begun:6.1f} s  {text}\n")
        sys.stdout.flush()

    def expect(self, holds: bool, what: str) -> None:
        """Print the expectation if it holds. Raise Failed otherwise."""
        if not holds:
            raise Failed(what)
        self.note(what)


@dataclass(frozen=True, slots=True, kw_only=True)
class Scenario:
    """The parsed definitions of a scenario's module."""

    name: str
    link: Quality
    members: int
    mode: Mode
    family: Family
    image: str
    joined: bool
    run: Callable[[Lab, Report], None]
    saved: Callable[[Lab, Report], None] | None = None
    nat: Mapping[Name, Nat] = field(default_factory=dict)
    layers: tuple[str, ...] = ()
    packaged_spec: bool = False
    is_heavy: bool = False
    upgraded: tuple[Name, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Pings:
    """The round-trip times of a series of pings."""

    sent: int
    times_ms: tuple[float, ...]

    @property
    def loss_percent(self) -> float:
        return 100 * (1 - len(self.times_ms) / self.sent)

    def __str__(self) -> str:
        if not self.times_ms:
            return f"no reply to {self.sent} pings"
        low, middle, high = min(self.times_ms), statistics.mean(self.times_ms), max(self.times_ms)
        return (
            f"{low:.0f}/{middle:.0f}/{high:.0f} ms, {self.loss_percent:.1f} % of {self.sent} lost"
        )


def discover() -> list[Scenario]:
    """Return all scenarios, sorted by module name."""
    directory = Path(__file__).parent / "scenarios"
    modules = sorted(path.stem for path in directory.glob("[!_]*.py"))
    return [scenario for module in modules for scenario in load(module)]


def load(module: str) -> list[Scenario]:
    """Return the module's scenario, and its mixed variant if it has one."""
    found = importlib.import_module(f"netns.scenarios.{module}")
    plain = Scenario(
        name=found.NAME,
        link=parse_quality(found.LINK),
        members=getattr(found, "MEMBERS", 3),
        mode=Mode(getattr(found, "MODE", Mode.CLOUD_ADVANCED)),
        family=Family(getattr(found, "FAMILY", Family.DUAL)),
        image=getattr(found, "IMAGE", "appliance"),
        joined=getattr(found, "JOINED", False),
        run=found.run,
        saved=getattr(found, "SAVED", None),
        nat=getattr(found, "NAT", {}),
        layers=getattr(found, "LAYERS", ()),
        packaged_spec=getattr(found, "PACKAGED_SPEC", False),
        is_heavy=getattr(found, "HEAVY", False),
    )
    if upgraded := getattr(found, "MIXED", ()):
        name = f"{plain.name}_mixed"
        return [plain, replace(plain, name=name, image=sources.PREVIOUS.image, upgraded=upgraded)]
    return [plain]


def ping(lab: Lab, source: Name, target: str, count: int, *, interval: float = 0.05) -> Pings:
    """Ping an address from an appliance."""
    argv = ["ping", "-n", "-c", str(count), "-i", str(interval), "-W", "2", target]
    text = lab.exec(
        source, argv, timeout=count * interval + SHORT_PATIENCE_SECONDS, check=False
    ).stdout
    return parse_pings(text, count)


def parse_pings(text: str, sent: int) -> Pings:
    """Parse the output of ping. A duplicate reply counts once."""
    answers = dict(re.findall(r"icmp_seq=(\d+) .*time=([\d.]+) ms", text))
    return Pings(sent=sent, times_ms=tuple(float(time) for time in answers.values()))


def measure_link(lab: Lab, members: Iterable[Name]) -> Pings:
    """Send 400 pings in total over the underlay, from each appliance to the next, in parallel."""
    ring = list(members)
    each = -(-PINGS // len(ring))
    targets = [lab.address(name) for name in [*ring[1:], ring[0]]]
    with ThreadPoolExecutor(len(ring)) as pool:
        found = list(
            pool.map(
                lambda source, target: ping(lab, source, target, each, interval=0.02), ring, targets
            )
        )
    times = tuple(time for pings in found for time in pings.times_ms)
    return Pings(sent=each * len(ring), times_ms=times)


def is_void(pings: Pings) -> bool:
    """Return whether the delay or the loss is out of range for the standard bad link."""
    low, high = RTT_MS
    outside = sum(not low <= time <= high for time in pings.times_ms)
    least, most = LOSS_PERCENT
    return outside > OUTLIERS * pings.sent or not least <= pings.loss_percent <= most


def wait_for_standard_link(measure: Callable[[], Pings], report: Report) -> None:
    """Measure until the link is in range. Raises VoidLink.

    While many appliances boot or join, the machine may delay packets for a minute.
    """
    for _ in range(LINK_MEASUREMENTS):
        pings = measure()
        if not is_void(pings):
            report.note(f"link: {pings}")
            return
        report.note(f"link: {pings}, which is out of range")
    raise VoidLink(f"the link's delay or loss was out of range in {LINK_MEASUREMENTS} measurements")
