"""etcd's port for metrics has no TLS, and any user can take it while etcd is stopped."""

from __future__ import annotations

import os
import socket
from pathlib import Path

import pytest

from keel.mesh.etcdclient import ClientFiles, GatewayClient, Ports
from keel.results.errors import EtcdError
from keel.system.clock import SystemClock
from keel.values.types import LOCALHOST


def test_metrics_from_another_users_port_are_not_read(tmp_path: Path) -> None:
    os.seteuid(65534)
    try:
        listener = socket.create_server(("::1", 0), family=socket.AF_INET6)
    finally:
        os.seteuid(0)
    files = ClientFiles(client=tmp_path, member=tmp_path, trust=tmp_path)
    ports = Ports(metrics=listener.getsockname()[1])
    with listener, pytest.raises(EtcdError, match="does not belong to the user etcd"):
        GatewayClient(LOCALHOST, files, SystemClock(), ports=ports).transfers(timeout_seconds=5)
