"""The message `call-back`, with which a member tests its own firewall with real packets.

The receiver sends a fixed number of packets, only to the sender's mesh address, and only to keel's
and etcd's ports. It completes no connection.
"""

from ipaddress import IPv6Address

from msgspec import Struct

from keel.mesh.channel.handler_types import Request
from keel.mesh.etcd_ids import CLIENT_PORT, PEER_PORT
from keel.ports import CHANNEL_PORT, Host

PORTS = (CLIENT_PORT, PEER_PORT, CHANNEL_PORT)
COPIES = 2  # A bad link may lose one packet.


class CallBack(Struct, frozen=True, kw_only=True):
    """Neither the request nor the answer has a field."""


def answer(request: Request) -> CallBack:
    ping_ports(request.host, request.member.address)
    return CallBack()


def ping_ports(host: Host, address: IPv6Address) -> None:
    for port in PORTS * COPIES:
        host.wireguard.send_ping(address, port)
