"""Helpers that test_wgconf.py shares with other tests."""

import base64
from ipaddress import IPv6Address

from keel.ports import WgBackend, WgDevice, WgPeerState
from keel.values.types import Endpoint, WgKey

PUBLIC = Endpoint.parse("203.0.113.1:51820")


def make_key(number):
    return WgKey(base64.b64encode(bytes([number]) * 32).decode())


def make_address(number):
    return IPv6Address(f"fd00:1:2::{number:x}")


def make_state(number, **over):
    fields: dict[str, object] = {
        "key": make_key(number),
        "endpoint": PUBLIC,
        "allowed": (f"{make_address(number)}/128",),
        "latest_handshake": None,
        "received_bytes": 0,
        "keepalive_seconds": 10,
        "has_preshared": False,
    }
    return WgPeerState(**(fields | over))  # type: ignore[arg-type]


def make_device(*peers):
    return WgDevice(
        name="keel0",
        key=make_key(200),
        port=51820,
        backend=WgBackend.KERNEL,
        mtu=1280,
        addresses=(make_address(200),),
        peers=peers,
    )
