"""Rewrites one key through the local etcd at a fixed rate, until standard input is closed.

Arguments: CA CLIENT PER_SECOND VALUE_BYTES. No write waits for an earlier write, and none is
repeated. At the end, prints the number of acknowledged writes and the errors as JSON.
"""

import base64
import http.client
import json
import select
import ssl
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

TIMEOUT_SECONDS = 30
CLIENTS = 64

ca, client, per_second, size = sys.argv[1:]
context = ssl.create_default_context(cafile=ca)
context.load_cert_chain(client)
key, value = (base64.b64encode(raw).decode() for raw in (b"rewritten", b"v" * int(size)))
own = threading.local()


def write() -> str | None:
    """Return the error, or None if etcd has acknowledged the write."""
    if not hasattr(own, "connection"):
        own.connection = http.client.HTTPSConnection(
            "::1", 2379, timeout=TIMEOUT_SECONDS, context=context
        )
    try:
        own.connection.request("POST", "/v3/kv/put", json.dumps({"key": key, "value": value}))
        answer = own.connection.getresponse()
        body = answer.read()
    except (OSError, http.client.HTTPException) as error:
        own.connection.close()
        return f"{type(error).__name__}: {error}"
    return None if answer.status == http.client.OK else body.decode("utf-8", "replace")


writes = []
due = time.monotonic()
with ThreadPoolExecutor(CLIENTS) as pool:
    while not select.select([sys.stdin], [], [], max(0.0, due - time.monotonic()))[0]:
        writes.append(pool.submit(write))
        due += 1 / float(per_second)
errors = [error for one in writes if (error := one.result())]
print(json.dumps({"acknowledged": len(writes) - len(errors), "errors": errors}))
