"""The adapter for `Host`: the only module that starts programs, connects, or reads the clock.

Invariants:
(S1) A program of `run` or `stream` dies with this process, even after SIGKILL.
(S2) A statement that exceeds its time is never canceled, because PostgreSQL reports a canceled
     commit as a success. The connection is closed instead.
(S3) psycopg2 and yaml are imported when they are needed, because the playbook describes a host
     before it installs any package.
"""

from __future__ import annotations

import getpass
import json
import os
import pwd
import re
import shutil
import signal
import socket
import subprocess
import sys
import syslog
import threading
import time
from base64 import b64encode
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import IO, Any, cast

from .host import MB, Disk, Done, Failure, Process, Reply, Row, SqlError
from .layout import CONFIG, LIBRARY, Layout

WATCH_SECONDS = 0.2
STOP_SECONDS = 10
"""The time between SIGTERM and SIGKILL."""
KEPT_BYTES = 64 * 1024
"""The limit for a program's standard error."""
CONNECT_SECONDS = "10"
FULL_SERVER_ATTEMPTS = 8
"""If applications use all connections, the checks of all hosts share the one that is left."""
SPARE_INODES = 16


def installed_version() -> str:
    """Version 0.4.0 of the playbook wrote the major version only into Patroni's configuration."""
    for path, pattern in ((f"{LIBRARY}/version", r"\d+"), (CONFIG, r"(?<=/postgresql/)\d+(?=/)")):
        with suppress(OSError):
            if found := re.search(pattern, Path(path).read_text()):
                return found[0]
    return "none"


class System:
    def __init__(self) -> None:
        self.layout = Layout(root=Path("/"), version=installed_version())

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
        begun = time.monotonic()
        with (
            _as_file(stdin) as source,
            _memory_file() as output,
            _memory_file() as errors,
            _stopped_afterwards(
                self._start(argv, source, output, errors, as_root=as_root, more=environment)
            ) as process,
        ):
            while not _has_ended(process, WATCH_SECONDS):
                if seconds is not None and time.monotonic() - begun > seconds:
                    raise Failure(f"{Path(argv[0]).name} did not end within {seconds:g} s.")
                if watch:
                    watch()
            output.seek(0)
            text = output.read().decode(errors="replace")
            return Done(status=process.returncode, output=text, errors=_end_of(errors))

    @contextmanager
    def stream(
        self, *argv: str | Path, stdin: IO[bytes] | None = None, with_errors: bool = False
    ) -> Iterator[_Stream]:
        with _memory_file() as errors:
            target = subprocess.STDOUT if with_errors else errors
            process = self._start(argv, stdin or subprocess.DEVNULL, subprocess.PIPE, target)
            with _stopped_afterwards(process):
                yield _Stream(process, errors)

    def launch(self, *argv: str | Path, log: Path) -> Callable[[], bool]:
        with log.open("wb") as file:
            server = self._start(argv, subprocess.DEVNULL, file, file, is_server=True)
        return lambda: server.poll() is None

    def _start(
        self,
        argv: Sequence[str | Path],
        stdin: IO[bytes] | int,
        stdout: IO[bytes] | int,
        stderr: IO[bytes] | int,
        *,
        as_root: bool = False,
        is_server: bool = False,
        more: Mapping[str, str] | None = None,
    ) -> subprocess.Popen[bytes]:
        options = [] if is_server else ["--pdeathsig=KILL"]  # (S1)
        if self.is_root() and not as_root:
            options += ["--reuid=postgres", "--regid=postgres", "--init-groups"]
        path = f"{self.layout.bin}:/usr/bin:/usr/sbin"
        return subprocess.Popen(
            ["/usr/bin/setpriv", *options, "--", *argv],
            stdin=stdin,
            stdout=stdout,
            stderr=stderr,
            cwd="/",
            env={"PATH": path, "LC_ALL": "C.UTF-8", "TZ": "UTC", **(more or {})},
        )

    def processes(self, unit: str) -> list[Process]:
        found = []
        for directory in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):  # The process has exited.
                if f"/{unit}" not in (directory / "cgroup").read_text():
                    continue
                title = (directory / "cmdline").read_text(errors="replace").replace("\0", " ")
                ticks = (directory / "stat").read_text().rpartition(")")[2].split()[19]
                started = int(ticks) / os.sysconf("SC_CLK_TCK")
                seconds = time.clock_gettime(time.CLOCK_BOOTTIME) - started
                found.append(Process(pid=int(directory.name), title=title.strip(), seconds=seconds))
        return found

    # --- PostgreSQL and Patroni

    @contextmanager
    def connect(self, *, seconds: float | None = 20, **address: str) -> Iterator[_Session]:
        keywords = {"connect_timeout": CONNECT_SECONDS, "client_encoding": "UTF8", **address}
        with closing(_connection(keywords)) as connection:
            connection.autocommit = True
            yield _Session(connection, seconds)

    def parse_address(self, text: str) -> dict[str, str]:
        import psycopg2  # (S3)

        try:
            return dict(psycopg2.extensions.parse_dsn(text))
        except psycopg2.Error:  # Its message may quote a password.
            raise SqlError("The address is not valid.") from None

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
        # Most checks ask no Patroni, and this library takes a quarter of their time.
        from http.client import HTTPConnection, HTTPException

        token = b64encode(account.encode()).decode()
        headers = {"Authorization": f"Basic {token}"} if account else {}
        try:
            with closing(HTTPConnection(address, timeout=seconds)) as connection:
                connection.request(method, path, json.dumps(body) if body else None, headers)
                response = connection.getresponse()
                text = response.read(MB).decode(errors="replace")
        except (OSError, HTTPException):
            return Reply(status=0)
        return Reply(status=response.status, body=text)

    def read_yaml(self, path: Path) -> Any:
        import yaml  # (S3)

        return yaml.safe_load(path.read_text())

    # --- The disk

    def disk(self, path: Path) -> Disk:
        found = os.statvfs(path)
        return Disk(
            total=found.f_blocks * found.f_frsize,
            free=found.f_bavail * found.f_frsize,
            # Btrfs has no limit, and reports none.
            has_inodes=found.f_files == 0 or found.f_favail > SPARE_INODES,
            is_read_only=bool(found.f_flag & os.ST_RDONLY),
        )

    def give_to_postgres(self, path: Path, *, only_group: bool = False) -> None:
        shutil.chown(path, group="postgres")
        if not only_group:
            shutil.chown(path, user="postgres")

    # --- The clock

    def time(self) -> float:
        return time.time()

    def monotonic(self) -> float:
        return time.monotonic()

    def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    # --- This process

    def is_root(self) -> bool:
        return os.getuid() == 0

    def become_postgres(self) -> None:
        if not self.is_root():
            return
        user = pwd.getpwnam("postgres")
        os.initgroups(user.pw_name, user.pw_gid)
        os.setgid(user.pw_gid)
        os.setuid(user.pw_uid)
        # A variable of root's shell, such as PGPORT, would also apply to this cluster.
        os.environ.clear()
        os.environ["HOME"] = user.pw_dir
        os.chdir("/")

    def interrupt_on_signals(self) -> None:
        for number in (signal.SIGTERM, signal.SIGHUP):
            if signal.getsignal(number) != signal.SIG_IGN:  # nohup has asked to go on.
                signal.signal(number, signal.default_int_handler)

    def read_input(self) -> str:
        return sys.stdin.buffer.read().decode()

    def ask_password(self, prompt: str) -> str:
        line = getpass.getpass(prompt) if sys.stdin.isatty() else sys.stdin.readline(MB)
        return line.rstrip("\r\n")

    def has_terminal(self) -> bool:
        return sys.stdout.isatty()

    def say(self, text: str) -> None:
        print(text, flush=True)  # noqa: T201

    def log(self, text: str) -> None:
        syslog.syslog(text)


