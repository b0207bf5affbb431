"""The fake `Host`. Its files are real, in a temporary directory, and its clock never waits.

The other modules here give it programs, servers and Patroni. Anything else that a program asks for
fails the test.
"""

from __future__ import annotations

import io
import json
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import IO, Any
from urllib.parse import unquote, urlsplit

from keel_postgresql.host import MB, Disk, Done, Failure, Host, Process, Reply, Row, SqlError
from keel_postgresql.layout import Layout

NOW = 1_800_000_000.0


@dataclass(frozen=True, kw_only=True)
class Call:
    """One run of a fake program."""

    argv: list[str]
    stdin: bytes = b""
    as_root: bool = False
    environment: Mapping[str, str] = field(default_factory=dict)
    work: Callable[[float], None]
    """Lets this many seconds pass. It raises an exception if the caller stops the program."""

    def option(self, name: str, default: str = "") -> str:
        """Return the value of `--name=value`."""
        prefix = f"--{name}="
        values = [one.removeprefix(prefix) for one in self.argv if one.startswith(prefix)]
        return values[-1] if values else default


Program = Callable[[Call], Done]
Query = Callable[..., list[Row]]
"""Takes a statement and its values."""
Server = Callable[[Mapping[str, str]], Query]
"""Takes libpq's keywords. Raises SqlError."""
Api = Callable[[str, str, str, Any], Reply]
"""Takes the address, the method, the path and the body."""


@dataclass
class Clock:
    now: float = NOW
    on_sleep: list[Callable[[], None]] = field(default_factory=list)
    """What happens in the world while a program waits."""


@dataclass(frozen=True)
class FakeSession:
    answer: Query

    def query(self, statement: str, *values: object) -> list[Row]:
        return self.answer(" ".join(statement.split()), *values)

    def hash_password(self, user: str, password: str) -> str:
        return f"SCRAM-SHA-256$4096:hash of the password of {user}"


@dataclass(frozen=True)
class FakeStream:
    output: IO[bytes]
    done: Done

    def finish(self) -> Done:
        return Done(status=self.done.status, errors=self.done.errors)


def no_server(address: Mapping[str, str]) -> Query:
    raise SqlError(
        f'connection to server at "{address.get("host")}" failed: Connection refused\n'
        "\tIs the server running on that host and accepting TCP/IP connections?"
    )


