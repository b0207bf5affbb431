"""`keel mesh page`."""

import gc
from collections.abc import Iterator
from contextlib import suppress

from keel.cli.command_types import Report, argument, reads, report
from keel.cli.page import backups
from keel.cli.status import collect_status
from keel.ports import Host
from keel.ports.page_server import Page
from keel.results.errors import KeelError, UsageError

DEFAULT_PORT = 4781
MAX_PORT = 65535
COLLECT_SECONDS = 5  # The pause between two collections of the status.
REFRESH_SECONDS = 10  # The interval at which a browser reloads the page.


@reads(
    "keel mesh page",
    argument(
        "--port",
        "PORT",
        f"listen on this TCP port instead of {DEFAULT_PORT}; 0 selects a free port",
        default=str(DEFAULT_PORT),
    ),
)
def page(host: Host, *, port: str) -> Iterator[Report]:
    """Serve the status of the mesh as a web page on 127.0.0.1, until you press Ctrl-C.

    The page shows the members and their paths, etcd, the certificates, the backups, and all
    warnings. The page is read-only, and reloads itself every 10 seconds.

    Other machines cannot connect. To open the page on your own computer, forward the port with
    `ssh -L 4781:127.0.0.1:4781 SERVER`. The printed URL contains a secret, which is new for each
    run. Only whoever has that URL can read the page. The page contains no keys and no data from
    etcd.

    To write the page to a file instead, run `keel mesh status --html FILE`.
    """
    from keel.cli.page import html  # --help does not need jinja2.

    def current_page() -> Page:
        status = collect_status(host)
        return html.status_page(status, backups.collect(host), host.clock.now(), REFRESH_SECONDS)

    gc.enable()  # keel.__main__ disables the collector, which only suits a short command.
    with host.serve_page(_read_port(port), current_page()) as server, suppress(KeyboardInterrupt):
        yield _announcement(server.url, server.port)
        while True:
            host.clock.sleep(COLLECT_SECONDS)
            try:
                server.publish(current_page())
            except KeelError as error:  # The last page would show a state that may be over.
                server.publish(html.error_page(error, host.clock.now(), REFRESH_SECONDS))


def _read_port(text: str) -> int:
    if not (text.isascii() and text.isdigit() and int(text) <= MAX_PORT):
        raise UsageError(f"--port needs a number from 0 to {MAX_PORT}")
    return int(text)


def _announcement(url: str, port: int) -> Report:
    return report(
        "keel.page/1",
        url,
        url=url,
        notes=(
            "serving the page to whoever has this URL. Press Ctrl-C to stop",
            f"hint: on your own computer, first run `ssh -L {port}:127.0.0.1:{port} SERVER`",
        ),
    )
