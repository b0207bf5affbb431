"""The process of keel-etcd-proxy.service, which passes etcd's IPv4 clients to [::1]."""

import asyncio
import socket

from keel.ports.etcd import CLIENT_PORT
from keel.system import tcp_proxy

LISTENER = 3  # The descriptor of the first socket that systemd passes.


def run() -> int:
    asyncio.run(tcp_proxy.serve(socket.socket(fileno=LISTENER), CLIENT_PORT))
    return 0
