"""A host on which keel-postgresql-backup runs, with PostgreSQL, pgBackRest and systemd."""

from __future__ import annotations

import copy
import json
import os
import shutil
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from keel_postgresql.backup import entry, paths, state
from keel_postgresql.host import Done, Failure, Reply

from .host import Call, Clock, FakeHost, Query, no_server
from .pgbackrest import Error, PgBackRest, Repository
from .wal_recovery import Fatal, Recovery
from .wal_server import Data, WalServer

VARIABLES = {
    "repository": "/mnt/backup",
    "passphrase": "secret",
    "keep_days": 14,
    "queue_mb": 4096,
    "archive_seconds": 30,
    "test_days": 7,
    "verify_days": 7,
    "options": {},
    "is_new_database": False,
}


@dataclass(frozen=True)
class Outcome:
    status: int
    text: str


class BackupHost:
    def __init__(self, root: Path, name: str, clock: Clock, repository: Repository) -> None:
        self.host = FakeHost(root / name, name=name, clock=clock)
        self.layout = self.host.layout
        self.clock = clock
        self.repository = repository
        self.has_lock = False
        self.archiver_works = True
        self.queue_limit = 4096
        """The number of waiting segments above which the oldest is dropped."""
        self.has_hanging_mount = False
        self.servers: dict[Path, WalServer] = {}
        """The running servers, by the directory of their socket."""
        self.units: dict[str, Path] = {}
        """The transient units, and the directory that each empties when it stops."""
        (self.layout.root / "etc/keel").mkdir()
        self.host.server = self._connect
        self.host.api = lambda *_: Reply(status=200 if self.has_lock else 503)
        self.host.programs = {
            "pgbackrest": PgBackRest(repository, clock, lambda: self.server),
            "postgres": self._postgres,
            "pg_ctl": self._pg_ctl,
            "pg_amcheck": self._pg_amcheck,
            "systemd-run": self._systemd_run,
            "systemctl": lambda call: self._stop_unit(call.argv[-1]),
            "install": _install,
            "rm": _rm,
            "du": lambda call: Done(output=f"{len(list(Path(call.argv[-1]).rglob('*')))}\t."),
            "tail": lambda call: Done(output=Path(call.argv[-1]).read_text()),
            "stat": lambda call: Done(output=str(Path(call.argv[-1]).stat().st_ino)),
            "findmnt": lambda call: Done(output=f"{call.argv[-1]}\n"),
            "test": lambda _: Done(),
            "sync": self._sync,
        }

    # --- What a test does

    def run(self, *arguments: str, stdin: object = None) -> Outcome:
        """Run keel-postgresql-backup as root."""
        self.host.input = json.dumps(stdin)
        return self._main(arguments, "root")

    def do(self, *arguments: str, stdin: object = None) -> str:
        """Run a command that must succeed, and return its output."""
        outcome = self.run(*arguments, stdin=stdin)
        assert outcome.status == 0, outcome.text
        return outcome.text

    def configure(self, **changes: object) -> None:
        self.do("configure", stdin=VARIABLES | changes)
        os.utime(paths.config(self.host), (self.clock.now, self.clock.now))

    @property
    def server(self) -> WalServer:
        """The cluster's server."""
        return self.servers[self.layout.sockets]

    @property
    def copy(self) -> WalServer:
        return self.servers[paths.copy(self.host, "copy")]

    def start(self, data: Data) -> None:
        """Start the cluster's server as the primary."""
        layout = self.layout
        server = WalServer(data, layout.data, layout.sockets, self.clock, self._archive_command)
        self.servers[layout.sockets] = server
        self.has_lock = True

    def write(self, row: str) -> None:
        """Commit a row, and let archive_timeout end the segment."""
        self.server.commit(row)
        self.server.switch()

    def follow(self, primary: BackupHost) -> None:
        """Become a standby that has received all log of the primary up to now."""
        shutil.rmtree(self.layout.data)
        self.start(copy.deepcopy(primary.server.data))
        self.has_lock = False
        self.server.is_in_recovery = True
        (self.layout.data / "standby.signal").touch()
        for file in primary.layout.wal.glob("0*"):
            shutil.copy(file, self.layout.wal)

    def promote(self) -> None:
        self.has_lock = True
        self.server.promote(self.server.data.timeline + 1)

    # --- The programs

    def _main(self, arguments: tuple[str, ...], user: str) -> Outcome:
        host = self.host
        outer = host.user, host.said
        host.user, host.said = user, []
        try:
            status = entry.main(host, arguments)
        except (Failure, OSError) as failure:
            host.say(str(failure))
            status = 1
        text = "\n".join(host.said)
        host.user, host.said = outer
        return Outcome(status, text)

    def _connect(self, address: Mapping[str, str]) -> Query:
        assert self.host.user == "postgres", "Peer authentication fails for root."
        server = self.servers.get(Path(address["host"]))
        return server.connect(address) if server else no_server(address)

    def _archive_command(self, file: Path) -> bool:
        if len(list(file.parent.glob("archive_status/*.ready"))) > self.queue_limit:
            state.note_gap(self.host)
            return True
        if not self.archiver_works:
            return False
        try:
            self.repository.push(file)
        except Error as error:
            paths.failed(self.host).write_text(f"ERROR: [{error.status:03}]: {error}")
            return False
        paths.failed(self.host).unlink(missing_ok=True)
        return True

    def _systemd_run(self, call: Call) -> Done:
        assert call.as_root
        unit = call.option("unit")
        if unit in self.units:
            return Done(status=1, errors=f"Unit {unit}.service was already loaded")
        self.units[unit] = Path(call.option("property=ExecStopPost").split()[1])
        program = call.argv.index(str(paths.program(self.host)))
        outcome = self._main(tuple(call.argv[program + 1 :]), call.option("property=User"))
        output = call.option("property=StandardOutput").removeprefix("append:")
        Path(output).write_text(outcome.text)
        if outcome.status != 0:
            self._stop_unit(unit)
        return Done(status=outcome.status)

    def _stop_unit(self, unit: str) -> Done:
        if unit not in self.units:
            return Done(status=5, errors=f"Unit {unit}.service not loaded.")
        directory = self.units.pop(unit)
        self.servers.pop(directory, None)
        shutil.rmtree(directory)
        directory.mkdir()
        return Done()

    def _postgres(self, call: Call) -> Done:
        directory = Path(call.option("data_directory"))
        sockets = Path(call.option("unix_socket_directories"))
        data = Data.load(directory)
        recovery = Recovery(data, self.repository, int((directory / "backup_label").read_text()))
        try:
            timeline, reason = recovery.run()
        except Fatal as fatal:
            return Done(status=1, errors="\n".join([*recovery.log, f"FATAL:  {fatal}"]))
        server = WalServer(data, directory, sockets, self.clock, self._archive_command)
        server.archive_mode = call.option("archive_mode", data.settings["archive_mode"])
        server.promote(timeline, reason)
        self.servers[sockets] = server
        (directory / "postmaster.opts").write_text(" ".join(call.argv))
        (directory / "postmaster.pid").write_text(f"584\n{directory}\nready   \n")
        return Done(errors="\n".join(recovery.log))

    def _pg_ctl(self, call: Call) -> Done:
        assert call.argv[1] == "stop"
        self.servers.pop(Path(call.argv[-1]).parent).stop()
        return Done()

    def _sync(self, call: Call) -> Done:
        """Without the option, it also waits for a mounted repository."""
        assert not self.has_hanging_mount or "--file-system" in call.argv, "sync hangs."
        return Done()

    def _pg_amcheck(self, call: Call) -> Done:
        data = self.servers[Path(call.option("host"))].data
        if data.has_default_role and "-c role=none" not in call.option("maintenance-db"):
            return Done(status=1, errors='ERROR:  permission denied to create extension "amcheck"')
        if data.damaged_files:
            damage = 'heap table "postgres.public.orders":\n    ERROR:  invalid page in block 0'
            return Done(status=2, output=damage)
        return Done()


def _install(call: Call) -> Done:
    Path(call.argv[-1]).mkdir(exist_ok=True)
    return Done()


def _rm(call: Call) -> Done:
    shutil.rmtree(call.argv[-1], ignore_errors=True)
    return Done()
