"""Manages this machine's etcd: its unit, its installed files and its data directory.

keel.mesh.etcdconf renders the content of the files.

Invariants:
* (U1) `start` never waits for etcd, because etcd becomes ready only with a quorum.
* (U2) The data of keel's etcd is moved aside, never deleted. The data is moved before its marker,
  so a crash never leaves the data in place without the marker.
* (U3) The member that Debian's package started is removed only if keel-overlay-etcd has marked it.
* Data on a disk that is not mounted, or that fails, is never reported as absent.
"""

import io
import re
import socket
from collections.abc import Iterable, Mapping
from ipaddress import IPv6Address
from pathlib import Path

from keel.mesh.etcd_ids import CLIENT_PORT, PEER_PORT
from keel.places.paths import Paths
from keel.places.unit_names import ETCD_UNIT
from keel.ports import Files, Processes, Units
from keel.ports.local_etcd import DataIdentity, DataProgress, DataState, StrayMember
from keel.results.errors import Refused
from keel.spec import unit_environment
from keel.spec.etcd_overrides import ENV_FILE, find_change
from keel.values.types import Secret

OWNER = "etcd"
MASK_SECONDS = 90.0  # systemd does not respond during a reload, which is long on a slow machine
LISTEN_SETTINGS = ("ETCD_LISTEN_PEER_URLS=", "ETCD_LISTEN_CLIENT_URLS=")
MAX_LAID_BYTES = 1 << 20
LOG_HEAD_BYTES = 16 << 10  # more than the whole log that `etcdutl snapshot restore` writes


