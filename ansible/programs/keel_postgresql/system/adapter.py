"""The real `Host`.

Invariants:
(S3) psycopg2 and yaml are imported when they are needed, because the playbook describes a host
     before it installs any package.
(S4) So are the other libraries that most checks do not need, because imports take most of a
     check's time.
"""

from __future__ import annotations

import json
import os
import pwd
import re
import signal
import sys
import syslog
import time
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager, closing, suppress
from pathlib import Path
from typing import Any

from keel_postgresql.host import MB, Disk, Done, Failure, Process, Reply, Session, SqlError, Stream
from keel_postgresql.layout import CONFIG, CREDENTIALS, LIBRARY, Layout
from keel_postgresql.units import unit_of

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

    def run(self, *argv: str | Path, **options: Any) -> Done:
        from . import children  # This import is slow (S4).

        return children.run(self.layout, *argv, **options)

    def stream(self, *argv: str | Path, **options: Any) -> AbstractContextManager[Stream]:
        from . import children

        return children.stream(self.layout, *argv, **options)

    def launch(self, *argv: str | Path, log: Path) -> Callable[[], bool]:
        from . import children

        return children.launch(self.layout, *argv, log=log)

    def processes(self, unit: str) -> list[Process]:
        found = []
        for directory in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):  # The process has exited.
                if unit_of(directory) != unit:
                    continue
                title = (directory / "cmdline").read_text(errors="replace").replace("\0", " ")
                ticks = (directory / "stat").read_text().rpartition(")")[2].split()[19]
                started = int(ticks) / os.sysconf("SC_CLK_TCK")
                seconds = time.clock_gettime(time.CLOCK_BOOTTIME) - started
                found.append(Process(pid=int(directory.name), title=title.strip(), seconds=seconds))
        return found

    # --- PostgreSQL and Patroni

    def connect(
        self, *, seconds: float | None = 20, **address: str
    ) -> AbstractContextManager[Session]:
        from . import sessions  # psycopg2 may not be installed yet (S3).

        return sessions.connect(seconds=seconds, **address)

    def parse_address(self, text: str) -> dict[str, str]:
        import psycopg2  # It may not be installed yet (S3).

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
        from base64 import b64encode  # This import is slow (S4).
        from http.client import HTTPConnection

        token = b64encode(account.encode()).decode()
        headers = {"Authorization": f"Basic {token}"} if account else {}
        return _exchange(HTTPConnection(address, timeout=seconds), method, path, body, headers)

    def etcd(self, address: str, path: str, body: object, *, seconds: float) -> Reply:
        import ssl
        from http.client import HTTPSConnection

        directory = Path(CREDENTIALS).resolve()  # A renewal may replace the files meanwhile.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        try:
            context.load_verify_locations(directory / "ca.pem")
            context.load_cert_chain(directory / "cert.pem", directory / "key.pem")
        except OSError as error:
            raise Failure(f"Patroni's certificate cannot be read: {error}") from None
        connection = HTTPSConnection(address, timeout=seconds, context=context)
        return _exchange(connection, "POST", path, body, {})

    def read_yaml(self, path: Path) -> Any:
        import yaml  # It may not be installed yet (S3).

        try:
            return yaml.load(path.read_text(), yaml.CSafeLoader)
        except yaml.YAMLError:
            raise ValueError(f"{path} is not valid YAML") from None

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
        import shutil  # This import is slow (S4).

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
        import getpass  # This import is slow (S4).

        line = getpass.getpass(prompt) if sys.stdin.isatty() else sys.stdin.readline(MB)
        return line.rstrip("\r\n")

    def has_terminal(self) -> bool:
        return sys.stdout.isatty()

    def say(self, text: str) -> None:
        print(text, flush=True)  # noqa: T201

    def log(self, text: str) -> None:
        syslog.syslog(text)


def _exchange(
    connection: Any, method: str, path: str, body: object, headers: Mapping[str, str]
) -> Reply:
    from http.client import HTTPException

    try:
        with closing(connection):
            connection.request(method, path, json.dumps(body) if body else None, headers)
            response = connection.getresponse()
            text = response.read(MB).decode(errors="replace")
    except (OSError, HTTPException):
        return Reply(status=0)
    return Reply(status=response.status, body=text)
