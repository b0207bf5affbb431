"""Judges this machine's clock, disk, memory, kernel, proxies and other etcd servers. Pure."""

import contextlib
from collections.abc import Iterator, Mapping, Sequence
from ipaddress import IPv6Address, IPv6Network
from pathlib import Path

from msgspec import Struct

from keel.mesh.channel.worker_api import DiskCheck
from keel.mesh.doctor.findings import SEE_BELOW, Check
from keel.mesh.etcd_form import preflight
from keel.mesh.membership.members import join_names
from keel.mesh.monitoring.problems.catalog import finding
from keel.mesh.monitoring.problems.codes import Code
from keel.mesh.monitoring.problems.problem import Problem, Topic
from keel.ports.local_etcd import ForeignEtcd
from keel.ports.wireguard import Bbr
from keel.spec.model import Switch, TcpBound
from keel.values.types import NAME_DOMAIN

STATE_BYTES = 16 << 20  # keel's own state is small, even with a large roster.
BASE_MEMORY_MB = 128  # for keel and an empty etcd
MEMORY_PER_QUOTA = 3  # etcd keeps its recent writes in memory (docs/figures.md).
PROXIES = ("all_proxy", "http_proxy", "https_proxy")
_FOREIGN = {
    ForeignEtcd.STRAY: "/var/lib/etcd/default has etcd data that keel did not create",
    ForeignEtcd.DATA: "/var/lib/keel-etcd has etcd data without keel's marker",
    ForeignEtcd.RUNNING: "etcd.service runs without keel's configuration",
}


class ClockFacts(Struct, frozen=True, kw_only=True):
    """The field `clock` of `keel mesh doctor --json`."""

    right: bool
    now: str
    highest: str | None
    heard: int
    differ: int
    synchronized: bool
    why: str | None
    remedy: str | None


class Listener(Struct, frozen=True, kw_only=True):
    """A process other than etcd.service that has an address and port on which etcd must listen."""

    address: IPv6Address
    port: int
    program: str
    pid: int


def clock(facts: ClockFacts) -> Check:
    ntp = "synchronized by NTP" if facts.synchronized else "not synchronized by NTP"
    detail = f"{facts.now}, {ntp}"
    if facts.why is None:
        return Check(Topic.CLOCK, detail)
    found = finding(
        Code.CLOCK_UNCONFIRMED if facts.right else Code.CLOCK_WRONG,
        f"the clock shows {facts.now}, and is {ntp}",
        f"latest confirmed time: {facts.highest or '<none>'}",
        f"members compared: {facts.heard}, with a different time: {facts.differ}",
        detail=facts.why,
        remedy=facts.remedy or "",
    )
    return Check(Topic.CLOCK, detail, (found,))


def disk(state: Path, state_free: int, data: Path, etcd: DiskCheck | None) -> Check:
    """`etcd` has the measurements of the directory `data`, or is None if this node runs no etcd."""
    findings = []
    if state_free < STATE_BYTES:
        findings.append(_disk_full(state, state_free, STATE_BYTES, "keel's state"))
    if etcd is None:
        return Check(Topic.DISK, f"{state_free >> 20} MiB free", tuple(findings))
    free = preflight.check_free("this node", etcd.free_bytes)
    sync = preflight.check_sync("this node", etcd.sync_seconds)
    if free.remedy:
        findings.append(_disk_full(data, etcd.free_bytes, preflight.FREE_BYTES, "etcd"))
    if sync.remedy:
        limit = f"{preflight.SYNC_SECONDS * 1000:.0f} ms"
        findings.append(
            finding(
                Code.DISK_SLOW,
                f"a small durable write in {data} takes {sync.value}, limit {limit}",
                detail=sync.remedy,
            )
        )
    return Check(Topic.DISK, f"{free.value} free, sync time {sync.value}", tuple(findings))


def _disk_full(directory: Path, free_bytes: int, least_bytes: int, user: str) -> Problem:
    return finding(
        Code.DISK_SPACE,
        f"{directory} has {free_bytes >> 20} MiB free",
        text=f"the disk has too little free space for {user}",
        remedy=(
            f"run `df -h {directory}` to find the file system, and free at least"
            f" {least_bytes >> 20} MiB on it"
        ),
    )


