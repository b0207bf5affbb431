"""A client for etcd's JSON gateway, for keel and for other programs.

`gateway` makes the calls through `transport`. `answers` and `handshake` parse what etcd sends.
"""

from keel.argument_types import checked
from keel.errors import EtcdError
from keel.mesh.etcd.ids import CLIENT_PORT, PEER_PORT
from keel.mesh.etcdclient import gateway
from keel.mesh.etcdclient.answers import MAX_ERROR_WORDS
from keel.mesh.etcdclient.gateway import (
    NOT_DECIDED,
    ClientFiles,
    GatewayClient,
    Ports,
)
from keel.mesh.etcdclient.transport import CONNECT_SECONDS, GRPC_SHARE, MAX_ANSWER_BYTES
from keel.ports.etcd import Alarm, EtcdMember, EtcdStatus, KeyCount, KeyPage, KeyValue

those_with_leader = checked(gateway.those_with_leader)

__all__ = [
    "GatewayClient",
    "ClientFiles",
    "Ports",
    "those_with_leader",
    "Alarm",
    "EtcdError",
    "EtcdMember",
    "EtcdStatus",
    "KeyCount",
    "KeyPage",
    "KeyValue",
    "CLIENT_PORT",
    "PEER_PORT",
    "CONNECT_SECONDS",
    "GRPC_SHARE",
    "MAX_ANSWER_BYTES",
    "MAX_ERROR_WORDS",
    "NOT_DECIDED",
]