class EtcdUnit:
    def __init__(self, paths: Paths, *, files: Files, units: Units, proc: Processes) -> None:
        self._paths = paths
        self._files = files
        self._units = units
        self._proc = proc

    def installed(self) -> bool:
        """Whether keel-overlay-etcd is installed. If pip installed keel, etcd alone is enough."""
        if self._files.exists(self._paths.capability_marker):
            return True
        packaged = self._files.exists(self._paths.packaged)
        return not packaged and self._files.exists(self._paths.etcd_program)

    def lay(self, files: Mapping[str, Secret]) -> tuple[str, ...]:
        """Install exactly these files in /etc/etcd/keel, and return the names that changed. Each
        file is replaced atomically."""
        directory = self._paths.etcd_config
        self._files.make_dir(directory, mode=0o700, owner=OWNER)
        changed = [name for name in self._files.names(directory) if name not in files]
        for name in changed:
            self._files.remove(directory / name)
        for name, data in files.items():
            if self.laid(name) != data:
                self._files.write(directory / name, data.reveal(), mode=0o600, owner=OWNER)
                changed.append(name)
        self._correct_owners()
        return tuple(sorted(changed))

    def _correct_owners(self) -> None:
        """After a migration to another system, the user etcd may have another ID."""
        parent = self._paths.etcd_data.parent
        if self._files.names(parent):
            _, owner = self._files.access(parent) or (0, OWNER)
            if owner != OWNER:
                self._files.make_dir(parent, mode=0o700, owner=OWNER)
        for directory in (self._paths.etcd_config, self._paths.etcd_data):
            self._files.set_tree_owner(directory, OWNER)

    def laid(self, name: str) -> Secret | None:
        """Return the content of an installed file, or None if the file does not exist."""
        data = self._files.read(self._paths.etcd_config / name, max_bytes=MAX_LAID_BYTES)
        return None if data is None else Secret(data)

    def write_drop_in(self, text: bytes) -> bool:
        """Write 50-keel.conf and reload systemd. Returns False if the file was up to date."""
        path = self._paths.etcd_drop_in
        if self._files.read(path) == text:
            return False
        self._files.make_dir(path.parent, mode=0o755)
        self._files.write(path, text, mode=0o644)
        self._units.reload_configuration()
        return True

    def start(self) -> None:
        """Unmask, enable and start the unit (U1)."""
        state = self._units.state(ETCD_UNIT)
        if state.enabled in ("masked", "masked-runtime"):
            runtime = ["--runtime"] if state.enabled == "masked-runtime" else []
            argv = ["systemctl", "unmask", "--quiet", "--no-reload", *runtime, "--", ETCD_UNIT]
            self._proc.run(argv, timeout_seconds=MASK_SECONDS)
        if state.enabled != "enabled":
            self._units.enable(ETCD_UNIT)
        # The unit is stale if keel was killed between writing the drop-in and reloading systemd.
        if state.enabled != "enabled" or state.stale:
            self._units.reload_configuration()
            changed = self._find_change()
            if changed is not None:  # systemd shows an override only after the reload
                raise Refused(
                    "etcd-unit-changed",
                    f"etcd.service would start etcd with {changed}",
                    "find that setting with `systemctl cat etcd` and remove it, then run"
                    " `systemctl daemon-reload`",
                )
        self._units.start(ETCD_UNIT, block=False)

    def _find_change(self) -> str | None:
        runs = self._units.state(ETCD_UNIT).runs
        environment = unit_environment.of_unit(self._files, self._paths.root, runs)
        env = self.laid(ENV_FILE)
        return find_change(runs, environment.variables, env.reveal() if env else b"")

    def stop(self) -> None:
        """Stop and mask the unit, so that neither a boot nor an upgrade starts etcd again."""
        self._units.stop(ETCD_UNIT)
        self._units.disable(ETCD_UNIT)
        self._proc.run(
            ["systemctl", "mask", "--quiet", "--", ETCD_UNIT], timeout_seconds=MASK_SECONDS
        )

    def end_connections(self, others: Iterable[IPv6Address] = ()) -> None:
        """Close the connections to this node's etcd, and from this node to the etcd of `others`.

        Each client then has to connect again. An etcd that keel does not manage may use the same
        ports on other addresses, and keeps its connections.
        """
        env = self.laid(ENV_FILE)
        lines = env.reveal().decode("utf-8", "replace").splitlines() if env else []
        own = " ".join(line for line in lines if line.startswith(LISTEN_SETTINGS))
        listeners = re.findall(r"(?:\[[0-9a-f:]+\]|127\.0\.0\.1):\d+", own)
        listeners += [f"[{at}]:{port}" for at in others for port in (CLIENT_PORT, PEER_PORT)]
        wanted = " or ".join(f"src {listener} or dst {listener}" for listener in listeners)
        if wanted:  # without a filter, `ss` would close every connection of the host
            # `ss` fails on half-closed connections, but still closes the other connections.
            self._proc.run(["ss", "-K", "-H", "-n", "-t", f"( {wanted} )"], check=False)

    def data_state(self) -> DataState:
        self._files.require_mounted(self._paths.etcd_data.parent)
        if not self._files.exists(self._paths.etcd_data):
            return DataState.ABSENT
        # etcd uses the same test to recognize an existing member.
        if self._log_files():
            return DataState.PRESENT
        return DataState.NO_LOG if self._files.names(self._paths.etcd_data) else DataState.EMPTY

    def data_identity(self) -> DataIdentity | None:
        """Read the IDs from the log. Returns None if there is no log, or if the beginning of the
        log is damaged. etcd does not start with such a damaged log."""
        names = self._log_files()
        if not names:
            return None
        from keel.mesh.etcd.backup import raft_log  # a sync must stay cheap

        path = self._paths.etcd_log / names[-1]  # each file begins with the IDs
        with self._files.reading(path) as file:
            head = file.read(LOG_HEAD_BYTES)
        try:
            log = raft_log.read((), io.BytesIO(head))
        except ValueError:
            return None
        if not log.cluster:
            return None
        is_whole_log = len(names) == 1 and not any(head[log.end :])
        is_unused = is_whole_log and log.last.term <= 1  # the first leader has term 2
        return DataIdentity(cluster_id=log.cluster, member_id=log.member, is_unused=is_unused)

    def data_progress(self) -> DataProgress | None:
        """Read the end of the log, and the database's own records. Returns None if there is no
        readable log. etcd does not start with such a log."""
        identity = self.data_identity()
        if identity is None:
            return None
        from keel.system import etcd_progress  # a sync must stay cheap

        logs = [self._paths.etcd_log / name for name in self._log_files()]
        return etcd_progress.read(self._files, identity, logs, self._paths.etcd_database)

    def _log_files(self) -> list[str]:
        return [name for name in self._files.names(self._paths.etcd_log) if name.endswith(".wal")]

    def set_data_aside(self, label: str) -> Path | None:
        """Rename the data and its marker to NAME.label (U2). Returns the first new path, or None if
        neither exists."""
        moved = None
        for path in (self._paths.etcd_data, self._paths.etcd_marker):
            if self._files.exists(path):
                aside = path.with_name(f"{path.name}.{label}")
                self._files.rename(path, aside)
                moved = moved or aside
        return moved

    def address_usable(self, address: IPv6Address) -> bool:
        """Try to bind a socket, which fails if the address is missing or still tentative."""
        with socket.socket(socket.AF_INET6, socket.SOCK_STREAM) as probe:
            try:
                probe.bind((address.compressed, 0))
            except OSError:
                return False
        return True

    def stray(self) -> StrayMember:
        if not self._files.exists(self._paths.stray_data):
            return StrayMember.NONE
        marked = self._files.exists(self._paths.stray_marker)
        return StrayMember.MARKED if marked else StrayMember.FOREIGN

    def remove_stray(self) -> None:
        """Remove the member that Debian's package started, if it is marked (U3)."""
        if self.stray() is StrayMember.FOREIGN:
            raise Refused(
                "etcd-stray-foreign",
                f"{self._paths.stray_data} contains etcd data that keel did not create",
                "if that data is not needed, move the directory aside and run"
                " `keel mesh etcd tend`",
            )
        self._units.stop(ETCD_UNIT)
        self._files.remove(self._paths.stray_data)
        self._files.remove(self._paths.stray_marker)
