"""Writes keys that each have their own lease through the local etcd. Arguments: PREFIX COUNT."""

import sys
from concurrent.futures import ThreadPoolExecutor

from keel import api
from keel.mesh.etcdclient import GatewayClient, KeyValue

SECONDS = 36_000

prefix, count = sys.argv[1], int(sys.argv[2])
host = api.local_host()
client = GatewayClient(api.load_node(host).address, api.client_files(host), host.clock)


def write(lease: int) -> None:
    client.grant_lease(lease, SECONDS)
    key = f"{prefix}{lease:07}".encode()
    client.write_keys([KeyValue(key=key, value=b"v" * 100, lease=lease)], ())


with ThreadPoolExecutor(32) as pool:
    list(pool.map(write, range(1, count + 1)))
