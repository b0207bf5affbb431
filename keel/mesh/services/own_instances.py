"""Follows this node's instances: whether their units are active, and whether their checks pass.

keel-listed@.service starts after a service's unit, and stops before it. That companion and the
registrar talk through empty files in /run/keel/services:

* UNIT exists from the companion's start until its stop begins.
* UNIT+NAME exists while the service's check passes. The companion's stop waits until the registrar
  has removed that file. If the program has died, the companion removes the file itself.

Invariants:
* (O1) A result counts only for the run of the program in which the check began.
* (O2) A program stops only after the members have dropped its name, and their clients have had
  GRACE_SECONDS. The wait ends after STOP_SECONDS, and at once if no other instance is healthy.
"""

from collections import deque
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from ipaddress import IPv4Address, IPv6Address

from keel.mesh.services.names import name_of
from keel.mesh.services.reports import PASSING, Health, Listing
from keel.ports import Host
from keel.ports.parallel import in_parallel
from keel.ports.services import ServiceSockets
from keel.spec.model import Service
from keel.values.types import NodeName

CHECK_SECONDS = 5.0  # the period of a check, and its timeout
RETRY_SHARE = 0.05  # A failing check is repeated after this share of the time for which it fails.
GRACE_SECONDS = 6.0  # Go's resolver keeps the hosts file for five seconds.
STOP_SECONDS = 12.0
GOOD_STATUSES = range(200, 400)

Spawn = Callable[[Callable[[], None]], None]
"""Runs a function in the background."""


def marker_of(unit: str, name: str) -> str:
    return f"{unit}+{name}"


@dataclass
class _Run:
    """One run of a program, from its start to its end."""

    service: Service
    health: Health
    passed_at: float  # or when the run began
    due_at: float | None  # None while a check is under way
    stopping_since: float | None = None
    dropped_at: float | None = None


class OwnInstances:
    def __init__(self, host: Host, sockets: ServiceSockets, spawn: Spawn, last: Listing) -> None:
        """`last` bridges a restart of the registrar."""
        self._host = host
        self._sockets = sockets
        self._spawn = spawn
        self._last = dict(last)
        self._runs: dict[NodeName, _Run] = {}
        self._results: deque[tuple[_Run, Health]] = deque()

    def update(
        self, services: Mapping[NodeName, Service], addresses: Sequence[IPv6Address | IPv4Address]
    ) -> Listing:
        """Read the markers, start the checks that are due, and return each instance's health."""
        now = self._host.clock.monotonic()
        markers = set(self._host.files.names(self._host.paths.service_markers))
        runs = {name: self._follow(name, one, markers, now) for name, one in services.items()}
        self._runs = {name: run for name, run in runs.items() if run}
        for name, run in self._runs.items():
            if run.due_at is not None and now >= run.due_at and run.stopping_since is None:
                run.due_at = None
                self._spawn(partial(self._check, name, run, addresses))
        self._take_results(now)
        self._mark(markers)
        return {name: run.health if run else Health.INACTIVE for name, run in runs.items()}

    def end_stops(self, *, is_dropped: bool, has_other: Callable[[NodeName], bool]) -> None:
        """Let the programs stop that may (O2). `is_dropped` says that no member has them."""
        now = self._host.clock.monotonic()
        for name, run in self._runs.items():
            if run.stopping_since is None:
                continue
            if is_dropped and run.dropped_at is None:
                run.dropped_at = now
            has_waited = run.dropped_at is not None and now - run.dropped_at >= GRACE_SECONDS
            if has_waited or now - run.stopping_since >= STOP_SECONDS or not has_other(name):
                marker = marker_of(run.service.unit, name)
                self._host.files.remove(self._host.paths.service_markers / marker)

    def _follow(
        self, name: NodeName, service: Service, markers: Collection[str], now: float
    ) -> _Run | None:
        is_active, is_marked = service.unit in markers, marker_of(service.unit, name) in markers
        last = self._last.pop(name, Health.STARTING)
        if not (is_active or is_marked):
            return None
        run = self._runs.get(name)
        has_ended = run is not None and (
            is_active if run.stopping_since is not None else run.health in PASSING and not is_marked
        )
        if run is None or has_ended or run.service.unit != service.unit:
            # The result of a check that is under way goes to the earlier run (O1).
            run = _Run(service, last if is_marked else Health.STARTING, now, now)
        run.service = service
        if not is_active and run.stopping_since is None:
            run.health, run.stopping_since = Health.STOPPING, now
        return run

    def _take_results(self, now: float) -> None:
        while self._results:
            run, health = self._results.popleft()
            if run.stopping_since is not None:
                continue
            run.health = health
            if health in PASSING:
                run.passed_at, run.due_at = now, now + CHECK_SECONDS
            else:
                run.due_at = now + min(CHECK_SECONDS, (now - run.passed_at) * RETRY_SHARE)

    def _mark(self, markers: Collection[str]) -> None:
        """Also remove the markers of services that are no longer declared."""
        files, directory = self._host.files, self._host.paths.service_markers
        wanted = {
            marker_of(run.service.unit, name)
            for name, run in self._runs.items()
            if run.health in PASSING or run.stopping_since is not None
        }
        for marker in wanted.symmetric_difference(one for one in markers if "+" in one):
            if marker in wanted:
                files.write(directory / marker, b"")
            else:
                files.remove(directory / marker)

    def _check(
        self, name: NodeName, run: _Run, addresses: Sequence[IPv6Address | IPv4Address]
    ) -> None:
        """Use the addresses that the clients use."""
        results = in_parallel(partial(self._ask, name, run.service), addresses).values()
        self._results.append((run, _combined(*results)))

    def _ask(self, name: NodeName, service: Service, address: IPv6Address | IPv4Address) -> Health:
        request = service.check and (
            f"GET {service.check} HTTP/1.1\r\nHost: {name_of(name)}:{service.port}\r\n"
            "User-Agent: keel\r\nConnection: close\r\n\r\n"
        )
        try:
            status = self._sockets.ask(address, service.port, request, seconds=CHECK_SECONDS)
        except TimeoutError:
            return Health.TIMEOUT
        except OSError:
            return Health.REFUSED
        return Health.HEALTHY if request is None or status in GOOD_STATUSES else Health.CHECK_FAILED


def _combined(ipv6: Health, ipv4: Health | None = None) -> Health:
    """A program may listen on only one of the member's addresses."""
    if ipv4 is None or ipv4 is ipv6:
        return ipv6
    if ipv6 is Health.HEALTHY:
        return Health.IPV6_ONLY
    if ipv4 is Health.HEALTHY:
        return Health.IPV4_ONLY
    return ipv4 if ipv6 is Health.REFUSED else ipv6
