"""The registrar's sockets. Only that process has them, so they are not part of the Host."""

from collections.abc import Iterable
from ipaddress import IPv4Address, IPv6Address
from typing import Protocol


class ServiceSockets(Protocol):
    def send(self, address: IPv6Address, raw: bytes) -> None:
        """Send a datagram to a member's registrar. Like the link, a failure loses it."""

    def receive(self, seconds: float, *, max_bytes: int) -> Iterable[tuple[IPv6Address, bytes]]:
        """Return the registrars' datagrams with their sources. Waits only for the first one."""

    def ask(
        self, address: IPv6Address | IPv4Address, port: int, request: str | None, *, seconds: float
    ) -> int | None:
        """Connect, and return the HTTP status for the request, if there are both.

        Raises TimeoutError after `seconds`, and OSError if the connection fails.
        """
