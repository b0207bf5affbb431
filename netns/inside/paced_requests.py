"""Sends ten requests a second to the local etcd: reads and writes in turn.

Argument: SECONDS. No request waits for an earlier one. Prints as JSON the duration of each request
that succeeded.
"""

import base64
import http.client
import json
import ssl
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

STATE = Path("/var/lib/keel/etcd")
PER_SECOND = 10

context = ssl.create_default_context(cafile=STATE / "trust.pem")
context.load_cert_chain(max(STATE.glob("leaf/*/client.pem"), key=lambda pem: int(pem.parent.name)))
own = threading.local()
took: list[float] = []


def request(number: int) -> None:
    if not hasattr(own, "connection"):
        own.connection = http.client.HTTPSConnection("::1", 2379, timeout=60, context=context)
    key = base64.b64encode(f"paced/{number // 2 % 100}".encode()).decode()
    path, body = ("range", {"key": key}) if number % 2 else ("put", {"key": key, "value": key})
    sent = time.monotonic()
    own.connection.request("POST", f"/v3/kv/{path}", json.dumps(body))
    answer = own.connection.getresponse()
    answer.read()
    if answer.status == http.client.OK:
        took.append(time.monotonic() - sent)


begun = time.monotonic()
requests = []
with ThreadPoolExecutor(100) as pool:
    for number in range(PER_SECOND * int(sys.argv[1])):
        time.sleep(max(0.0, begun + number / PER_SECOND - time.monotonic()))
        requests.append(pool.submit(request, number))
for finished in requests:
    finished.result()
print(json.dumps(took))
