"""Times `put` and `get` of keel's client and of etcd3gw, in turns. Arguments: ADDRESS COUNT.

Prints JSON: for each client and call, the CPU time and the median duration in milliseconds.
"""

import json
import statistics
import sys
import time
from collections import defaultdict
from collections.abc import Callable
from ipaddress import IPv6Address

import etcd3gw

from keel import api
from keel.mesh.etcdclient import GatewayClient

address, count = IPv6Address(sys.argv[1]), int(sys.argv[2])
host = api.local_host()
files = api.client_files(host)
ours = GatewayClient(address, files, host.clock)
theirs = etcd3gw.client(
    host=str(address),
    protocol="https",
    ca_cert=str(files.trust),
    cert_cert=str(files.client),
    cert_key=str(files.client),
    api_path="/v3/",
)
value = b"v" * 100
calls: dict[str, Callable[[bytes], object]] = {
    "keel put": lambda key: ours.put(key, value),
    "etcd3gw put": lambda key: theirs.put(key, value),
    "keel get": ours.get,
    "etcd3gw get": theirs.get,
}
for call in calls.values():  # The first call opens the connection.
    call(b"/calls/first")
cpu, wall = defaultdict(list), defaultdict(list)
for number in range(count):
    for name, call in calls.items():
        used, begun = time.process_time(), time.monotonic()
        call(b"/calls/%d" % number)
        cpu[name].append(1000 * (time.process_time() - used))
        wall[name].append(1000 * (time.monotonic() - begun))
figures = {name: (statistics.mean(cpu[name]), statistics.median(wall[name])) for name in calls}
json.dump(figures, sys.stdout)
