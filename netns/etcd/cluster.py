"""Runs Debian 13's etcd with keel's certificates and settings, one network namespace per member.

The binary is $KEEL_ETCD, or the binary of the appliance image. The test process first enters a new
network namespace, so the tests are not visible on this machine's network. Requires root.
"""

from __future__ import annotations

import ctypes
import io
import os
import shutil
import signal
import subprocess
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from functools import partial
from ipaddress import IPv6Address
from pathlib import Path
from typing import TypeVar

from msgspec import structs

from keel.entrypoints.composition_root import compose
from keel.mesh.etcd_errors import GrpcCode
from keel.mesh.etcd_ids import cluster_token
from keel.mesh.etcdclient import ClientFiles, GatewayClient
from keel.mesh.etcdconf import DATA_DIR, LAID_DIR, EtcdSettings, render_env
from keel.mesh.etcdpki import Credential, client_leaf, encode_credential, member_leaf
from keel.mesh.etcdpki.bundle import encode_bundle
from keel.mesh.etcdpki.certs import Authority
from keel.mesh.etcdpki.crls import Revoked, new_crl
from keel.mesh.etcdstate import RecordState
from keel.places.paths import Paths
from keel.ports import Host
from keel.ports.etcd import EtcdMember
from keel.results.errors import EtcdError
from keel.system.clock import SystemClock
from keel.values.types import LOCALHOST, FormationId
from netns.images import image
from netns.machines.process import PATIENCE_SECONDS, SHORT_PATIENCE_SECONDS
from tests.etcdpki import make as pki

T = TypeVar("T")

ELECTIONS = range(5)
"""The attempts at a step that can fail because of a leader election."""

CLONE_NEWNET = 0x40000000
FORMATION = FormationId("0123456789abcdef")
TOKEN = cluster_token(pki.MESH, FORMATION)
PREFIX = "fd0a:1b2c:3d4e::"
HUB = IPv6Address(f"{PREFIX}ffff")
NOW = datetime.now(tz=UTC).replace(microsecond=0) - timedelta(minutes=1)
"""These tests use the real time, because etcd's clock cannot be shifted."""


def unanswered(error: EtcdError) -> bool:
    """Return whether nothing listens, the TLS handshake failed, or the request timed out."""
    answers = ("no leader", "unhealthy cluster", "rpc not supported for learner")
    if error.grpc_code == GrpcCode.UNAVAILABLE:
        return not any(text in error.message for text in answers)
    return error.grpc_code == GrpcCode.DEADLINE


def address(name: str) -> IPv6Address:
    return IPv6Address(f"{PREFIX}{ord(name):x}:1")


def binary() -> Path:
    """Return the path of etcd 3.5.16 of Debian 13."""
    given = os.environ.get("KEEL_ETCD")
    if given:
        return Path(given)
    return next(
        found for root in image.roots("appliance") if (found := root / "usr/bin/etcd").exists()
    )


def enter_own_network() -> None:
    """Enter a new network namespace permanently, and create a bridge for the members."""
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.unshare(CLONE_NEWNET) != 0:
        raise OSError(ctypes.get_errno(), "unshare: a network namespace needs root")
    for words in ("link set lo up", "link add hub type bridge", "link set hub up"):
        run("ip", *words.split())
    run("ip", "addr", "add", f"{HUB}/64", "dev", "hub", "nodad")


def run(*argv: str) -> str:
    done = subprocess.run(
        argv, check=True, capture_output=True, text=True, timeout=SHORT_PATIENCE_SECONDS
    )
    return done.stdout


@dataclass
class Member:
    """One etcd in a separate network namespace."""

    name: str
    scratch: Path
    root: Authority
    anchor: subprocess.Popen[bytes]
    process: subprocess.Popen[bytes] | None = None
    program: Path = field(default_factory=lambda: binary())
    settings: dict[str, str] = field(default_factory=dict)
    """Variables that replace those of keel."""

    @property
    def address(self) -> IPv6Address:
        return address(self.name)

    @property
    def log(self) -> Path:
        return self.scratch / "log"

    @property
    def files(self) -> ClientFiles:
        return ClientFiles(
            client=self.scratch / "client.pem",
            member=self.scratch / "member.pem",
            trust=self.scratch / "trust.pem",
        )

    def inside(self, *argv: str) -> list[str]:
        return ["nsenter", "-t", str(self.anchor.pid), "-n", "--", *argv]

    def start(self, members: str, state: RecordState = RecordState.NEW) -> None:
        """Start etcd with the environment that keel renders, apart from paths and `settings`."""
        env = render_env(
            EtcdSettings(
                address=self.address,
                members=tuple(address(each) for each in members),
                state=state,
                token=TOKEN,
            )
        ).decode()
        env = env.replace(LAID_DIR, str(self.scratch)).replace(DATA_DIR, str(self.scratch / "data"))
        pairs = dict(line.split("=", 1) for line in env.splitlines() if line and line[0] != "#")
        pairs["GOMAXPROCS"] = "1"  # Many etcds share the cores, and idle Go threads spin.
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                self.inside(str(self.program)), env=pairs | self.settings, stdout=log, stderr=log
            )

    def kill(self) -> None:
        if self.process is not None:
            self.process.send_signal(signal.SIGKILL)
            self.process.wait(SHORT_PATIENCE_SECONDS)
            self.process = None

    def wipe(self) -> None:
        shutil.rmtree(self.scratch / "data")


