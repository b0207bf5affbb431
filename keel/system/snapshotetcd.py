"""A private etcd over a snapshot or a member's data (keel.ports.etcd.OpenSnapshot, OpenMember).

It runs in a transient unit confined to loopback, with the member's certificate and trusted roots.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from msgspec import Struct

from keel.errors import DeadlinePassed, EtcdError, ProcFailed, Refused
from keel.paths import Paths
from keel.ports import Clock, Files, Processes, attempts
from keel.ports.etcd import EtcdApi
from keel.ports.etcderrors import Cause, cause_of
from keel.types import LOCALHOST

PORT = 2399
UNIT = "keel-snapshot-etcd.service"


class SnapshotEtcd(Struct, frozen=True):
    paths: Paths
    files: Files
    proc: Processes
    clock: Clock
    client_at: Callable[[int], tuple[EtcdApi, Path]]
    """A client for a loopback port, and the member's credential for the server."""

    @contextmanager
    def open_snapshot(self, file: Path) -> Iterator[EtcdApi]:
        data = self.paths.opened_snapshot
        self.files.make_dir(self.paths.snapshots)
        self._stop()  # an interrupted command may have left it running
        self.files.remove(data)
        try:
            self._restore(file)
            yield self._start(data)
        finally:
            self._stop()
            self.files.remove(data)

    @contextmanager
    def open_member(self, data: Path) -> Iterator[EtcdApi]:
        self._stop()
        try:
            yield self._start(data, "--force-new-cluster")
        finally:
            self._stop()

    def _restore(self, file: Path) -> None:
        data = f"--data-dir={self.paths.opened_snapshot}"
        try:
            argv = ["etcdutl", "snapshot", "restore", str(file), data]
            self.proc.run(argv, timeout_seconds=1800.0)
        except ProcFailed as error:
            raise Refused(
                "snapshot-unreadable",
                f"etcdutl cannot restore {file}: {error.summary()}",
                "`keel mesh etcd backup list` names others; an encrypted copy is opened first, with"
                " `keel mesh etcd backup open`",
            ) from error

    def _start(self, data: Path, *options: str) -> EtcdApi:
        client, credential = self.client_at(PORT)
        url = f"https://[{LOCALHOST}]:{PORT}"
        trust = self.paths.etcd_trust
        tls = (f"cert-file={credential}", f"key-file={credential}", f"trusted-ca-file={trust}")
        self.proc.run(
            (
                *("systemd-run", "--quiet", "--collect", f"--unit={UNIT}"),
                "--description=keel: etcd over a snapshot",
                "--property=CapabilityBoundingSet=",
                "--property=ProtectSystem=strict",
                f"--property=ReadWritePaths={data}",
                *("--property=IPAddressDeny=any", "--property=IPAddressAllow=localhost"),
                *("--", "etcd", f"--data-dir={data}", "--tls-min-version=TLS1.3", *options),
                *(f"--listen-client-urls={url}", f"--advertise-client-urls={url}"),
                f"--listen-peer-urls=https://[{LOCALHOST}]:0",
                *("--client-cert-auth", "--peer-client-cert-auth"),
                *(f"--{option}" for option in tls),
                *(f"--peer-{option}" for option in tls),
            )
        )
        for _ in attempts(self.clock, 120.0, pause=0.2):
            try:
                client.count_keys()
                return client
            except EtcdError as error:
                if cause_of(error) is Cause.BARRED:
                    return client  # it is up, though user authentication keeps keel out
        raise DeadlinePassed("an etcd over the snapshot", "its first answer")

    def _stop(self) -> None:
        # systemctl fails with status 5 if the transient unit is gone
        self.proc.run(["systemctl", "stop", "--", UNIT], timeout_seconds=60.0, check=False)
