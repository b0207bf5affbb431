"""Requests that time out although their receiver runs."""

from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial

from keel.mesh.etcd_errors import GrpcCode
from keel.values.types import LOCALHOST
from tests.fakes.etcd import FakeGateway

LARGE_BYTES = 8000
"""On a slow link, a message of the channel times out from this size on."""


@dataclass
class Timeout:
    """Hits one request on its way, or one answer on its way back."""

    which: str
    """The number of requests and answers that pass first, or a part of the hit one's text."""
    passed: int = 0
    has_struck: bool = False


class Timeouts:
    def __init__(self, site):
        self._site = site
        self.planned = None
        self.slow = set()
        """The machines whose link carries no large message in time."""
        self.hits = 0
        """How many requests and answers have timed out."""
        net = site.world.net
        net._lost = partial(self._is_lost, net._lost)
        net._too_large = partial(self._is_too_large, net._too_large)

    def watch(self, node):
        if node.overlay_etcd_installed:
            node.etcd_at = partial(Gateway, self._site, node)

    @contextmanager
    def paused(self):
        """The simulation's own requests never time out."""
        planned, self.planned = self.planned, None
        try:
            yield
        finally:
            self.planned = planned

    def strikes(self, text):
        planned = self.planned
        if planned is None or planned.has_struck:
            return False
        if planned.which.isdigit():
            planned.has_struck = planned.passed == int(planned.which)
        else:
            planned.has_struck = planned.which in text
        planned.passed += 1
        if planned.has_struck:
            self.hits += 1
            self._site.say(f"    this times out: {text}")
        return planned.has_struck

    def _is_lost(self, is_lost, what, source, target, path):
        text = f"{what} {path} from {source} to {target}"
        return is_lost(what, source, target, path) or self.strikes(text)

    def _is_too_large(self, is_too_large, near, far, message):
        is_slow = near.name in self.slow or far.name in self.slow
        is_hit = is_slow and len(message) >= LARGE_BYTES
        self.hits += is_hit
        return is_too_large(near, far, message) or is_hit


class Gateway(FakeGateway):
    """A gateway whose requests can time out, and whose handshakes depend on the clocks."""

    def __init__(self, site, caller, address):
        super().__init__(site.world.etcd, caller, address)
        self._site = site

    def quota(self, *, timeout_seconds=20.0):
        self._carry_metrics(timeout_seconds)
        return super().quota(timeout_seconds=timeout_seconds)

    def transfers(self, *, timeout_seconds=20.0):
        self._carry_metrics(timeout_seconds)
        return super().transfers(timeout_seconds=timeout_seconds)

    def promote(self, member_id):
        """The voters' logs have the change, even if the quorum ends right after it."""
        super().promote(member_id)
        self._site.writes.save_logs()

    def _carry_metrics(self, timeout_seconds):
        server = self._site.world.net.owner_of(self._address)
        if self._address == LOCALHOST or server in (None, self._caller):
            return
        if {server.name, self._caller.name} & self._site.timeouts.slow:
            self._site.timeouts.hits += 1
            self._time_out(timeout_seconds)

    def _reached(self, timeout_seconds):
        process = super()._reached(timeout_seconds)
        if not self._site.clocks.allows_request(self._caller, process.node):
            self._fail(GrpcCode.UNAVAILABLE, "certificate has expired or is not yet valid", 0)
        if self._site.timeouts.strikes(f"etcd from {self._caller.name} to {process.node.name}"):
            self._time_out(timeout_seconds)
        return process

    def _lose(self, lost, kind, timeout_seconds):
        is_answer = lost is self._world.lost_answers
        if is_answer and self._site.timeouts.strikes(f"etcd's answer to {kind}"):
            self._time_out(timeout_seconds)

    def _time_out(self, timeout_seconds):
        self._fail(GrpcCode.DEADLINE, "context deadline exceeded", timeout_seconds)