class _Stream:
    def __init__(self, process: subprocess.Popen[bytes], errors: IO[bytes]) -> None:
        self.output = cast("IO[bytes]", process.stdout)
        self._process = process
        self._errors = errors

    def finish(self) -> Done:
        return Done(status=self._process.wait(), errors=_end_of(self._errors))


class _Session:
    def __init__(self, connection: Any, seconds: float | None) -> None:
        self._connection = connection
        self._seconds = seconds

    def query(self, statement: str, *values: object) -> list[Row]:
        import psycopg2  # (S3)

        try:
            with self._deadline():
                cursor = self._connection.cursor()
                cursor.execute(statement, values or None)
                return list(cursor.fetchall()) if cursor.description is not None else []
        except psycopg2.Error as error:
            text = error.diag.message_primary or str(error).strip()
            raise SqlError(text, error.pgcode or "") from None

    def hash_password(self, user: str, password: str) -> str:
        from psycopg2.extensions import encrypt_password  # (S3)

        return str(encrypt_password(password, user, self._connection, "scram-sha-256"))

    @contextmanager
    def _deadline(self) -> Iterator[None]:
        """A server that hangs still answers keepalives, and applies no statement_timeout."""
        if self._seconds is None:
            yield
            return
        with socket.socket(fileno=os.dup(self._connection.fileno())) as twin:
            timer = threading.Timer(self._seconds, _cut, [twin])  # (S2)
            timer.start()
            try:
                yield
            finally:
                timer.cancel()


def _cut(connection: socket.socket) -> None:
    with suppress(OSError):  # The statement has just ended.
        connection.shutdown(socket.SHUT_RDWR)


def _connection(keywords: Mapping[str, str]) -> Any:
    import psycopg2  # (S3)

    attempts = 0
    while True:
        try:
            return psycopg2.connect(**keywords)
        except psycopg2.Error as error:
            attempts += 1
            if "too many clients" not in str(error) or attempts == FULL_SERVER_ATTEMPTS:
                raise SqlError(str(error).strip()) from None
        time.sleep(1)


def _memory_file() -> IO[bytes]:
    """Return a file that needs no room on a disk, which may be full or read-only."""
    return open(os.memfd_create("output"), "w+b", buffering=0)


@contextmanager
def _as_file(source: str | IO[bytes]) -> Iterator[IO[bytes]]:
    if not isinstance(source, str):
        yield source
        return
    with _memory_file() as file:
        file.write(source.encode())
        file.seek(0)
        yield file


def _end_of(file: IO[bytes]) -> str:
    file.seek(max(0, file.seek(0, os.SEEK_END) - KEPT_BYTES))
    return file.read().decode(errors="replace")


def _has_ended(process: subprocess.Popen[bytes], seconds: float) -> bool:
    with suppress(subprocess.TimeoutExpired):
        process.wait(seconds)
    return process.returncode is not None


@contextmanager
def _stopped_afterwards(process: subprocess.Popen[bytes]) -> Iterator[subprocess.Popen[bytes]]:
    with process:
        try:
            yield process
        finally:
            process.terminate()
            if not _has_ended(process, STOP_SECONDS):
                process.kill()
