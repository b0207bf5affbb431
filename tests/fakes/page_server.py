"""The web server of `keel mesh page`, without sockets."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from keel.ports.page_server import Page, PageServer

FREE_PORT = 49152
SECRET = "5ec2e7" * 5 + "00"


@dataclass
class FakePageServer:
    """Keeps every page. Each refresh runs one of `events`; after the last, Ctrl-C is pressed."""

    port: int = 0
    pages: list[Page] = field(default_factory=list)
    events: list[Callable[[], object]] = field(default_factory=list)

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}/{SECRET}"

    @contextmanager
    def serve(self, port: int, first: Page) -> Iterator[PageServer]:
        self.port = port or FREE_PORT
        self.pages.append(first)
        yield self

    def publish(self, page: Page) -> None:
        self.pages.append(page)
        if not self.events:
            raise KeyboardInterrupt
        self.events.pop(0)()
