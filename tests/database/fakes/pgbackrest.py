"""pgBackRest and its repository. The answers follow recorded output of version 2.55.1.

The stories in netns/database/backups.sh run the same commands with the real program.
"""

from __future__ import annotations

import copy
import hashlib
import json
import os
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path

from keel_postgresql.host import MB, Done

from .host import Call, Clock
from .wal_server import RECORD_BYTES, Data, WalServer, shown_position

ARCHIVE = "archive/keel/17-1"
DATABASE_BYTES = 23438068
ZST_ERROR = "zst error: [-20] Data corruption detected"


class Error(Exception):
    def __init__(self, status: int, text: str) -> None:
        super().__init__(text)
        self.status = status


@dataclass(kw_only=True)
class Stored:
    """A backup."""

    label: str
    start: int
    stop: int
    data: Data
    """The database at the backup's start."""
    last_position: int
    annotation: dict[str, str]

    @property
    def base(self) -> str:
        """The label of the full backup whose files this backup needs."""
        return self.label[:16]


@dataclass
class Repository:
    """The storage that all hosts share."""

    database: int | None = None
    listed: dict[str, Stored] = field(default_factory=dict)
    """What backup.info has."""
    directories: dict[str, set[str]] = field(default_factory=dict)
    """The names in each backup's directory."""
    archive: dict[str, bytes] = field(default_factory=dict)
    damaged: set[str] = field(default_factory=set)
    """Labels and segments."""
    duplicates: set[str] = field(default_factory=set)
    is_reachable: bool = True
    backup_seconds: float = 3

    def has_manifest(self, label: str) -> bool:
        return "backup.manifest" in self.directories.get(label, ())

    def segments(self) -> list[str]:
        return sorted(name for name in self.archive if "." not in name)

    def file_of(self, name: str) -> str:
        """Return the path of an archived file, below ARCHIVE."""
        if name.endswith(".history"):
            return name
        return f"{name[:16]}/{name}-{hashlib.sha1(self.archive[name]).hexdigest()}.zst"

    def paths(self) -> Iterator[str]:
        yield from (f"{ARCHIVE}/{self.file_of(name)}" for name in self.archive)
        yield from (f"backup/keel/{name}" for name in ("backup.history", "backup.info", "latest"))
        for label, names in self.directories.items():
            yield from (f"backup/keel/{label}/{name}" for name in ("", *names))

    def push(self, file: Path) -> bool:
        """Store a file of the log, and return whether it was new. Raises Error."""
        if not self.is_reachable or self.database is None:
            raise Error(103, "unable to find a valid repository:\nrepo1: [FileOpenError] denied")
        is_new = file.name not in self.archive
        if self.archive.setdefault(file.name, file.read_bytes()) != file.read_bytes():
            text = "already exists in the repo1 archive with a different checksum"
            raise Error(45, f"WAL file '{file.name}' {text}")
        return is_new


