"""A client for etcd's JSON gateway, for keel and for other programs.

`gateway` makes the calls through `transport` and `tls`. `answers` and `handshake` parse what etcd
sends.
"""

from keel.mesh.etcdclient.gateway import ClientFiles, GatewayClient, Ports, those_with_leader
from keel.ports.etcd import KeyValue
from keel.results.errors import EtcdError

__all__ = ["ClientFiles", "EtcdError", "GatewayClient", "KeyValue", "Ports", "those_with_leader"]