def memory(total_bytes: int, quota_mb: int) -> Check:
    """Too little memory is only advice, because the database may never reach its quota."""
    total_mb = total_bytes >> 20
    needed_mb = BASE_MEMORY_MB + MEMORY_PER_QUOTA * quota_mb
    detail = f"{total_mb} MiB"
    if total_mb >= needed_mb:
        return Check(Topic.MEMORY, detail)
    found = finding(
        Code.MEMORY_LOW,
        f"it has {total_mb} MiB, and etcd.quota_mb: {quota_mb} needs about {needed_mb} MiB",
    )
    return Check(Topic.MEMORY, detail, (found,))


def kept_sockets(tcp_bound: TcpBound) -> Check:
    """Judge a kernel that cannot close connections. Once the hint was followed, it is no advice."""
    if tcp_bound is TcpBound.HOST:
        detail = "the kernel cannot close connections, so a rotation does not reopen those of etcd"
        return Check(Topic.SOCKETS, detail, is_known=False)
    evidence = "`ss -K` has not closed a test socket. That command needs CONFIG_INET_DIAG_DESTROY"
    return Check(Topic.SOCKETS, SEE_BELOW, (finding(Code.SOCKETS_KEPT, evidence),))


def bbr(routes: Bbr, wanted: Switch) -> Check:
    if routes is Bbr.ON:
        return Check(Topic.BBR, "new TCP connections inside the mesh use BBR")
    if wanted is Switch.OFF:
        return Check(Topic.BBR, "network.bbr is off")
    if routes is Bbr.OFF:
        return Check(Topic.BBR, "the next sync turns BBR on", is_known=False)
    evidence = "net.ipv4.tcp_available_congestion_control lacks bbr"
    return Check(Topic.BBR, SEE_BELOW, (finding(Code.BBR_MISSING, evidence),))


def foreign_etcd(foreign: ForeignEtcd, listeners: Sequence[Listener]) -> Check:
    findings = []
    if step := preflight.FOREIGN.get(foreign):
        findings.append(finding(Code.ETCD_FOREIGN, _FOREIGN[foreign], detail=step))
    if listeners:
        findings.append(
            finding(
                Code.ETCD_PORT_TAKEN,
                *(
                    f"{one.program} (process {one.pid}) listens on [{one.address}]:{one.port}"
                    for one in listeners
                ),
                detail=str(listeners[0].pid),
            )
        )
    return Check(Topic.FOREIGN_ETCD, SEE_BELOW if findings else "none", tuple(findings))


def proxy(places: Mapping[str, Mapping[str, str]], prefix: IPv6Network | None) -> Check:
    """A proxy's URL can have a password, so no value is shown. `prefix` is None before a join."""
    evidence = []
    missing: dict[str, None] = {}
    is_set = False
    for place, variables in places.items():
        names = [name for name, value in variables.items() if value and name.lower() in PROXIES]
        is_set |= bool(names)
        if names and (lacking := list(_not_exempt(variables, prefix))):
            missing |= dict.fromkeys(lacking)
            evidence.append(
                f"{place} sets {join_names(names)}, and no_proxy lacks {join_names(lacking)}"
            )
    if not evidence:
        return Check(Topic.PROXY, "no_proxy exempts the mesh" if is_set else "no proxy is set")
    found = finding(Code.PROXY_SET, *evidence, detail=",".join(missing))
    return Check(Topic.PROXY, "a proxy is set", (found,))


def _not_exempt(variables: Mapping[str, str], prefix: IPv6Network | None) -> Iterator[str]:
    lists = (value for name, value in variables.items() if name.lower() == "no_proxy")
    entries = {entry.strip() for value in lists for entry in value.split(",")}
    if "*" in entries:
        return
    if not entries & {NAME_DOMAIN, f".{NAME_DOMAIN}"}:
        yield f".{NAME_DOMAIN}"
    if prefix is not None and not any(_contains(entry, prefix) for entry in entries):
        yield str(prefix)


def _contains(entry: str, prefix: IPv6Network) -> bool:
    with contextlib.suppress(ValueError):
        return prefix.subnet_of(IPv6Network(entry, strict=False))
    return False
