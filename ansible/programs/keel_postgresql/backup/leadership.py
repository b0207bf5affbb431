"""Asks Patroni whether this host leads the cluster.

While its Patroni hangs, a deposed server still calls itself a primary. And a host has the
lock for some time before its server is promoted. So a host leads only if both agree.
"""

from __future__ import annotations

from collections.abc import Callable

from keel_postgresql import patroni
from keel_postgresql.host import Failure, Host

from . import server

API_SECONDS = 5
ASK_SECONDS = 2
GRACE_SECONDS = 15
"""Less than the shortest lifetime of Patroni's lock."""


def has_lock(host: Host) -> bool:
    return patroni.has_lock(host, patroni.read_config(host).api, seconds=API_SECONDS)


def leading_segment(host: Host) -> str | None:
    """Return the segment that this host writes, or None unless it leads the cluster."""
    segment = server.primary_segment(host)
    return segment if segment and has_lock(host) else None


def guard(host: Host) -> Callable[[], None]:
    """Return a `watch` that ends a program with a Failure if this host loses the lock.

    pgBackRest's own lock covers only one host, and two backups at once can damage each other.
    """
    asked = confirmed = host.monotonic()

    def watch() -> None:
        nonlocal asked, confirmed
        if host.monotonic() - asked < ASK_SECONDS:
            return
        is_confirmed = has_lock(host)
        asked = host.monotonic()
        if is_confirmed:
            confirmed = asked
        elif asked - confirmed > GRACE_SECONDS:
            raise Failure("The backup was stopped, because this host has lost Patroni's lock.")

    return watch
