"""Runs pgBackRest, and reads the repository as pgBackRest shows it."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from keel_postgresql.host import HOUR, Failure, Host

from . import commands, paths
from .commands import first_error

BACKUPS = Path("backup/keel")
"""Where the backups are, within the repository."""
DROPPED = "keel-lost"
"""The annotation with the lost backups that a backup has dropped from the list."""


@dataclass(frozen=True, kw_only=True)
class Backup:
    label: str
    start: int
    stop: int
    first_segment: str
    last_position: str
    size: int
    has_damaged_pages: bool = False
    bases: tuple[str, ...] = ()
    """The labels of the earlier backups whose files this one needs."""
    dropped: tuple[str, ...] = ()
    """The labels in the annotation DROPPED."""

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
    first_segment: str
    last_segment: str


def command(host: Host, config: Path | None = None) -> tuple[str, ...]:
    return "pgbackrest", f"--config={config or paths.config(host)}", "--stanza=keel"


def run(
    host: Host,
    *arguments: str | Path,
    config: Path | None = None,
    seconds: float | None = 90,
    watch: Callable[[], None] | None = None,
    statuses: tuple[int, ...] = (0,),
) -> str:
    """Return pgBackRest's output. Raises Failure."""
    argv = (*command(host, config), *arguments)
    return commands.run(host, *argv, seconds=seconds, watch=watch, statuses=statuses)


def warnings(output: str) -> list[str]:
    return re.findall(r"\bWARN: (.*)", output)


def info(host: Host, *options: str, config: Path | None = None) -> Any:
    """Return pgBackRest's description of the repository. Raises Failure."""
    output = run(host, "info", "--output=json", *options, config=config)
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


def days_to_keep(host: Host) -> int | None:
    """Return how far a restore must go back, or None if the options keep a number of backups."""
    configured = options_of(paths.config(host).read_text())
    is_by_time = configured["repo1-retention-full-type"] == "time"
    return int(configured["repo1-retention-full"]) if is_by_time else None


def catalog(host: Host, config: Path | None = None) -> Catalog:
    """Read the list of backups. Raises Failure."""
    stanza = info(host, config=config)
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
            bases=tuple(one["reference"] or ()),
            dropped=tuple(one.get("annotation", {}).get(DROPPED, "").split()),
        )
        for one in stanza["backup"]
    ]
    database = stanza["db"][-1] if stanza["db"] else {}
    segments = stanza["archive"][-1] if stanza["archive"] else {}
    return Catalog(
        database=database.get("system-id"),
        version=database.get("version"),
        backups=backups,
        first_segment=segments.get("min") or "",
        last_segment=segments.get("max") or "",
    )


def names_in(host: Host, directory: Path, *, seconds: float = 90) -> set[str]:
    """A directory that does not exist has no names. Raises Failure."""
    return set(run(host, "repo-ls", directory, seconds=seconds).split())


def has_manifest(host: Host, label: str) -> bool:
    """pgBackRest drops a backup without this file from its list."""
    return "backup.manifest" in names_in(host, BACKUPS / label)


def archived(host: Host, directory: str = "") -> set[str]:
    """Return the names in a directory of the archive, without the checksums."""
    names = names_in(host, archive_path(host) / directory, seconds=HOUR)
    # A full repository, or the death of a primary, leaves unfinished uploads.
    return {name.partition("-")[0] for name in names if not name.endswith(".tmp")}


def archive_path(host: Host) -> Path:
    """Return where the log is, within the repository."""
    return Path(f"archive/keel/{host.layout.version}-1")
