"""Runs a private etcd on a copy of a member's data (keel.ports.snapshots.OpenMember).

That etcd runs in a transient unit that can reach only localhost. It uses the member's certificate,
trusted roots and revocation list.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from msgspec import Struct

from keel.mesh.etcd_errors import Cause, cause_of
from keel.places.paths import Paths
from keel.ports import Clock, Processes, attempts
from keel.ports.etcd import EtcdApi
from keel.results.errors import DeadlinePassed, EtcdError
from keel.values.types import LOCALHOST

PORT = 2399
UNIT = "keel-snapshot-etcd.service"


class SnapshotEtcd(Struct, frozen=True):
    paths: Paths
    proc: Processes
    clock: Clock
    client_at: Callable[[int], tuple[EtcdApi, Path]]
    """Returns a client for a port on localhost, and the member's credential for the server."""

    @contextmanager
    def open_member(self, data: Path) -> Iterator[EtcdApi]:
        self._stop()  # an interrupted command may have left the unit running
        try:
            yield self._start(data, "--force-new-cluster")
        finally:
            self._stop()

    def _start(self, data: Path, *options: str) -> EtcdApi:
        client, credential = self.client_at(PORT)
        url = f"https://[{LOCALHOST}]:{PORT}"
        trust, crl = self.paths.etcd_trust, self.paths.etcd_crl
        tls = (f"cert-file={credential}", f"key-file={credential}", f"trusted-ca-file={trust}")
        self.proc.run(
            (
                *("systemd-run", "--quiet", "--collect", f"--unit={UNIT}"),
                "--description=keel: temporary etcd for a reset",
                "--property=CapabilityBoundingSet=",
                "--property=ProtectSystem=strict",
                f"--property=ReadWritePaths={data}",
                *("--property=IPAddressDeny=any", "--property=IPAddressAllow=localhost"),
                *("--", "etcd", f"--data-dir={data}", "--tls-min-version=TLS1.3", *options),
                *(f"--listen-client-urls={url}", f"--advertise-client-urls={url}"),
                f"--listen-peer-urls=https://[{LOCALHOST}]:0",
                *("--client-cert-auth", "--peer-client-cert-auth"),
                *(f"--client-crl-file={crl}", f"--peer-crl-file={crl}"),
                *(f"--{option}" for option in tls),
                *(f"--peer-{option}" for option in tls),
            )
        )
        for _ in attempts(self.clock, 120.0, pause=0.2):
            try:
                client.count_keys()
                return client
            except EtcdError as error:
                if cause_of(error) is Cause.AUTH_REQUIRED:
                    return client  # etcd is up, although its user authentication rejects keel
        raise DeadlinePassed("starting a temporary etcd on a copy of the data", UNIT)

    def _stop(self) -> None:
        # systemctl fails with status 5 if the transient unit is gone
        self.proc.run(["systemctl", "stop", "--", UNIT], timeout_seconds=60.0, check=False)
