"""This machine: its facts, packages and TCP settings, and measurements of its links and disk.

(G1) Links are measured by TCP connections to a port that listens anyway. That needs no privilege,
     and a retransmitted SYN shows a lost packet.
(G2) The disk is measured on an unnamed file, which leaves no trace.
"""

import contextlib
import json
import os
import re
import socket
from collections.abc import Collection, Mapping, Sequence
from datetime import datetime
from functools import partial
from ipaddress import IPv4Address, IPv6Address, ip_address
from pathlib import Path

from msgspec import Struct

from keel import BUILT
from keel.errors import BadValue, DeadlinePassed, ProcFailed
from keel.parallel import in_parallel
from keel.ports import Clock, Deadline, Processes
from keel.system.disk import open_descriptor
from keel.types import Endpoint

TRY_SECONDS = 3.0  # enough for a SYN and its first retransmission on a slow link
SYNC_BYTES = 2048  # etcd's usual append
SYNCS = 10  # enough for a median
ENOUGH_SECONDS = 2.0  # measuring a slow disk stops after this time: a member waits for the answer


class TcpSetting(Struct, frozen=True):
    """A sysctl below net.ipv4, the value keel wants at most, and the kernel's own."""

    name: str
    bound: int
    default: int


TCP_SETTINGS = (TcpSetting("tcp_rto_max_ms", 2000, 120_000), TcpSetting("tcp_retries2", 5, 15))
"""The first that the kernel has (6.15 brought tcp_rto_max_ms); with either, a connection that was
cut for 120 s is back, or given up, 2 to 8 s after the path is."""

NTP_SECONDS = 5.0  # timedatectl answers at once unless D-Bus is down

APT_SECONDS = 30.0  # apt reads all of its indexes if its cache is out of date
APT_INPUTS = (
    "var/lib/apt/lists",
    "var/lib/dpkg/status",
    "etc/apt/preferences",
    "etc/apt/preferences.d",
)
"""What decides which version of a package is installed, and which one apt would install."""

_TUNNELS = frozenset(
    {"wireguard", "vxlan", "geneve", "gre", "gretap", "ip6gre", "ip6gretap", "ipip", "sit"}
    | {"ip6tnl", "vti", "vti6", "xfrm", "dummy"}
)
_GUESTS = frozenset({"veth", "tun"})
"""Links to containers and virtual machines. A bridge to the outside has other ports too."""
_TRANSIENT = ("temporary", "deprecated", "tentative", "dadfailed")


