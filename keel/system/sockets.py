"""Reads who has a TCP socket. Any local user can take a free port, and choose a process name."""

import os
import pwd
import re
from contextlib import suppress
from pathlib import Path

from keel.ports import Processes

TABLE = Path("/proc/self/net/tcp6")  # ProcSubset=pid hides /proc/net.
LISTEN = "0A"
_PROCESS = re.compile(r'\("([^)]*)",pid=')
"""`ss` prints a process's name as it is, but ends the name at the first closing parenthesis."""
_ON_LOOPBACK = ("0" * 32, "0" * 24 + "01000000", "0" * 31 + "1")  # ::, and ::1 in both byte orders


def listing(proc: Processes, *options: str) -> str:
    """Return the output of `ss -p`, in which no process's name looks like another field or line."""
    raw = proc.run(["ss", "-H", "-t", "-n", "-p", *options]).stdout.decode("utf-8", "replace")
    return _PROCESS.sub(lambda found: f'("{_as_name(found[1])}",pid=', raw)


def _as_name(text: str) -> str:
    return re.sub(r"[^\w .@+-]", "?", text)


def require_listener(port: int, user: str, *, table: Path = TABLE) -> None:
    """Raise OSError unless `user`, root or this process's user listens on this port of ::1."""
    trusted = {0, os.geteuid()}
    with suppress(KeyError):
        trusted.add(pwd.getpwnam(user).pw_uid)
    addresses = {f"{host}:{port:04X}" for host in _ON_LOOPBACK}
    with table.open() as lines:
        rows = (line.split() for line in lines if f":{port:04X} " in line)
        owners = {int(row[7]) for row in rows if row[1] in addresses and row[3] == LISTEN}
    if not owners:
        raise ConnectionRefusedError(f"nothing listens on the port {port}")
    if not owners <= trusted:
        raise ConnectionRefusedError(f"the port {port} does not belong to the user {user}")
