"""The effects of all programs, as one Protocol.

The package `system` is the only adapter, and tests/database/fakes has the fakes. The programs read
and write files directly, but only at the paths of `Host.layout`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any, Protocol

from .layout import Layout

MB = 1024**2
HOUR = 3600
DAY = 24 * HOUR

Row = tuple[Any, ...]


class Failure(Exception):
    """Ends a program. The text is for the operator, and has no secret."""

    status = 1


class SqlError(Exception):
    """An error of PostgreSQL. The text omits the details, which may quote a password's hash."""

    def __init__(self, text: str, code: str = "") -> None:
        super().__init__(text)
        self.code = code
        """The SQLSTATE. It is empty if the connection could not be made, or was lost."""


@dataclass(frozen=True, kw_only=True)
class Done:
    """The result of a program."""

    status: int = 0
    output: str = ""
    errors: str = ""
    """The end of standard error."""


@dataclass(frozen=True, kw_only=True)
class Reply:
    """A reply of Patroni's API, or of etcd's."""

    status: int
    """0 means that the server has not responded."""
    body: str = ""


@dataclass(frozen=True, kw_only=True)
class Disk:
    """A file system, as the user postgres can use it. The sizes are in bytes."""

    total: int
    free: int
    has_inodes: bool = True
    is_read_only: bool = False


@dataclass(frozen=True, kw_only=True)
class Process:
    pid: int = 0
    title: str
    seconds: float
    """The time since its start."""


class Session(Protocol):
    """A connection to PostgreSQL, on which every statement commits by itself."""

    def query(self, statement: str, *values: object) -> list[Row]:
        """Run a statement, and return its rows. Raises SqlError.

        Each value replaces one `%s`. With values, any other `%` must be doubled.
        """

    def hash_password(self, user: str, password: str) -> str:
        """Return a new SCRAM hash. The password does not reach the server."""


class Stream(Protocol):
    """A running program, whose standard output is read piece by piece."""

    @property
    def output(self) -> IO[bytes]: ...

    def finish(self) -> Done:
        """Wait for the program's end. The result has no output."""


class Host(Protocol):
    """A host of the database.

    A program that `run`, `stream` or `launch` starts runs as the user postgres, in UTC, and with
    PostgreSQL's programs first in its PATH.
    """

    @property
    def layout(self) -> Layout: ...

    # --- Programs

    def run(
        self,
        *argv: str | Path,
        stdin: str | IO[bytes] = "",
        seconds: float | None = 90,
        watch: Callable[[], None] | None = None,
        as_root: bool = False,
        environment: Mapping[str, str] | None = None,
    ) -> Done:
        """Run a program. It dies with this process. Raises Failure after `seconds`.

        `watch` is called several times a second, and stops the program by raising an exception.
        """

    def stream(
        self, *argv: str | Path, stdin: IO[bytes] | None = None, with_errors: bool = False
    ) -> AbstractContextManager[Stream]:
        """Start a program, and stop it after the block. `with_errors` merges its two outputs."""

    def launch(self, *argv: str | Path, log: Path) -> Callable[[], bool]:
        """Start a server that outlives this process. The result tells whether it still runs."""

    def processes(self, unit: str) -> list[Process]:
        """Return the processes of a service, such as `patroni.service`."""

    # --- PostgreSQL and Patroni

    def connect(
        self, *, seconds: float | None = 20, **address: str
    ) -> AbstractContextManager[Session]:
        """Connect with libpq's keywords. `seconds` limits each statement. Raises SqlError."""

    def parse_address(self, text: str) -> dict[str, str]:
        """Return the keywords of a connection string or a URI. Raises SqlError."""

    def patroni(
        self,
        address: str,
        method: str,
        path: str,
        *,
        body: object = None,
        account: str = "",
        seconds: float,
    ) -> Reply:
        """Send a request to `HOST:PORT`. `body` is sent as JSON, and `account` is USER:PASSWORD."""

    def etcd(self, address: str, path: str, body: object, *, seconds: float) -> Reply:
        """Send JSON to etcd's gateway at `HOST:PORT`, with Patroni's certificate."""

    def read_yaml(self, path: Path) -> Any:
        """Raises ValueError and OSError."""

    # --- The disk

    def disk(self, path: Path) -> Disk: ...

    def give_to_postgres(self, path: Path, *, only_group: bool = False) -> None:
        """Change a file's owner and group."""

    # --- The clock

    def time(self) -> float: ...

    def monotonic(self) -> float: ...

    def sleep(self, seconds: float) -> None: ...

    # --- This process

    def is_root(self) -> bool: ...

    def become_postgres(self) -> None:
        """Give up root's rights, which must not be used in directories that postgres can change."""

    def interrupt_on_signals(self) -> None:
        """Let SIGTERM and SIGHUP raise KeyboardInterrupt, so that a program can clean up."""

    def read_input(self) -> str:
        """Return all of standard input."""

    def ask_password(self, prompt: str) -> str:
        """Ask on the terminal, or else read one line of standard input."""

    def has_terminal(self) -> bool:
        """Return whether a person reads the output."""

    def say(self, text: str) -> None:
        """Print a line on standard output."""

    def log(self, text: str) -> None:
        """Write a line to the journal."""
