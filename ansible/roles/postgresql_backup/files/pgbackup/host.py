"""This host's files and programs, and the repository as pgBackRest shows it."""

from __future__ import annotations

import json
import os
import pwd
import re
import subprocess
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

PROGRAM = "keel-postgresql-backup"
LIBRARY = Path("/usr/local/lib/keel-postgresql")
"""The programs of the role `postgresql`, and the cluster's major version."""
VERSION = (LIBRARY / "version").read_text().strip() if LIBRARY.exists() else "none"
BIN = Path(f"/usr/lib/postgresql/{VERSION}/bin")
DATA = Path(f"/var/lib/postgresql/{VERSION}/keel")
WAL = DATA / "pg_wal"
SOCKETS = Path("/run/postgresql")
ETC = Path("/etc") / PROGRAM
CONFIG = ETC / "pgbackrest.conf"
STATE = Path("/var/lib") / PROGRAM
GAP = STATE / "gap"
"""Touched whenever log is dropped, or found missing in the repository."""
FAILED = STATE / "failed"
"""Has pgBackRest's error while archiving fails."""
ARCHIVE = f"archive/keel/{VERSION}-1"
HOUR = 3600
DAY = 24 * HOUR
MB = 1024**2
PREAMBLE = re.compile(
    r"unable to find a valid repository:|raised from local-\d+ protocol:"
    r"|archive-push command encountered error\(s\):|unable to get \w+:(?=\n)"
)
"""What pgBackRest prints before the cause of an error."""
Guard = Callable[["subprocess.Popen[str]"], AbstractContextManager[object]]
"""Surrounds the wait for a process."""


class Failure(Exception):
    """The text is for the operator, and has no secret."""


@dataclass(frozen=True, kw_only=True)
class Backup:
    label: str
    start: int
    stop: int
    first_segment: str
    last_position: str
    size: int
    has_damaged_pages: bool = False

    @property
    def timeline(self) -> int:
        return int(self.first_segment[:8], 16)

    @property
    def is_full(self) -> bool:
        return self.label.endswith("F")


@dataclass(frozen=True, kw_only=True)
class Catalog:
    database: int | None
    """The system identifier of the repository's database, or None for an unused repository."""
    version: str | None
    backups: list[Backup]
    """The oldest backup is first."""
    last_segment: str


def spawn(*argv: str | Path, errors: int = subprocess.PIPE) -> subprocess.Popen[str]:
    """Start a program as the user postgres."""
    as_postgres = ["setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups"]
    return subprocess.Popen(
        [*(as_postgres if os.getuid() == 0 else []), *argv],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=errors,
        errors="replace",
        cwd="/",
        env={"PATH": "/usr/bin", "LC_ALL": "C.UTF-8", "TZ": "UTC", "PGTZ": "UTC"},
    )


def run(
    *argv: str | Path,
    stdin: str = "",
    seconds: float | None = 90,
    guard: Guard = nullcontext,
    statuses: tuple[int, ...] = (0,),
) -> str:
    """Run a program as the user postgres, and return its output. Raises Failure."""
    name = Path(argv[0]).name
    process = spawn(*argv)
    with process, guard(process):
        try:
            output, errors = process.communicate(stdin, timeout=seconds)
        except subprocess.TimeoutExpired:
            raise Failure(f"{name} did not end within {seconds} s.") from None
        finally:
            process.kill()
    if process.returncode not in statuses:
        raise Failure(f"{name} failed: {first_error(errors + output)}")
    return output


def first_error(output: str) -> str:
    """Return one line, because the following lines may quote requests or statements."""
    output = PREAMBLE.sub("", output)
    lines = re.split(r"ERROR: (?:\[\d+\]:)?", output, maxsplit=1)[-1].strip().splitlines()
    if not lines:
        return "no message."
    # keel shows 300 characters of a check, and the cause stands after the file's long name.
    line = re.sub(r"-[0-9a-f]{40}[\w.]*", "", lines[0])
    return line[:500].rstrip(".:") + "."


def pgbackrest(
    *arguments: str | Path,
    config: Path = CONFIG,
    seconds: float | None = 90,
    guard: Guard = nullcontext,
    statuses: tuple[int, ...] = (0,),
) -> str:
    options = (f"--config={config}", "--stanza=keel")
    return run("pgbackrest", *options, *arguments, seconds=seconds, guard=guard, statuses=statuses)


def sql(statements: str, sockets: Path = SOCKETS) -> str:
    options = ["-XqAt", "--set=ON_ERROR_STOP=1", f"--host={sockets}"]
    return run(BIN / "psql", *options, stdin=statements, seconds=20).strip()


