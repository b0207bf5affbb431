"""Reads this machine's addresses, packages and TCP settings, and measures its links and disk.

Links are measured with TCP connections to a port that is already open. That needs no privilege, and
a retransmitted SYN reveals a lost packet. The disk is measured with an unnamed file, so nothing is
left behind.
"""

import contextlib
import json
import os
import re
import socket
from collections.abc import Callable, Collection, Mapping, Sequence
from datetime import datetime
from functools import partial
from ipaddress import IPv4Address, IPv6Address, ip_address
from pathlib import Path

from msgspec import Struct

from keel import BUILT
from keel.ports import Clock, Deadline, Processes
from keel.ports.packets import Count, Flow
from keel.ports.parallel import in_parallel
from keel.results.errors import BadValue, DeadlinePassed, ProcFailed
from keel.system import file_systems, packet_counters, sockets
from keel.system.disk import open_descriptor
from keel.system.files import disk_errors
from keel.system.processes import own_proxies
from keel.values.types import Endpoint

TRY_SECONDS = 3.0  # enough for a SYN and its first retransmission on a slow link
SYNC_BYTES = 2048  # the size of a typical write to etcd's log
SYNCS = 10  # enough for a median
ENOUGH_SECONDS = 2.0  # limits the measurement of a slow disk, as a member waits for the result


class TcpSetting(Struct, frozen=True):
    """A sysctl below net.ipv4, the highest value that keel accepts, and the kernel's default."""

    name: str
    bound: int
    default: int


TCP_SETTINGS = (TcpSetting("tcp_rto_max_ms", 2000, 120_000), TcpSetting("tcp_retries2", 5, 15))
"""keel uses the first setting that the kernel has. Linux 6.15 added tcp_rto_max_ms. With either
setting, a connection recovers or fails 2 to 8 s after the end of a 120 s outage of the link."""

NTP_SECONDS = 5.0  # timedatectl responds at once unless D-Bus is down

APT_SECONDS = 30.0  # apt reads all of its indexes if its cache is out of date
APT_INPUTS = (
    "var/lib/apt/lists",
    "var/lib/dpkg/status",
    "etc/apt/preferences",
    "etc/apt/preferences.d",
)
"""The files that determine a package's installed version and the version that apt would install."""
DPKG_LOCKS = ("var/lib/dpkg/lock-frontend", "var/lib/dpkg/lock", "var/cache/apt/archives/lock")

_TUNNELS = frozenset(
    {"wireguard", "vxlan", "geneve", "gre", "gretap", "ip6gre", "ip6gretap", "ipip", "sit"}
    | {"ip6tnl", "vti", "vti6", "xfrm", "dummy"}
)
_GUESTS = frozenset({"veth", "tun"})
"""The kinds of link that lead to containers and virtual machines. A bridge to the outside also has
a port of another kind."""
_TRANSIENT = ("temporary", "deprecated", "tentative", "dadfailed")
_REPORT_BUG = "report this as a bug in keel, and include that output"


