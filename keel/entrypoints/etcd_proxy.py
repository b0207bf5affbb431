"""The process of keel-etcd-proxy.service, which passes clients to etcd on [::1]."""

import asyncio
import os
import socket

from keel.ports.etcd import CLIENT_PORT
from keel.system import tcp_proxy

FIRST_LISTENER = 3  # The descriptor of the first socket that systemd passes.


def run() -> int:
    count = int(os.environ["LISTEN_FDS"])
    listeners = [socket.socket(fileno=FIRST_LISTENER + index) for index in range(count)]
    asyncio.run(tcp_proxy.serve(listeners, CLIENT_PORT))
    return 0