def primary_segment() -> str | None:
    """Return the segment that this host writes, or None unless it runs as the primary."""
    if (DATA / "standby.signal").exists() or not (SOCKETS / ".s.PGSQL.5432").exists():
        return None
    return sql("select pg_walfile_name(pg_current_wal_lsn()) where not pg_is_in_recovery()") or None


def waiting_files() -> dict[str, float]:
    """Return the files that PostgreSQL has yet to archive, and since when each has waited."""
    found = {}
    for path in WAL.glob("archive_status/*.ready"):
        if since := modified(path):
            found[path.stem] = since
    return found


def archive_error() -> str:
    """Return why the last attempt to archive has failed, or an empty text."""
    try:
        return first_error(FAILED.read_text(errors="replace"))
    except FileNotFoundError:
        return ""


def warnings(output: str) -> list[str]:
    return re.findall(r"\bWARN: (.*)", output)


def info(*options: str, config: Path = CONFIG) -> Any:
    """Return pgBackRest's description of the repository. Raises Failure."""
    output = pgbackrest("info", "--output=json", *options, config=config)
    # Warnings may precede the document.
    document = output[output.find('[{"') :]
    try:
        # After a wrong passphrase, the message quotes random bytes without escaping them.
        (stanza,) = json.loads(document, strict=False)
    except ValueError:
        raise Failure(f"pgbackrest has printed no list of backups: {first_error(output)}") from None
    return stanza


def options_of(config: str) -> dict[str, str]:
    """Return the options in the text of pgBackRest's file."""
    return dict(re.findall(r"^([\w-]+)=(.*)", config, re.MULTILINE))


def catalog(config: Path = CONFIG) -> Catalog:
    """Read the list of backups. Raises Failure."""
    stanza = info(config=config)
    # `info` always succeeds. 1 and 3 mean an unused repository, and 2 means that it has no backup.
    status = stanza["repo"][0]["status"]
    if status["code"] not in (0, 1, 2, 3):
        # A certificate that does not fit causes a CryptoError too.
        is_undecodable = re.search("CryptoError|FormatError", status["message"])
        if is_undecodable and not re.search("certificate|TLS", status["message"]):
            raise Failure(
                "postgresql_backup_passphrase does not decrypt the repository. "
                "A repository keeps its first passphrase."
            )
        raise Failure(f"The repository cannot be read: {first_error(status['message'])}")
    backups = [
        Backup(
            label=one["label"],
            start=one["timestamp"]["start"],
            stop=one["timestamp"]["stop"],
            first_segment=one["archive"]["start"],
            last_position=one["lsn"]["stop"],
            size=one["info"]["size"],
            has_damaged_pages=bool(one.get("error")),
        )
        for one in stanza["backup"]
    ]
    database = stanza["db"][-1] if stanza["db"] else {}
    last = stanza["archive"][-1]["max"] if stanza["archive"] else None
    return Catalog(
        database=database.get("system-id"),
        version=database.get("version"),
        backups=backups,
        last_segment=last or "",
    )


def archived(directory: str = "") -> set[str]:
    """Return the names in a directory of the archive, without the checksums."""
    listing = pgbackrest("repo-ls", Path(ARCHIVE, directory), seconds=HOUR)
    # A full repository, or the death of a primary, leaves unfinished uploads.
    return {name.partition("-")[0] for name in listing.split() if not name.endswith(".tmp")}


def become_postgres() -> None:
    """Give up root's rights, which must not be used in directories that postgres can change."""
    if os.getuid() == 0:
        user = pwd.getpwnam("postgres")
        os.initgroups(user.pw_name, user.pw_gid)
        os.setgid(user.pw_gid)
        os.setuid(user.pw_uid)


def load(name: str) -> dict[str, Any]:
    """Return a record of the state. A damaged record counts as missing, and is observed again."""
    try:
        return dict(json.loads((STATE / name).read_text()))
    except (FileNotFoundError, ValueError):
        return {}


def store(name: str, record: dict[str, Any]) -> None:
    draft = STATE / f"{name}.new"
    draft.write_text(json.dumps(record))
    draft.replace(STATE / name)


def modified(path: Path) -> float:
    """Return the time of the file's last change, or 0 if the file is missing."""
    try:
        return path.stat().st_mtime
    except FileNotFoundError:
        return 0


def shown(moment: float) -> str:
    """Return a time in the form that a restore accepts."""
    return datetime.fromtimestamp(moment, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def say(text: str) -> None:
    print(text, flush=True)  # noqa: T201