class FakeHost:
    def __init__(self, root: Path, *, name: str = "a", clock: Clock | None = None) -> None:
        self.layout = Layout(root=root, version="17")
        self.name = name
        self.address = f"fd00::{name}"
        self.clock = clock or Clock()
        self.programs: dict[str, Program] = {}
        """The programs by their file's name."""
        self.server: Server = no_server
        self.api: Api = lambda *_: Reply(status=0)
        self.gateway: Callable[[Any], Reply] = lambda _: Reply(status=0)
        """Takes a transaction of etcd, or a request for a key."""
        self.running: list[Process] = []
        self.space = Disk(total=100_000 * MB, free=80_000 * MB)
        self.user = "root"
        self.input = ""
        self.calls: list[Call] = []
        self.said: list[str] = []
        self.logged: list[str] = []
        for path in (self.layout.library, self.layout.sockets, self.layout.data):
            path.mkdir(parents=True, exist_ok=True)
        self.configure_patroni()

    def configure_patroni(self, **postgresql: object) -> None:
        def account(user: str) -> dict[str, str]:
            return {"username": user, "password": f"password of {user}"}

        api = {"connect_address": f"[{self.address}]:8008", "authentication": account("patroni")}
        accounts = {"superuser": account("postgres"), "replication": account("replicator")}
        server = {"authentication": accounts, **postgresql}
        self.layout.config.parent.mkdir(parents=True, exist_ok=True)
        config = {"name": self.name, "restapi": api, "postgresql": server}
        config["etcd3"] = {"hosts": ["dead.keel:2379", f"{self.name}.keel:2379"]}
        self.layout.config.write_text(json.dumps(config))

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
        name, begun = Path(argv[0]).name, self.clock.now

        def work(duration: float) -> None:
            end = self.clock.now + duration
            while self.clock.now < end:
                self.sleep(min(1, end - self.clock.now))
                if seconds is not None and self.clock.now - begun > seconds:
                    raise Failure(f"{name} did not end within {seconds:g} s.")
                if watch:
                    watch()

        assert self.is_root() or not as_root, f"{name} needs root"
        call = Call(
            argv=list(map(str, argv)),
            stdin=stdin.encode() if isinstance(stdin, str) else stdin.read(),
            as_root=as_root,
            environment=environment or {},
            work=work,
        )
        self.calls.append(call)
        return self.programs[name](call)

    @contextmanager
    def stream(
        self, *argv: str | Path, stdin: IO[bytes] | None = None, with_errors: bool = False
    ) -> Iterator[FakeStream]:
        done = self.run(*argv, stdin=stdin or "", seconds=None)
        output = done.output + (done.errors if with_errors else "")
        yield FakeStream(io.BytesIO(output.encode(errors="surrogateescape")), done)

    def launch(self, *argv: str | Path, log: Path) -> Callable[[], bool]:
        """A fake server keeps running if its status is 0."""
        done = self.run(*argv, seconds=None)
        log.write_text(done.output + done.errors)
        return lambda: done.status == 0

    def processes(self, unit: str) -> list[Process]:
        assert unit == "patroni.service"
        return self.running

    # --- PostgreSQL and Patroni

    @contextmanager
    def connect(self, *, seconds: float | None = 20, **address: str) -> Iterator[FakeSession]:
        yield FakeSession(self.server(address))

    def parse_address(self, text: str) -> dict[str, str]:
        if "://" not in text:
            return dict(pair.split("=", 1) for pair in text.split())
        url = urlsplit(text)
        fields = {"user": url.username, "password": url.password, "host": url.hostname}
        fields |= {"port": str(url.port or ""), "dbname": url.path[1:]}
        return {name: unquote(value) for name, value in fields.items() if value}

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
        if method != "GET" and account != "patroni:password of patroni":
            return Reply(status=401, body="no auth header received")
        return self.api(address, method, path, body)

    def etcd(self, address: str, path: str, body: Any, *, seconds: float) -> Reply:
        assert path == ("/v3/kv/range" if "key" in body else "/v3/kv/txn")
        return Reply(status=0) if address.startswith("dead.") else self.gateway(body)

    def read_yaml(self, path: Path) -> Any:
        return json.loads(path.read_text())

    # --- The disk

    def disk(self, path: Path) -> Disk:
        path.stat()  # The real call fails for a missing path too.
        return self.space

    def give_to_postgres(self, path: Path, *, only_group: bool = False) -> None:
        assert self.is_root()

    # --- The clock

    def time(self) -> float:
        return self.clock.now

    def monotonic(self) -> float:
        return self.clock.now - NOW

    def sleep(self, seconds: float) -> None:
        self.clock.now += seconds
        for event in list(self.clock.on_sleep):
            event()

    # --- This process

    def is_root(self) -> bool:
        return self.user == "root"

    def become_postgres(self) -> None:
        self.user = "postgres"

    def interrupt_on_signals(self) -> None:
        """A fake program raises KeyboardInterrupt itself."""

    def read_input(self) -> str:
        return self.input

    def ask_password(self, prompt: str) -> str:
        return self.input.partition("\n")[0]

    def has_terminal(self) -> bool:
        return False

    def say(self, text: str) -> None:
        self.said.append(text)

    def log(self, text: str) -> None:
        self.logged.append(text)


def _is_a_host(fake: FakeHost) -> Host:
    """Lets mypy compare the fake with the Protocol."""
    return fake
