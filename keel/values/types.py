"""Types for values that could be mistaken for one another, and their parsers."""

from __future__ import annotations

import hmac
import re
from enum import StrEnum
from ipaddress import IPv4Address, IPv4Interface, IPv4Network, IPv6Address, ip_address
from typing import Annotated, Final, NewType

from msgspec import Meta

_LABEL = r"[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?"
_WG_KEY = "[A-Za-z0-9+/]{42}[AEIMQUYcgkosw048]="  # The last digit's two unused bits must be zero.
_Hex8 = Annotated[str, Meta(pattern=r"^[0-9a-f]{16}\Z")]
_Hex16 = Annotated[str, Meta(pattern=r"^[0-9a-f]{32}\Z")]
_Hex32 = Annotated[str, Meta(pattern=r"^[0-9a-f]{64}\Z")]

MeshId = NewType("MeshId", _Hex16)
"""The first 16 bytes of SHA-256 over the genesis payload, as 32 lower-case hex digits."""

SigningKey = NewType("SigningKey", _Hex32)
"""An Ed25519 public key as 64 lower-case hex digits. This key is a member's identity."""

WgKey = NewType("WgKey", Annotated[str, Meta(pattern=rf"^{_WG_KEY}\Z")])
"""A WireGuard (X25519) public key as `wg` prints it: 44 characters of base64."""

NodeName = NewType("NodeName", Annotated[str, Meta(pattern=rf"^{_LABEL}\Z")])
Fingerprint = NewType("Fingerprint", _Hex32)
"""SHA-256 over a certificate's DER, as 64 lower-case hex digits."""

RecordHash = NewType("RecordHash", _Hex32)
"""SHA-256 over a record's exact payload bytes, as 64 lower-case hex digits."""

InviteId = NewType("InviteId", _Hex16)  # 16 random bytes as 32 lower-case hex digits

Nonce = NewType("Nonce", _Hex16)  # 16 random bytes as 32 lower-case hex digits

FormationId = NewType("FormationId", _Hex8)
"""8 random bytes as 16 lower-case hex digits. The ID names one attempt to bootstrap a cluster."""

EtcdMemberId = NewType("EtcdMemberId", int)
EtcdClusterId = NewType("EtcdClusterId", int)

LOCALHOST = IPv6Address("::1")
NAME_DOMAIN = "keel"
"""The domain of the members' names in /etc/hosts and in etcd's certificates, as in b.keel."""
_PRIVATE_RANGES = ("10.0.0.0/8", "100.64.0.0/10", "172.16.0.0/12", "192.168.0.0/16")
RELAY_NETWORK = IPv4Network("245.0.0.0/8")
"""The addresses of relayed paths, inside the mesh's interface (keel.mesh.reach.relay_addresses)."""
_BROADCAST = IPv4Address("255.255.255.255")
MAX_HOST_NAMES = 4  # endpoints with a host name, for each member
MAX_HOST_NAME_CHARACTERS = 253


class Mode(StrEnum):
    """How a node is installed. Only a `cloud_advanced` node can run etcd."""

    LOCAL = "local"
    CLOUD = "cloud"
    CLOUD_ADVANCED = "cloud_advanced"


class Capability(StrEnum):
    """Whether a member can run etcd. That needs the mode `cloud_advanced` and etcd's software."""

    NONE = "none"
    ETCD = "etcd"


class Secret:
    """Bytes that never appear in a repr, a log or a traceback."""

    __slots__ = ("_value",)

    def __init__(self, value: bytes) -> None:
        self._value = bytes(memoryview(value))  # bytes(5) would be five zeros

    def reveal(self) -> bytes:
        """Return the bytes. Call this method as late as possible."""
        return self._value

    def __repr__(self) -> str:
        return "Secret(<hidden>)"

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Secret) and hmac.compare_digest(self._value, other._value)

    def __hash__(self) -> int:
        return hash((Secret, len(self._value)))