@dataclass
class PgBackRest:
    """The program on one host."""

    repository: Repository
    clock: Clock
    server: Callable[[], WalServer]
    lines: list[str] = field(default_factory=list)

    def __call__(self, call: Call) -> Done:
        command, *operands = (one for one in call.argv[1:] if not one.startswith("--"))
        self.lines = []
        try:
            if not self.repository.is_reachable and command != "info":
                raise Error(49, "unable to connect to 'store:22': [111] Connection refused")
            status = getattr(self, f"_{command.replace('-', '_')}")(call, *operands) or 0
        except Error as error:
            status = error.status
            self._log("ERROR", f"[{status:03}]: {error}")
        return Done(status=status, output="".join(f"{line}\n" for line in self.lines))

    def _log(self, level: str, text: str) -> None:
        self.lines.append(f"{self._now():%Y-%m-%d %H:%M:%S}.000 P00 {level:>6}: {text}")

    def _now(self) -> datetime:
        return datetime.fromtimestamp(self.clock.now, UTC)

    # --- Reading

    def _info(self, call: Call) -> None:
        repository, wanted = self.repository, call.option("set")
        backups = [one for one in repository.listed.values() if wanted in ("", one.label)]
        status = {"code": 0, "message": "ok"} if backups else {"code": 2, "message": "no valid"}
        stanza: dict[str, object] = {"archive": [], "backup": [], "db": [], "name": "keel"}
        if not repository.is_reachable:
            status = {"code": 99, "message": "[HostConnectError] unable to connect to 'store:22'"}
        elif repository.database is None:
            status = {"code": 1, "message": "missing stanza path"}
        else:
            segments = repository.segments()
            ends = {"max": max(segments, default=None), "min": min(segments, default=None)}
            stanza["archive"] = [{"id": "17-1", **ends}]
            stanza["backup"] = [_described(one, has_details=bool(wanted)) for one in backups]
            stanza["db"] = [{"id": 1, "system-id": repository.database, "version": "17"}]
        self.lines.append(json.dumps([stanza | {"repo": [{"key": 1, "status": status}]}]))

    def _repo_ls(self, _call: Call, directory: str) -> None:
        """A directory that does not exist has an empty listing."""
        prefix = f"{directory}/"
        below = (one.removeprefix(prefix) for one in self.repository.paths() if prefix in one)
        self.lines += sorted({one.partition("/")[0] for one in below if one})

    def _repo_get(self, _call: Call, path: str) -> None:
        if path.endswith(".history"):
            self.lines.append(self.repository.archive[Path(path).name].decode())

    def _archive_get(self, _call: Call, name: str, destination: str) -> int:
        if name not in self.repository.archive:
            return 1
        if name in self.repository.damaged:
            raise Error(29, ZST_ERROR)
        Path(destination).write_bytes(self.repository.archive[name])
        if not name.endswith(".history"):
            os.truncate(destination, MB)
        return 0

    def _verify(self, _call: Call) -> None:
        """It reads only the directories that exist, and its status is 0 whatever it finds."""
        repository = self.repository
        segments = repository.segments()
        if segments and segments[0] in repository.damaged:  # It needs this segment's header.
            raise Error(29, ZST_ERROR)
        for name in segments:
            if name in repository.duplicates:
                self._log("INFO", f"duplicate WAL '{name}' for '17-1' exists, skipping")
            elif name in repository.damaged:
                cause = f"[29] raised from local-2 protocol: {ZST_ERROR}"
                self._log("INFO", f"invalid result 17-1/{repository.file_of(name)}: {cause}")
        results = {label: self._verify_backup(label) for label in sorted(repository.directories)}
        has_error = repository.damaged or repository.duplicates or "invalid" in results.values()
        self.lines += ["stanza: keel", f"status: {'error' if has_error else 'ok'}"]
        self.lines.append(f"  archiveId: 17-1, total WAL checked: {len(segments)}")
        for label, status in results.items():
            self.lines.append(f"  backup: {label}, status: {status}, total files checked: 967")
        if not results:
            self.lines.append("  backup: none found")

    def _verify_backup(self, label: str) -> str:
        if not self.repository.has_manifest(label):
            is_newest = label == max(self.repository.directories)
            return "in-progress" if is_newest else "manifest missing"
        if label in self.repository.damaged:
            self._log("INFO", f"invalid checksum '{label}/bundle/1'")
            return "invalid"
        if not self.repository.directories.get(label[:16]):
            self._log("INFO", f"file missing '{label[:16]}/bundle/1'")
            return "invalid"
        return "valid"

    def _restore(self, call: Call) -> None:
        stored = self.repository.listed[call.option("set")]
        for label in (stored.label, stored.base):
            if not self.repository.has_manifest(label):
                raise Error(55, f"unable to open missing file '{label}/backup.manifest' for read")
            if label in self.repository.damaged:
                raise Error(29, f"raised from local-1 protocol: {ZST_ERROR}")
        data = copy.deepcopy(stored.data)
        data.settings = {
            "archive_mode": call.option("archive-mode", "on"),
            "restore_command": call.option("recovery-option").partition("=")[2],
            "recovery_target_timeline": call.option("target-timeline", "latest"),
        }
        if call.option("type") == "time":
            data.settings["recovery_target_time"] = call.option("target")
            data.settings["recovery_target_action"] = call.option("target-action")
        directory = Path(call.option("pg1-path"))
        data.save(directory)
        (directory / "backup_label").write_text(str(stored.last_position))

    # --- Writing

    def _stanza_create(self, _call: Call) -> None:
        self.repository.database = self.server().data.identifier

    def _archive_push(self, _call: Call, path: str) -> None:
        if not self.repository.push(Path(path)):
            text = "already exists in the repo1 archive with the same checksum"
            self._log("WARN", f"WAL file '{Path(path).name}' {text}")

    def _check(self, _call: Call) -> None:
        server = self.server()
        segment = server.data.segment
        server.switch()
        if segment not in self.repository.archive:
            raise Error(82, f"WAL segment {segment} was not archived before the 30000ms timeout")

    def _backup(self, call: Call) -> None:
        server, repository = self.server(), self.repository
        if server.is_in_recovery:
            raise Error(56, "unable to find primary cluster - cannot proceed")
        listed = self._reconstructed()
        label = self._new_label(call.option("type"), listed)
        server.switch()
        start, data = int(self.clock.now), copy.deepcopy(server.data)
        call.work(repository.backup_seconds)
        server.data.position += RECORD_BYTES
        last_position = server.data.position
        self._check(call)
        annotations = [one.split("=", 2)[1:] for one in call.argv if "--annotation=" in one]
        listed[label] = Stored(
            label=label,
            start=start,
            stop=int(self.clock.now),
            data=data,
            last_position=last_position,
            annotation=dict(annotations),
        )
        repository.listed = listed
        repository.directories[label] = {"backup.manifest", "backup.manifest.copy", "bundle"}
        if "--no-expire-auto" not in call.argv:
            self._expire(call)

    def _new_label(self, kind: str, listed: dict[str, Stored]) -> str:
        stamp = f"{self._now():%Y%m%d-%H%M%S}"
        base = max((one.base for one in listed.values()), default="")
        label = f"{base}_{stamp}D" if kind == "diff" and base else f"{stamp}F"
        # The directory backup.history still has the label of a backup that is lost.
        latest = max([*self.repository.listed, *self.repository.directories], default="")
        if label <= latest:
            text = f"new backup label '{label}' is not later than latest backup label '{latest}'"
            raise Error(106, text)
        return label

    def _reconstructed(self) -> dict[str, Stored]:
        """Return the list without the backups whose files are gone."""
        kept = {}
        for label, stored in self.repository.listed.items():
            if self.repository.has_manifest(label) and self.repository.has_manifest(stored.base):
                kept[label] = stored
            else:
                self._log("WARN", f"backup '{label}' missing manifest removed from backup.info")
        return kept

    def _expire(self, call: Call) -> None:
        config = dict(re.findall("(.+?)=(.*)", Path(call.option("config")).read_text()))

        def setting(name: str) -> str:
            return call.option(name, config[name])

        repository, listed = self.repository, self._reconstructed()
        full = [one for one in listed.values() if one.label == one.base]
        count = int(setting("repo1-retention-full"))
        if setting("repo1-retention-full-type") == "time":
            count = 1 + sum(self.clock.now - one.stop < count * 86400 for one in full)
        if len(full) >= count:
            oldest = full[-count]
            listed = {label: one for label, one in listed.items() if label >= oldest.label}
            for name in repository.segments():
                if name < oldest.data.segment:
                    del repository.archive[name]
        repository.listed = listed
        for label in repository.directories.keys() - listed.keys():
            del repository.directories[label]
        repository.damaged &= {*listed, *repository.archive}


def _described(stored: Stored, *, has_details: bool) -> dict[str, object]:
    described: dict[str, object] = {
        "archive": {"start": stored.data.segment},
        "error": bool(stored.data.damaged_files),
        "info": {"size": DATABASE_BYTES},
        "label": stored.label,
        "lsn": {"stop": shown_position(stored.last_position)},
        "reference": None if stored.label == stored.base else [stored.base],
        "timestamp": {"start": stored.start, "stop": stored.stop},
    }
    if stored.annotation:
        described["annotation"] = stored.annotation
    if has_details and stored.data.damaged_files:
        described["error-list"] = stored.data.damaged_files
    return described
