"""The delivery of alerts."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from enum import StrEnum
from typing import Protocol

from keel.results.errors import AlertFailed


class News(StrEnum):
    """What a message reports, from the worst to the best."""

    CRITICAL = "critical"
    WARNING = "warning"
    RESOLVED = "resolved"


class Alerts(Protocol):
    """Each method that sends a message raises AlertFailed unless the message was accepted."""

    def webhook(self, url: str, document: bytes, *, timeout_seconds: float) -> None: ...

    def mail(self, to: str, subject: str, text: str, *, timeout_seconds: float) -> None: ...

    def command(self, argv: Sequence[str], document: bytes, *, timeout_seconds: float) -> None: ...

    def apprise(
        self, url: str, title: str, body: str, news: News, *, timeout_seconds: float
    ) -> None: ...

    def heartbeat(self, url: str, *, timeout_seconds: float) -> None: ...

    def at_once(
        self, sends: Mapping[str, Callable[[], None]], *, timeout_seconds: float
    ) -> Iterator[tuple[str, AlertFailed | None]]:
        """Run the deliveries in parallel. Yield each name when it ends, with its error if any."""