class LinuxMachine:
    def __init__(self, proc: Processes, clock: Clock, *, root: Path = Path("/")) -> None:
        self._proc = proc
        self._clock = clock
        self._root = root
        self._sysctl = root / "proc/sys/net/ipv4"

    def hostname(self) -> str:
        return socket.gethostname().partition(".")[0].lower()

    def underlay_endpoints(self, port: int) -> tuple[Endpoint, ...]:
        """This node's own global underlay addresses with that port, overlays left out."""
        listed = self._proc.run(["ip", "-j", "-d", "address", "show", "up"]).stdout
        # the kernel's WireGuard is known by its kind, wireguard-go's is a TUN device as any other
        argv = ["wg", "show", "interfaces"]
        overlays = self._proc.run(argv).stdout.decode().split() if b'"tun"' in listed else ()
        addresses = underlay_addresses(listed.decode("utf-8", "replace"), overlays=overlays)
        return tuple(Endpoint(host=address, port=port) for address in addresses)

    def is_root(self) -> bool:
        return os.geteuid() == 0

    def ssh_sessions(self) -> tuple[IPv4Address | IPv6Address, ...]:
        """The far ends of sshd's established connections."""
        listed = self._proc.run(["ss", "-H", "-t", "-n", "-p", "state", "established"]).stdout
        return far_ends(listed.decode("utf-8", "replace"), program="sshd")

    def clock_synchronized(self) -> bool:
        """Whether NTP keeps the clock; False if unknown. Asks systemd, because keel's units may not
        call adjtimex."""
        argv = ["timedatectl", "show", "--property=NTPSynchronized", "--value"]
        try:
            shown = self._proc.run(argv, timeout_seconds=NTP_SECONDS, check=False)
        except DeadlinePassed:
            return False
        return shown.returncode == 0 and shown.stdout.strip() == b"yes"

    def earliest_time(self) -> datetime:
        """When keel was built: a clock that says less is wrong."""
        return datetime.fromisoformat(BUILT)

    def bound_tcp(self) -> str:
        """Bound TCP's silence after a cut; the setting that holds now. A lower value is left alone,
        and where /proc/sys is read-only nothing changes."""
        setting = self._tcp_setting()
        if setting is not None and self._value(setting) > setting.bound:
            self._write(setting, setting.bound)
        return self.tcp_bound_now()

    def tcp_bound_now(self) -> str:
        """The bound in force: `tcp_rto_max_ms=2000`, `tcp_retries2=5` or `off`."""
        setting = self._tcp_setting()
        if setting is None or self._value(setting) > setting.bound:
            return "off"
        return f"{setting.name}={self._value(setting)}"

    def unbound_tcp(self) -> None:
        """Back to the kernel's default, where it has the value that keel set."""
        setting = self._tcp_setting()
        if setting is not None and self._value(setting) == setting.bound:
            self._write(setting, setting.default)

    def connect_times(
        self, addresses: Sequence[IPv6Address], port: int, *, tries: int, timeout_seconds: float
    ) -> Mapping[IPv6Address, tuple[float | None, ...]]:
        """What each connection took in seconds, or None; fewer tries when the time is over."""
        samples: dict[IPv6Address, list[float | None]] = {address: [] for address in addresses}
        deadline = Deadline.after(self._clock, timeout_seconds)
        for _ in range(tries):
            if deadline.passed(self._clock):
                break
            took = in_parallel(partial(self._connect, port), addresses)
            for address, seconds in took.items():
                samples[address].append(seconds)
        return {address: tuple(times) for address, times in samples.items()}

    def sync_seconds(self, directory: Path) -> float | None:
        """The median of a small durable write there; None where it cannot be measured."""
        try:
            with open_descriptor(directory.resolve(), os.O_TMPFILE | os.O_WRONLY) as file:
                took = [self._sync(file)]
                while len(took) < SYNCS and sum(took) < ENOUGH_SECONDS:
                    took.append(self._sync(file))
        except OSError:  # the disk is full, or its file system has no files without a name
            return None
        return sorted(took)[len(took) // 2]

    def free_bytes(self, directory: Path) -> int:
        info = os.statvfs(directory)
        return info.f_bavail * info.f_frsize

    def etcd_version(self) -> str | None:
        try:
            output = self._proc.run(["etcd", "--version"], timeout_seconds=10.0).stdout
        except ProcFailed:
            return None
        first = output.decode("utf-8", "replace").partition("\n")[0]
        return first.removeprefix("etcd Version: ").strip() or None

    def installed_version(self, package: str) -> str:
        """The whole version, with Debian's revision; "" if the package is not installed."""
        argv = ["dpkg-query", "--show", "--showformat=${db:Status-Status} ${Version}", package]
        output = self._proc.run(argv, check=False).stdout.decode("utf-8", "replace")
        status, _, version = output.partition(" ")
        return "" if status in ("not-installed", "config-files") else version

    def candidate_version(self, package: str) -> str:
        """The version that apt would install, by the indexes on disk; "" if there is none."""
        done = self._proc.run(["apt-cache", "policy", package], timeout_seconds=APT_SECONDS)
        match = re.search(r"^ +Candidate: (\d\S*)", done.stdout.decode("utf-8", "replace"), re.M)
        return match[1] if match else ""

    def is_newer(self, version: str, *, than: str) -> bool:
        """Compare two package versions as dpkg does. "" is older than any version."""
        argv = ["dpkg", "--compare-versions", "--", version, "gt", than]
        return version != than and self._proc.run(argv, check=False).returncode == 0

    def apt_stamp(self) -> str:
        """A text that changes whenever an installed or a candidate version may have changed."""
        paths = [self._root / name for name in APT_INPUTS]
        paths += sorted(paths[-1].glob("*"))  # an edit in place does not change the directory
        return " ".join(str(_changed_at(path)) for path in paths)

    def _sync(self, file: int) -> float:
        begun = self._clock.monotonic()
        os.pwrite(file, b"\0" * SYNC_BYTES, 0)
        os.fdatasync(file)
        return self._clock.monotonic() - begun

    def _connect(self, port: int, address: IPv6Address) -> float | None:
        """None if the connection is refused or times out."""
        begun = self._clock.monotonic()
        try:
            with socket.create_connection((str(address), port), timeout=TRY_SECONDS):
                return self._clock.monotonic() - begun
        except OSError:
            return None

    def _tcp_setting(self) -> TcpSetting | None:
        return next((each for each in TCP_SETTINGS if (self._sysctl / each.name).exists()), None)

    def _value(self, setting: TcpSetting) -> int:
        return int((self._sysctl / setting.name).read_text())

    def _write(self, setting: TcpSetting, value: int) -> None:
        """Fails silently on a container's read-only /proc/sys; the caller reads the value back."""
        with contextlib.suppress(OSError):
            (self._sysctl / setting.name).write_text(f"{value}\n")


def _changed_at(path: Path) -> int:
    try:
        return path.stat().st_ctime_ns
    except OSError:
        return 0


def underlay_addresses(
    text: str, *, overlays: Collection[str]
) -> tuple[IPv4Address | IPv6Address, ...]:
    """The stable global addresses in `ip -j -d address show up`, public ones first, without tunnels
    and `overlays`. TUN devices and guests' bridges count only if nothing else has an address."""
    preferred: list[IPv4Address | IPv6Address] = []
    fallback: list[IPv4Address | IPv6Address] = []
    try:
        links = [link for link in json.loads(text) if link.get("ifname") not in overlays]
        kinds = [(link, link.get("linkinfo", {}).get("info_kind", "")) for link in links]
        bridged = {link.get("master") for link, kind in kinds if kind not in _GUESTS}
        for link, kind in kinds:
            if kind in _TUNNELS:
                continue
            inner = kind == "tun" or (kind == "bridge" and link.get("ifname") not in bridged)
            for info in link.get("addr_info") or ():
                if info.get("scope") == "global" and not any(map(info.get, _TRANSIENT)):
                    (fallback if inner else preferred).append(ip_address(info["local"]))
    except (ValueError, TypeError, KeyError, AttributeError) as error:
        raise BadValue("ip", "not what `ip -j address show` prints") from error
    chosen = preferred or fallback
    return tuple(sorted(dict.fromkeys(chosen), key=lambda address: not address.is_global))


def far_ends(text: str, *, program: str) -> tuple[IPv4Address | IPv6Address, ...]:
    """The remote addresses in the output of `ss`, of programs whose name starts with `program`."""
    addresses = []
    for line in text.splitlines():
        if f'(("{program}' not in line:
            continue
        try:
            host = line.split()[3].rpartition(":")[0].strip("[]").partition("%")[0]
            address = ip_address(host)
        except (IndexError, ValueError) as error:
            raise BadValue("ss", "not what `ss -t -n -p` prints") from error
        mapped = address.ipv4_mapped if isinstance(address, IPv6Address) else None
        addresses.append(mapped or address)
    return tuple(dict.fromkeys(addresses))