class RetryingClient(GatewayClient):
    """A client that retries requests that fail during an election, as happens on a busy machine.

    A request with an explicit timeout is sent once, because the test checks that response.
    """

    def put(self, key: bytes, value: bytes, *, timeout_seconds: float = 0.0) -> None:
        self._retry(partial(super().put, key, value), timeout_seconds)

    def get(self, key: bytes, *, timeout_seconds: float = 0.0) -> bytes | None:
        return self._retry(partial(super().get, key), timeout_seconds)

    def members(self, *, timeout_seconds: float = 0.0) -> tuple[EtcdMember, ...]:
        return self._retry(super().members, timeout_seconds)

    @staticmethod
    def _retry(request: Callable[..., T], timeout_seconds: float) -> T:
        if timeout_seconds:
            return request(timeout_seconds=timeout_seconds)
        for _ in ELECTIONS:
            try:
                return request()
            except EtcdError as error:
                if not (unanswered(error) or "no leader" in error.message):
                    raise
                time.sleep(1)
        return request()


@dataclass
class Network:
    """The members of one test."""

    scratch: Path
    root: Authority
    members: dict[str, Member] = field(default_factory=dict)

    def member(self, name: str) -> Member:
        """Create a member's namespace, connect it to the bridge, and install the member's files."""
        scratch = self.scratch / name
        scratch.mkdir()
        anchor = subprocess.Popen(["unshare", "-n", "sleep", "infinity"])
        made = Member(name=name, scratch=scratch, root=self.root, anchor=anchor)
        self.members[name] = made
        until(lambda: os.readlink(f"/proc/{anchor.pid}/ns/net") != os.readlink("/proc/self/ns/net"))
        link = f"to-{name}"
        run("ip", "link", "add", link, "type", "veth", "peer", "eth0", "netns", str(anchor.pid))
        run("ip", "link", "set", link, "master", "hub", "up")
        for words in (
            "link set lo up",
            "link set eth0 up",
            f"addr add {made.address}/64 dev eth0 nodad",
        ):
            run(*made.inside("ip", *words.split()))
        install(made, self.root)
        return made

    def client(self, at: str, *, of: str | None = None, local: bool = False) -> GatewayClient:
        """Return a client for the member `at`, with the certificates of the member `of`."""
        where = LOCALHOST if local else address(at)
        return RetryingClient(where, self.members[of or at].files, SystemClock())

    def host(self, etcd_at: Callable[[IPv6Address], object]) -> Host:
        """Return the Host of a machine without keel's state, which reaches etcd by `etcd_at`."""
        paths = Paths(self.scratch / "host")
        empty = compose(verbose=False, stderr=io.StringIO(), paths=paths)
        return structs.replace(empty, etcd_at=etcd_at)

    def close(self) -> None:
        for member in self.members.values():
            member.kill()
            run("ip", "link", "del", f"to-{member.name}")  # The kernel's cleanup is slow.
            member.anchor.kill()
            member.anchor.wait(SHORT_PATIENCE_SECONDS)


def credential(
    name: str, root: Authority, *, kind: str, of: IPv6Address | None = None
) -> Credential:
    under = pki.intermediate(root, address=of or address(name), now=NOW)
    key = pki.key(f"{kind} {name}")
    make = member_leaf if kind == "member" else client_leaf
    leaf = make(
        under, key=key, address=of or address(name), serial=pki.serial(f"{kind} {name}"), now=NOW
    )
    return Credential(leaf=leaf, chain=(under.certificate,), key=key)


def install(member: Member, root: Authority, *revoked: Revoked, number: int = 1) -> None:
    for kind in ("member", "client"):
        data = encode_credential(credential(member.name, root, kind=kind))
        (member.scratch / f"{kind}.pem").write_bytes(data.reveal())
    server = pki.server(root, address=member.address, name=member.name, now=NOW)
    (member.scratch / "server.pem").write_bytes(encode_credential(server).reveal())
    (member.scratch / "trust.pem").write_bytes(encode_bundle([root.certificate]))
    (member.scratch / "crl.der").write_bytes(new_crl(root, revoked, number=number, now=NOW))


def until(holds: Callable[[], object], *, seconds: float = PATIENCE_SECONDS) -> None:
    """Poll until the callable returns a true value and raises no EtcdError."""
    end = time.monotonic() + seconds
    last: object = None
    while time.monotonic() < end:
        try:
            if holds():
                return
        except EtcdError as error:
            last = error
        time.sleep(0.1)
    raise AssertionError(f"timed out after {seconds} s; last error: {last}")


def panics(member: Member, by: GatewayClient, start: Callable[[], None]) -> bool:
    """Return whether the member's etcd panics because acknowledged log entries are missing.

    Only the current leader remembers the acknowledgments. If the leader changes first, the result
    is False, and only in that case may the caller retry.
    """
    term = by.status().raft_term
    start()
    process = member.process
    assert process is not None
    until(lambda: process.poll() is not None or by.status().raft_term != term)
    return process.poll() == 2 and b"panic" in member.log.read_bytes()


def from_inside(member: Member, act: Callable[[], T]) -> T:
    """Call `act` in the member's network namespace, because peers check the source address.

    The call runs in a new thread, so the namespace of the calling thread does not change.
    """
    libc = ctypes.CDLL(None, use_errno=True)

    def there() -> T:
        with open(f"/proc/{member.anchor.pid}/ns/net") as namespace:
            if libc.setns(namespace.fileno(), CLONE_NEWNET) != 0:
                raise OSError(ctypes.get_errno(), "setns")
        return act()

    with ThreadPoolExecutor(max_workers=1) as pool:
        return pool.submit(there).result()
