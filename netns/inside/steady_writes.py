"""Starts a write through the local etcd at a fixed interval, until standard input is closed.

Arguments: CA CLIENT PREFIX.

No write waits for an earlier write, so the acknowledgments show when the cluster accepted writes,
regardless of a client's timeout. Prints one line after the first acknowledgment. At the end, prints
as JSON the monotonic time of each acknowledgment, and the number of writes that failed.
"""

import base64
import http.client
import json
import queue
import select
import ssl
import sys
import threading
import time

INTERVAL_SECONDS = 0.05
TIMEOUT_SECONDS = 3

ca, client, prefix = sys.argv[1:]
context = ssl.create_default_context(cafile=ca)
context.load_cert_chain(client)
idle: queue.SimpleQueue[http.client.HTTPSConnection] = queue.SimpleQueue()
acknowledged: list[float] = []


def write(number: int) -> None:
    try:
        connection = idle.get_nowait()
    except queue.Empty:
        connection = http.client.HTTPSConnection(
            "::1", 2379, timeout=TIMEOUT_SECONDS, context=context
        )
    key = base64.b64encode(f"{prefix}{number}".encode()).decode()
    try:
        connection.request("POST", "/v3/kv/put", body=json.dumps({"key": key, "value": key}))
        answer = connection.getresponse()
        answer.read()
    except (OSError, http.client.HTTPException):
        connection.close()
        return
    if answer.status == http.client.OK:
        acknowledged.append(time.monotonic())
    idle.put(connection)


writes: list[threading.Thread] = []
announced = False
while not select.select([sys.stdin], [], [], INTERVAL_SECONDS)[0]:
    writes.append(threading.Thread(target=write, args=(len(writes),)))
    writes[-1].start()
    if acknowledged and not announced:
        print("writing", flush=True)
        announced = True
for thread in writes:
    thread.join()
print(json.dumps({"acknowledged": acknowledged, "failed": len(writes) - len(acknowledged)}))
