"""The web server of `keel mesh page`."""

from typing import Protocol

from msgspec import Struct


class Page(Struct, frozen=True, kw_only=True):
    html: bytes
    policy: str  # The page's Content-Security-Policy.


class PageServer(Protocol):
    """Answers every request for `url` with the page that was published last.

    `Host.serve_page(port, first_page)` runs a server in the background until its block ends. Port 0
    selects a free port. A port that is not available raises Refused.
    """

    @property
    def port(self) -> int:
        """The TCP port on 127.0.0.1."""

    @property
    def url(self) -> str:
        """The address of the page. Its path is a secret."""

    def publish(self, page: Page) -> None:
        """Replace the page."""
