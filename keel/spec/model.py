"""/etc/keel/spec.yaml as typed values with defaults. docs/spec.md explains each key."""

from collections.abc import Mapping
from enum import StrEnum
from ipaddress import IPv4Network
from typing import Literal

from msgspec import Struct

from keel.values.types import Capability, Endpoint, Mode, NodeName

DEFAULT_INTERFACE = "keel0"
MAX_KEEP = 365
MIN_MTU = 1280  # IPv6 does not work on a link with a smaller MTU
MAX_MTU = 1420
"""Ethernet's 1500 bytes, minus the 80 bytes that WireGuard adds over IPv6."""
MAX_ENDPOINTS = 8
MAX_BRIDGES = 64
MAX_SERVICES = 64  # of one member; their names must fit in its self record
MAX_SERVICE_KEYS = 32
MAX_PROGRAMS = 8  # with etcd's credentials, on one member
DEFAULT_QUOTA_MB = 256
MIN_QUOTA_MB = 64  # a smaller database would be full almost at once
MAX_QUOTA_MB = 8192  # the largest size that etcd's documentation recommends
MIN_ELECTION_MS = 1500  # etcd requires five heartbeats of 300 ms
DEFAULT_ELECTION_MS = 5000
"""Keeps the leader stable at a round trip of 250 ms and 2 % packet loss. It is also the maximum,
because keel's own waits are made for it."""


class TcpBound(StrEnum):
    """Whether keel limits TCP's retransmissions for all programs on this host."""

    AUTO = "auto"
    HOST = "host"
    OFF = "off"


class Switch(StrEnum):
    ON = "on"
    OFF = "off"


class Overlay(StrEnum):
    DISABLED = "disabled"
    ENABLED = "enabled"


class Installation(Struct, frozen=True, kw_only=True):
    mode: Mode = Mode.CLOUD
    stated: bool = False
    """Whether the file sets a mode."""


class Node(Struct, frozen=True, kw_only=True):
    name: NodeName | None = None  # None: the host name's first label
    site: str | None = None  # None: guessed from the public address


class WireGuardSpec(Struct, frozen=True, kw_only=True):
    interface: str = DEFAULT_INTERFACE
    port: int = 51820
    mtu: int = MIN_MTU
    endpoints: tuple[Endpoint, ...] = ()  # empty: this host's own global addresses with `port`
    host_names: tuple[str, ...] = ()
    """The entries of the setting `endpoints` that have the form HOST-NAME:PORT."""
    keepalive: int = 10


class Network(Struct, frozen=True, kw_only=True):
    wireguard: WireGuardSpec = WireGuardSpec()
    tcp_bound: TcpBound = TcpBound.AUTO
    bbr: Switch = Switch.ON
    hosts_file: Switch = Switch.ON
    ipv4_range: IPv4Network | None = None  # None: this node has no IPv4 address in the mesh
    bridges: tuple[str, ...] = ()  # the bridges whose containers may use the mesh


class Overlays(Struct, frozen=True, kw_only=True):
    etcd: Overlay = Overlay.DISABLED


class _Redacted(Struct, frozen=True, kw_only=True):
    """A setting that may contain a secret, and therefore shows no values in its repr."""

    def __repr__(self) -> str:
        return f"{type(self).__name__}(...)"


class WebhookChannel(_Redacted, frozen=True, kw_only=True):
    type: str = "webhook"
    url: str


class AppriseChannel(_Redacted, frozen=True, kw_only=True):
    type: str = "apprise"
    url: str


class MailChannel(Struct, frozen=True, kw_only=True):
    type: str = "mail"
    to: str


class CommandTarget(_Redacted, frozen=True, kw_only=True):
    """A program that gets an alert, or a snapshot, on its stdin."""

    type: str = "command"
    argv: tuple[str, ...]


AlertChannel = WebhookChannel | AppriseChannel | MailChannel | CommandTarget


class Monitor(Struct, frozen=True, kw_only=True):
    channels: tuple[AlertChannel, ...] = ()
    heartbeat: str | None = None
    metrics_directory: str | None = None

    def __repr__(self) -> str:
        """The heartbeat's URL is a secret."""
        return f"Monitor(channels={self.channels!r}, ...)"


class DirectoryCopy(Struct, frozen=True, kw_only=True):
    type: str = "directory"
    path: str


SnapshotCopy = DirectoryCopy | CommandTarget


class Backup(Struct, frozen=True, kw_only=True):
    """How many snapshots of etcd's data this node keeps, and where the snapshots are copied."""

    keep: int = 7
    limit_mb: int = 4096
    copies: tuple[SnapshotCopy, ...] = ()
    recipient: str | None = None  # the public key that copies are encrypted to


class Etcd(Struct, frozen=True, kw_only=True):
    quota_mb: int = DEFAULT_QUOTA_MB
    election_ms: int = DEFAULT_ELECTION_MS
    ipv4_loopback: Switch = Switch.OFF
    stated_defaults: frozenset[str] = frozenset()
    """The settings that the file sets to their default, instead of inheriting them."""

    def stated(self, name: Literal["quota_mb", "election_ms"]) -> int | None:
        """Return the value that the file sets. Without one, the cluster's value applies."""
        value: int = getattr(self, name)
        return value if name in self.stated_defaults or value != getattr(Etcd(), name) else None


class Service(_Redacted, frozen=True, kw_only=True):
    unit: str
    port: int
    check: str | None = None  # the path of an HTTP request; None: the port accepts a connection
    keys: Mapping[str, str] = {}  # further keys in etcd, while the instance is healthy
    credentials_for: str | None = None  # the user who gets etcd's credentials


class Spec(Struct, frozen=True, kw_only=True):
    """The whole spec. An empty file gives `Spec()`."""

    installation: Installation = Installation()
    node: Node = Node()
    network: Network = Network()
    overlays: Overlays = Overlays()
    monitor: Monitor = Monitor()
    backup: Backup = Backup()
    etcd: Etcd = Etcd()
    services: Mapping[NodeName, Service] = {}
    unread: str = ""
    """The error in the file, if keel had to rebuild this spec from the node's state."""

    @property
    def etcd_enabled(self) -> bool:
        return self.overlays.etcd is Overlay.ENABLED


def capability(spec: Spec, *, overlay_installed: bool) -> Capability:
    """A node can run etcd if its mode is `cloud_advanced` and etcd's software is installed."""
    if spec.installation.mode is Mode.CLOUD_ADVANCED and overlay_installed:
        return Capability.ETCD
    return Capability.NONE
