"""Writes through the local etcd with several clients, each of which waits for its last write.

Arguments: CLIENTS VALUE_BYTES COUNT SECONDS. No write starts after COUNT writes or SECONDS. Prints
as JSON the duration of each write, the failures, and the seconds until the last response.
"""

import base64
import http.client
import itertools
import json
import ssl
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

STATE = Path("/var/lib/keel/etcd")

clients, size, count, seconds = map(int, sys.argv[1:])
context = ssl.create_default_context(cafile=STATE / "trust.pem")
context.load_cert_chain(max(STATE.glob("leaf/*/client.pem"), key=lambda pem: int(pem.parent.name)))
value = base64.b64encode(b"v" * size).decode()
numbers = itertools.count()
took: list[float] = []
failures: list[str] = []


def write(client: int) -> None:
    connection = http.client.HTTPSConnection("::1", 2379, timeout=60, context=context)
    connection.connect()
    key = base64.b64encode(f"client-{client}".encode()).decode()
    request = json.dumps({"key": key, "value": value}).encode()
    while next(numbers) < count and (sent := time.monotonic()) < begun + seconds:
        connection.request("POST", "/v3/kv/put", request)
        answer = connection.getresponse()
        body = answer.read()
        if answer.status == http.client.OK:
            took.append(time.monotonic() - sent)
        else:
            failures.append(body.decode())


begun = time.monotonic()
with ThreadPoolExecutor(clients) as pool:
    list(pool.map(write, range(clients)))
print(json.dumps({"took": took, "failures": failures, "seconds": time.monotonic() - begun}))