class Endpoint:
    """The IP address and UDP port at which a WireGuard socket is reachable from outside the mesh.

    Host names are rejected, because WireGuard resolves a name only once, when the peer is set.
    keel.mesh.reach.host_names resolves the host names in a spec.

    This class is not a Struct, for which msgspec would expect an object instead of a string.
    """

    def __init__(self, *, host: IPv4Address | IPv6Address, port: int) -> None:
        self.host: Final = host
        self.port: Final = port

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Endpoint) and (self.host, self.port) == (other.host, other.port)

    def __hash__(self) -> int:
        return hash((self.host, self.port))

    def __repr__(self) -> str:
        return f"Endpoint({self})"

    @classmethod
    def parse(cls, text: str) -> Endpoint:
        """Parse `203.0.113.7:51820` or `[2001:db8::7]:51820`, or raise ValueError with the cause.

        An IPv4-mapped address becomes a plain IPv4 address.
        """
        host, colon, port_text = text.rpartition(":")
        if not colon or not port_text.isascii() or not port_text.isdigit():
            raise ValueError(
                "expected ADDRESS:PORT, such as 203.0.113.7:51820 or [2001:db8::7]:51820"
            )
        port = int(port_text)
        if not 1 <= port <= 65535:
            raise ValueError("the port must be a number from 1 to 65535")
        bracketed = host.startswith("[") and host.endswith("]")
        if bracketed != (":" in host):
            raise ValueError(
                "write an IPv6 address in brackets, as in [2001:db8::7]:51820, and an IPv4 address"
                " without brackets"
            )
        try:
            address = ip_address(host[1:-1] if bracketed else host)
        except ValueError as error:
            raise ValueError(f"{host or 'the host'} is not an IP address") from error
        if isinstance(address, IPv6Address) and address.scope_id is not None:
            raise ValueError("other nodes cannot use an address with a zone, such as %eth0")
        mapped = address.ipv4_mapped if isinstance(address, IPv6Address) else None
        return cls(host=mapped or address, port=port)

    def is_special(self) -> bool:
        """Whether the address is of a kind at which no other machine can be reached."""
        host = self.host
        if host == _BROADCAST or host in RELAY_NETWORK:
            return True
        return host.is_unspecified or host.is_loopback or host.is_multicast or host.is_link_local

    def __str__(self) -> str:
        host = f"[{self.host.compressed}]" if self.host.version == 6 else str(self.host)
        return f"{host}:{self.port}"


def parse_hex(text: str, *, size: int) -> str:
    """Accept exactly `size` bytes in lower-case hex, or raise ValueError."""
    if len(text) != 2 * size or not re.fullmatch("[0-9a-f]+", text):
        raise ValueError(f"expected {2 * size} lower-case hex digits")
    return text


def parse_wg_key(text: str) -> WgKey:
    """Accept a WireGuard key in canonical base64, or raise ValueError."""
    if not re.fullmatch(_WG_KEY, text):
        raise ValueError("expected a WireGuard key, which is 44 characters of base64")
    return WgKey(text)


def parse_interface(text: str) -> str:
    """Accept only a name that is safe between the quotes of an nftables rule."""
    if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,14}", text):
        raise ValueError("expected the exact name of an interface, such as docker0")
    return text


def parse_ipv4_range(text: str) -> IPv4Network:
    """A range is a /16, because hashed addresses would often collide in a smaller one."""
    expected = f"expected a /16 such as 10.77.0.0/16, within one of {', '.join(_PRIVATE_RANGES)}"
    try:
        written = IPv4Interface(text)
    except ValueError as error:
        raise ValueError(expected) from error
    network = written.network
    is_private = any(network.subnet_of(IPv4Network(each)) for each in _PRIVATE_RANGES)
    if network.prefixlen != 16 or not is_private:
        raise ValueError(expected)
    if written.ip != network.network_address:
        raise ValueError(f"the address of a /16 must end in .0.0, so write {network}")
    return network


def parse_name(text: str) -> NodeName:
    """Accept a node's name, which is a DNS label in lower case, or raise ValueError."""
    if not re.fullmatch(_LABEL, text):
        raise ValueError(
            "a name must have 1 to 63 lower-case letters, digits or hyphens, and must not start or"
            " end with a hyphen"
        )
    return NodeName(text)


def split_host_name(text: str) -> tuple[str, int]:
    """Split `home.example.org:51820` into the name and the port, or raise ValueError.

    The last label starts with a letter, so that no resolver reads the name as an IPv4 address.
    """
    name, _, port = text.rpartition(":")
    is_short = len(name) <= MAX_HOST_NAME_CHARACTERS
    if not is_short or not re.fullmatch(rf"(?:{_LABEL}\.)*(?=[a-z]){_LABEL}", name):
        raise ValueError("expected a valid host name and a port, such as home.example.org:51820")
    if not re.fullmatch(r"[1-9][0-9]{0,4}", port) or int(port) > 65535:
        raise ValueError("the port must be a number from 1 to 65535")
    return name, int(port)


def parse_version(text: str) -> tuple[int, ...]:
    """Return the first version of the form x.y.z in the text, or () if there is none."""
    match = re.search(r"(\d+)\.(\d+)\.(\d+)", text)
    return tuple(int(number) for number in match.groups()) if match else ()