class LinuxMachine:
    def __init__(self, proc: Processes, clock: Clock, *, root: Path = Path("/")) -> None:
        self._proc = proc
        self._clock = clock
        self._root = root
        self._sysctl = root / "proc/sys/net/ipv4"

    def hostname(self) -> str:
        return socket.gethostname().partition(".")[0].lower()

    def underlay_endpoints(self, port: int) -> tuple[Endpoint, ...]:
        """Read the addresses with `ip`, and leave out those of tunnels."""
        listed = self._proc.run(["ip", "-j", "-d", "address", "show", "up"]).stdout
        # A kernel WireGuard link has its own kind, but wireguard-go uses an ordinary TUN device.
        argv = ["wg", "show", "interfaces"]
        overlays = self._proc.run(argv).stdout.decode().split() if b'"tun"' in listed else ()
        addresses = underlay_addresses(listed.decode("utf-8", "replace"), overlays=overlays)
        return tuple(Endpoint(host=address, port=port) for address in addresses)

    def is_root(self) -> bool:
        return os.geteuid() == 0

    def runs_systemd(self) -> bool:
        """A chroot may share /run with the rescue system, whose own systemd then is process 1."""
        with contextlib.suppress(OSError):  # A unit's sandbox may not look at process 1.
            if not self._root.samefile(self._root / "proc/1/root"):
                return False
        return (self._root / "run/systemd/system").is_dir()

    def ssh_sessions(self) -> tuple[IPv4Address | IPv6Address, ...]:
        """Read the remote addresses of sshd's established connections with `ss`.

        Any user can call a process sshd. `ss -e` adds the owner to each socket that is not root's.
        """
        lines = sockets.listing(self._proc, "state", "established").split("\n")
        owned = self._proc.run(["ss", "-H", "-t", "-n", "-e", "state", "established"]).stdout
        with_owner = owned.decode("utf-8", "replace").split("\n")
        of_users = {tuple(line.split()[2:4]) for line in with_owner if " uid:" in line}
        of_root = "\n".join(line for line in lines if tuple(line.split()[2:4]) not in of_users)
        return remote_addresses(of_root, program="sshd")

    def firewall_rules(self) -> str:
        """Leave out the counters and the elements of named sets, which can be very many."""
        argv = ["nft", "--stateless", "--terse", "list", "ruleset"]
        return self._proc.run(argv).stdout.decode("utf-8", "replace")

    def firewall_tables(self) -> tuple[str, ...] | None:
        done = self._proc.run(["nft", "list", "tables"], check=False)
        lines = done.stdout.decode("utf-8", "replace").splitlines()
        return None if done.returncode else tuple(line.removeprefix("table ") for line in lines)

    def has_legacy_firewall(self) -> bool:
        """These files exist only while the modules of iptables-legacy are loaded."""
        tables: list[str] = []
        for name in ("ip_tables_names", "ip6_tables_names"):
            with contextlib.suppress(OSError):
                tables += (self._root / "proc/net" / name).read_text().split()
        return any(table != "nat" for table in tables)

    def forwarding_off(self, interfaces: Sequence[str], version: int) -> tuple[str, ...]:
        """IPv4 has a switch for each incoming interface, and IPv6 has one for the machine."""
        off = []
        for name in interfaces if version == 4 else ("all",):
            switch = self._root / f"proc/sys/net/ipv{version}/conf/{name}/forwarding"
            with disk_errors(switch):
                if switch.read_text().strip() == "0":
                    off.append(f"net.ipv{version}.conf.{name.replace('.', '/')}.forwarding")
        return tuple(off)

    def can_close_connections(self) -> bool:
        """Try it on a socket of this process, because `ss` reports no error if it cannot."""
        with socket.create_server(("127.0.0.1", 0)) as own:
            address = f"127.0.0.1:{own.getsockname()[1]}"
            self._proc.run(["ss", "-K", "-H", "-n", "-t", "-l", "src", address], check=False)
            return not own.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN)

    def count_packets(
        self, flows: Sequence[Flow], during: Callable[[], None], priorities: Collection[int]
    ) -> Mapping[Flow, Count]:
        return packet_counters.count(self._proc, flows, during, priorities)

    def listeners(self, port: int) -> tuple[tuple[IPv6Address, str, int], ...]:
        listed = sockets.listing(self._proc, "-6", "-l", f"sport = :{port}")
        pattern = rf'(?:\*|\[([0-9a-f:.]+)\])\S*:{port} .*\(\("(.*?)",pid=(\d+)'
        found = re.findall(pattern, listed)
        return tuple((IPv6Address(host or "::"), name, int(pid)) for host, name, pid in found)

    def ipv4_loopback_listener(self, port: int) -> str | None:
        """`*` is a socket for both IP versions. In a sandbox, `ss` cannot name the process."""
        listed = sockets.listing(self._proc, "-l", f"sport = :{port}")
        hosts = r"127\.0\.0\.1|\[::ffff:127\.0\.0\.1\]|0\.0\.0\.0|\*"
        pattern = rf' (?:{hosts})(?:%lo)?:{port} (?:.*\(\("(.*?)",pid=(\d+))?'
        found = re.search(pattern, listed)
        if found is None:
            return None
        return f"{found[1]} (process {found[2]})" if found[2] else "another program"

    def proxy_variables(self) -> Mapping[str, Mapping[str, str]]:
        """sudo removes the variables from this process, so their usual sources are read too."""
        logins = b""
        with contextlib.suppress(OSError):
            logins = (self._root / "etc/environment").read_bytes()
        services = self._proc.run(["systemctl", "show-environment"], check=False).stdout
        return {
            "/etc/environment": _proxy_assignments(logins),
            "systemd's environment": _proxy_assignments(services),
            "this shell": own_proxies(),
        }

    def clock_synchronized(self) -> bool:
        """Query systemd, because keel's units are not allowed to call adjtimex."""
        argv = ["timedatectl", "show", "--property=NTPSynchronized", "--value"]
        try:
            shown = self._proc.run(argv, timeout_seconds=NTP_SECONDS, check=False)
        except DeadlinePassed:
            return False
        return shown.returncode == 0 and shown.stdout.strip() == b"yes"

    def earliest_time(self) -> datetime:
        """Return the time when keel was built. A clock that shows an earlier time is wrong."""
        return datetime.fromisoformat(BUILT)

    def bound_tcp(self) -> str:
        """Lower the sysctl to keel's limit, and return the limit in force. A value that is already
        lower stays. Nothing changes if /proc/sys is read-only."""
        setting = self._tcp_setting()
        if setting is not None and self._value(setting) > setting.bound:
            self._write(setting, setting.bound)
        return self.tcp_bound_now()

    def tcp_bound_now(self) -> str:
        """Return the limit in force, such as `tcp_rto_max_ms=2000`, `tcp_retries2=5` or `off`."""
        setting = self._tcp_setting()
        if setting is None or self._value(setting) > setting.bound:
            return "off"
        return f"{setting.name}={self._value(setting)}"

    def unbound_tcp(self) -> None:
        """Restore the kernel's default, if the sysctl still has the value that keel set."""
        setting = self._tcp_setting()
        if setting is not None and self._value(setting) == setting.bound:
            self._write(setting, setting.default)

    def connect_times(
        self, addresses: Sequence[IPv6Address], port: int, *, tries: int, timeout_seconds: float
    ) -> Mapping[IPv6Address, tuple[float | None, ...]]:
        """Connect to all addresses in parallel, in up to `tries` rounds or until the timeout."""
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
        """Time several small durable writes to an unnamed file, and return the median."""
        try:
            with open_descriptor(directory.resolve(), os.O_TMPFILE | os.O_WRONLY) as file:
                took = [self._sync(file)]
                while len(took) < SYNCS and sum(took) < ENOUGH_SECONDS:
                    took.append(self._sync(file))
        except OSError:  # the disk is full, or its file system does not support unnamed files
            return None
        return sorted(took)[len(took) // 2]

    def free_bytes(self, directory: Path) -> int:
        return file_systems.free_bytes(directory)

    def check_file_system(self, directory: Path) -> None:
        file_systems.check(directory)

    def memory_bytes(self) -> int:
        """The root of the control groups has a limit only in a container."""
        info = self._root / "proc/meminfo"
        with disk_errors(info):
            total = int(info.read_text().split()[1]) << 10  # "MemTotal: N kB"
        try:
            return min(total, int((self._root / "sys/fs/cgroup/memory.max").read_text()))
        except (OSError, ValueError):  # Without a limit, the file is missing or says "max".
            return total

    def process_memory_bytes(self, pid: int) -> int:
        try:
            status = (self._root / f"proc/{pid}/status").read_bytes()
        except OSError:
            return 0
        return sum(map(int, re.findall(rb"(?m)^(?:RssAnon|VmSwap):\s+(\d+) kB$", status))) << 10

    def etcd_version(self) -> str | None:
        try:
            output = self._proc.run(["etcd", "--version"], timeout_seconds=10.0).stdout
        except ProcFailed:
            return None
        first = output.decode("utf-8", "replace").partition("\n")[0]
        return first.removeprefix("etcd Version: ").strip() or None

    def installed_version(self, package: str) -> str:
        """Query dpkg. A package that has only its configuration files counts as not installed."""
        argv = ["dpkg-query", "--show", "--showformat=${db:Status-Status} ${Version}", package]
        output = self._proc.run(argv, check=False).stdout.decode("utf-8", "replace")
        status, _, version = output.partition(" ")
        return "" if status in ("not-installed", "config-files") else version

    def candidate_version(self, package: str) -> str:
        """Query apt, which uses the indexes on disk and downloads nothing."""
        done = self._proc.run(["apt-cache", "policy", package], timeout_seconds=APT_SECONDS)
        match = re.search(r"^ +Candidate: (\d\S*)", done.stdout.decode("utf-8", "replace"), re.M)
        return match[1] if match else ""

    def offered_versions(self, package: str) -> tuple[str, ...]:
        """`madison` ignores the pins, and leaves out a version that is only installed."""
        done = self._proc.run(["apt-cache", "madison", package], timeout_seconds=APT_SECONDS)
        pattern = rf"(?m)^ *{re.escape(package)} \| +(\S+) \| .* Packages$"
        return tuple(re.findall(pattern, done.stdout.decode("utf-8", "replace")))

    def is_newer(self, version: str, *, than: str) -> bool:
        """Compare two package versions as dpkg does. "" is older than any version."""
        argv = ["dpkg", "--compare-versions", "--", version, "gt", than]
        return version != than and self._proc.run(argv, check=False).returncode == 0

    def apt_stamp(self) -> str:
        """Combine the change times of APT_INPUTS, which is much cheaper than running apt."""
        paths = [self._root / name for name in APT_INPUTS]
        paths += sorted(paths[-1].glob("*"))  # an edit in place does not change the directory
        return " ".join(str(_changed_at(path)) for path in paths)

    def dpkg_is_locked(self) -> bool:
        return any(_is_locked(self._root / name) for name in DPKG_LOCKS)

    def _sync(self, file: int) -> float:
        begun = self._clock.monotonic()
        os.pwrite(file, b"\0" * SYNC_BYTES, 0)
        os.fdatasync(file)
        return self._clock.monotonic() - begun

    def _connect(self, port: int, address: IPv6Address) -> float | None:
        """Return the seconds that connecting took, or None if the connection failed."""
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
        """Set the sysctl. Errors are ignored, because /proc/sys is read-only in a container. The
        caller reads the value back."""
        with contextlib.suppress(OSError):
            (self._sysctl / setting.name).write_text(f"{value}\n")


def _proxy_assignments(lines: bytes) -> dict[str, str]:
    """Parse lines of the form NAME=VALUE. systemd quotes a value as $'VALUE'."""
    pattern = r"""(?im)^[ \t]*(?:export )?(\w+_proxy)=(?:\$?'|")?([^'"\n]*)"""
    return dict(re.findall(pattern, lines.decode("utf-8", "replace")))


def _is_locked(path: Path) -> bool:
    """Test a lock without taking it, which could make another apt fail."""
    with contextlib.suppress(OSError), path.open("rb") as file:  # a missing file is not locked
        try:
            os.lockf(file.fileno(), os.F_TEST, 0)
        except (PermissionError, BlockingIOError):
            return True
    return False


def _changed_at(path: Path) -> int:
    try:
        return path.stat().st_ctime_ns
    except OSError:
        return 0


def underlay_addresses(
    text: str, *, overlays: Collection[str]
) -> tuple[IPv4Address | IPv6Address, ...]:
    """Find the stable global addresses in the output of `ip -j -d address show up`.

    Public addresses come first. Tunnels and `overlays` are left out. TUN devices and bridges for
    guests count only if no other link has an address.
    """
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
        raise BadValue(
            "ip", "cannot parse the output of `ip -j address show`", remedy=_REPORT_BUG
        ) from error
    chosen = preferred or fallback
    return tuple(sorted(dict.fromkeys(chosen), key=lambda address: not address.is_global))


def remote_addresses(text: str, *, program: str) -> tuple[IPv4Address | IPv6Address, ...]:
    """Find the remote addresses in the output of `ss`, for programs that start with `program`."""
    addresses = []
    for line in text.splitlines():
        if f'(("{program}' not in line:
            continue
        try:
            host = line.split()[3].rpartition(":")[0].strip("[]").partition("%")[0]
            address = ip_address(host)
        except (IndexError, ValueError) as error:
            raise BadValue(
                "ss", "cannot parse the output of `ss -t -n -p`", remedy=_REPORT_BUG
            ) from error
        mapped = address.ipv4_mapped if isinstance(address, IPv6Address) else None
        addresses.append(mapped or address)
    return tuple(dict.fromkeys(addresses))
