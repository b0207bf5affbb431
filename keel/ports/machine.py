"""The machine that keel runs on: its properties, its randomness, and keel's installation."""

from collections.abc import Callable, Collection, Mapping, Sequence
from datetime import datetime
from ipaddress import IPv4Address, IPv6Address
from pathlib import Path
from typing import Protocol

from keel.ports.packets import Count, Flow
from keel.values.types import Endpoint, Secret


class Machine(Protocol):
    def hostname(self) -> str: ...

    def is_root(self) -> bool: ...

    def runs_systemd(self) -> bool:
        """Whether systemd has booted this root directory. That is not so in a chroot."""

    def underlay_endpoints(self, port: int) -> tuple[Endpoint, ...]:
        """The machine's global addresses outside any tunnel, each with that port."""

    def ssh_sessions(self) -> tuple[IPv4Address | IPv6Address, ...]:
        """The remote addresses of the open SSH connections."""

    def firewall_rules(self) -> str:
        """The output of `nft list ruleset`. It includes the rules of iptables-nft and ufw."""

    def firewall_tables(self) -> tuple[str, ...] | None:
        """The family and name of each table, as in `inet keel`. None if nftables cannot be read."""

    def has_legacy_firewall(self) -> bool:
        """Whether iptables-legacy has a table that may filter. `firewall_rules` lacks its rules."""

    def forwarding_off(self, interfaces: Sequence[str], version: int) -> tuple[str, ...]:
        """The sysctls that are 0, but must be 1 to forward this IP version between interfaces."""

    def can_close_connections(self) -> bool:
        """Whether `ss -K` works. That needs a kernel with CONFIG_INET_DIAG_DESTROY."""

    def count_packets(
        self, flows: Sequence[Flow], during: Callable[[], None], priorities: Collection[int]
    ) -> Mapping[Flow, Count]:
        """Count each flow's packets before and after the firewall, while `during` runs.

        `Count.lost_at` is one of `priorities`, or None if the packets were lost elsewhere.
        """

    def listeners(self, port: int) -> tuple[tuple[IPv6Address, str, int], ...]:
        """The address, the program and the process ID of each IPv6 socket on this TCP port."""

    def ipv4_loopback_listener(self, port: int) -> str | None:
        """Describe the program that has this TCP port on 127.0.0.1. None if the port is free."""

    def proxy_variables(self) -> Mapping[str, Mapping[str, str]]:
        """The variables that end in `_proxy`, in any case, by the place where they are set."""

    def clock_synchronized(self) -> bool:
        """Whether NTP has synchronized the clock. False if that is unknown."""

    def earliest_time(self) -> datetime:
        """The time when keel was built. A clock that shows an earlier time is wrong."""

    def bound_tcp(self) -> str:
        """Limit TCP's retransmission backoff on the whole machine. Returns `tcp_bound_now()`."""

    def tcp_bound_now(self) -> str:
        """The limit in effect, as `NAME=VALUE` or `off`."""

    def unbound_tcp(self) -> None:
        """Undo `bound_tcp`."""

    def connect_times(
        self, addresses: Sequence[IPv6Address], port: int, *, tries: int, timeout_seconds: float
    ) -> Mapping[IPv6Address, tuple[float | None, ...]]:
        """The seconds that each TCP connection took to open, or None for one that failed."""

    def sync_seconds(self, directory: Path) -> float | None:
        """The median time of a small durable write, or None if it cannot be measured."""

    def free_bytes(self, directory: Path) -> int: ...

    def check_file_system(self, directory: Path) -> None:
        """Raise DiskTrouble or Refused if the kernel says that no file can be created there."""

    def memory_bytes(self) -> int:
        """The machine's memory without swap, or the lower limit of its container."""

    def process_memory_bytes(self, pid: int) -> int:
        """The memory of a process that no file backs, in RAM or swap. 0 if the process is gone."""

    def etcd_version(self) -> str | None:
        """The upstream version of the installed etcd, or None without one."""

    def installed_version(self, package: str) -> str:
        """The package's version with Debian's revision, or "" if it is not installed."""

    def candidate_version(self, package: str) -> str:
        """The version that apt would install, or "" if there is none."""

    def offered_versions(self, package: str) -> tuple[str, ...]:
        """The versions in apt's indexes, including those that a pin forbids."""

    def is_newer(self, version: str, *, than: str) -> bool:
        """Compare two package versions as dpkg does."""

    def apt_stamp(self) -> str:
        """A text that changes whenever an installed or a candidate version may have changed."""

    def dpkg_is_locked(self) -> bool:
        """Whether another process has a lock that apt needs to install a package."""


class Random(Protocol):
    def bytes(self, size: int) -> bytes:
        """Unpredictable bytes, suitable for keys."""

    def rsa_key(self, bits: int) -> Secret:
        """A new RSA key as PKCS #8 PEM. This takes seconds."""


class Installation(Protocol):
    """keel's systemd units and launchers, where keel was installed by pip instead of apt."""

    def complete(self, *, etcd: bool) -> None:
        """Install the files unless the package has them. `etcd` includes the files for etcd."""

    def is_current(self, *, etcd: bool) -> bool:
        """Whether `complete` would change no file."""

    def would_stop_etcd(self) -> bool:
        """Whether `complete` would stop the empty etcd that Debian's package has started."""

    def clear(self) -> None:
        """Remove the files that `complete` installed."""
