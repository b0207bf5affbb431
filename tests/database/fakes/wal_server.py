"""A PostgreSQL with one table, and with a log that has positions, segments and timelines."""

from __future__ import annotations

import os
import pickle
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from keel_postgresql.host import MB, Row

from .host import Clock, Query

FAILOVER = "no recovery target specified"
PAGE_HEADER = 0x28
RECORD_BYTES = 0x100


@dataclass(frozen=True)
class Commit:
    row: str
    """Empty if the commit has changed no table."""
    time: float
    position: int


@dataclass(frozen=True)
class Fork:
    timeline: int
    position: int
    reason: str


@dataclass(kw_only=True)
class Data:
    """The content of a data directory."""

    identifier: int = 7724980104495452193
    commits: list[Commit] = field(default_factory=list)
    timeline: int = 1
    history: list[Fork] = field(default_factory=list)
    position: int = 10 * MB + PAGE_HEADER
    damaged_files: list[str] = field(default_factory=list)
    settings: dict[str, str] = field(default_factory=dict)
    """What postgresql.auto.conf has."""
    has_default_role: bool = False
    """Whether a database has `ALTER DATABASE ... SET role`."""
    hashes: dict[str, str] = field(default_factory=lambda: {"postgres": "", "replicator": ""})

    @property
    def rows(self) -> list[str]:
        return [commit.row for commit in self.commits if commit.row]

    @property
    def segment(self) -> str:
        return segment_name(self.timeline, self.position // MB)

    def save(self, directory: Path) -> None:
        for name in ("base", "global", "pg_tblspc", "pg_wal/archive_status"):
            (directory / name).mkdir(parents=True, exist_ok=True)
        (directory / "global/pg_control").write_bytes(self.identifier.to_bytes(8, "little"))
        (directory / "base/content").write_bytes(pickle.dumps(self))

    @staticmethod
    def load(directory: Path) -> Data:
        data: Data = pickle.loads((directory / "base/content").read_bytes())
        return data


def segment_name(timeline: int, number: int) -> str:
    return f"{timeline:08X}{number // 4096:08X}{number % 4096:08X}"


def shown_position(position: int) -> str:
    return f"{position >> 32:X}/{position & 0xFFFFFFFF:X}"


def history_text(history: list[Fork]) -> str:
    lines = (f"{one.timeline}\t{shown_position(one.position)}\t{one.reason}\n" for one in history)
    return "\n".join(lines)


def read_history(content: bytes) -> list[Fork]:
    history = []
    for line in filter(None, content.decode().splitlines()):
        timeline, position, reason = line.split("\t")
        high, low = position.split("/")
        history.append(Fork(int(timeline), int(high, 16) << 32 | int(low, 16), reason))
    return history


def read_segment(content: bytes) -> list[Commit]:
    commits: list[Commit] = pickle.loads(content)
    return commits


class WalServer:
    """A running server. `push` stands for archive_command, and returns whether it has succeeded."""

    def __init__(
        self, data: Data, directory: Path, sockets: Path, clock: Clock, push: Callable[[Path], bool]
    ) -> None:
        self.data = data
        self.directory = directory
        self.wal = directory / "pg_wal"
        self.socket = sockets / ".s.PGSQL.5432"
        self.clock = clock
        self.push = push
        self.is_in_recovery = False
        self.has_standby = True
        self.archive_mode = "on"
        self.missing_extensions: list[str] = []
        data.save(directory)
        self.socket.touch()

    def commit(self, row: str = "") -> None:
        assert not self.is_in_recovery
        self.clock.now += 1
        self.data.commits.append(Commit(row, self.clock.now, self.data.position))
        self.data.position += RECORD_BYTES
        self.clock.now += 1

    def switch(self) -> None:
        """End the segment, and archive what waits."""
        number = self.data.position // MB
        commits = [one for one in self.data.commits if one.position // MB == number]
        self._write(self.data.segment, pickle.dumps(commits))
        self.data.position = (number + 1) * MB + PAGE_HEADER
        self.archive()

    def promote(self, timeline: int, reason: str = FAILOVER) -> None:
        self.data.history.append(Fork(self.data.timeline, self.data.position, reason))
        self.data.timeline = timeline
        self.is_in_recovery = False
        (self.directory / "standby.signal").unlink(missing_ok=True)
        self._write(f"{timeline:08X}.history", history_text(self.data.history).encode())
        self.archive()

    def archive(self) -> None:
        """History files are first. As in pgbackrest-push, they wait for a standby."""
        waiting = self.wal.glob("archive_status/*.ready")
        for mark in sorted(waiting, key=lambda one: (".history" not in one.name, one.name)):
            is_held_back = ".history" in mark.name and not self.has_standby
            if is_held_back or not self.push(self.wal / mark.stem):
                return
            mark.unlink()

    def stop(self) -> None:
        self.data.save(self.directory)
        self.socket.unlink()

    def _write(self, name: str, content: bytes) -> None:
        (self.wal / name).write_bytes(content)
        if self.archive_mode == "on":
            mark = self.wal / f"archive_status/{name}.ready"
            mark.touch()
            os.utime(mark, (self.clock.now, self.clock.now))

    def connect(self, _address: Mapping[str, str]) -> Query:
        return self._query

    def _query(self, statement: str, *values: object) -> list[Row]:
        if statement == "select pg_current_xact_id()":
            self.commit()
            return [("750",)]
        if statement.startswith("alter system reset "):
            self.data.settings.pop(statement.split()[-1], None)
        elif statement.startswith("alter user "):
            self.data.hashes[statement.split('"')[1]] = str(values[0])
        elif not statement.startswith("set "):
            return next(rows for words, rows in self._answers().items() if words in statement)
        return []

    def _answers(self) -> dict[str, list[Row]]:
        """Return the rows for each query, by some words of that query."""
        segment: list[Row] = [(self.data.segment,)]
        return {
            "where not pg_is_in_recovery()": [] if self.is_in_recovery else segment,
            "pg_walfile_name": segment,
            "show archive_mode": [(self.archive_mode,)],
            "show archive_command": [("/usr/local/lib/keel-postgresql-backup/pgbackrest-push %p",)],
            "from pg_stat_replication": [(1,)] if self.has_standby else [],
            "rolpassword from pg_authid": list(self.data.hashes.items()),
            "rolname from pg_authid": [(name,) for name in self.data.hashes],
            "(datdba) from pg_database": [("postgres", "postgres")],
            "datname from pg_database": [("postgres",)],
            "from pg_extension": [(name,) for name in self.missing_extensions],
        }
