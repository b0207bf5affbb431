"""Writes one key again and again through the local etcd. Arguments: CA CLIENT COUNT VALUE_BYTES.

The history is compacted often, so that the database stays small.
"""

import base64
import http.client
import json
import ssl
import sys
from typing import Any

COMPACTED_BYTES = 6_000_000

ca, client = sys.argv[1:3]
count, size = map(int, sys.argv[3:])
context = ssl.create_default_context(cafile=ca)
context.load_cert_chain(client)
connection = http.client.HTTPSConnection("::1", 2379, timeout=60, context=context)


def post(path: str, request: str) -> Any:
    connection.request("POST", f"/v3/kv/{path}", request)
    answer = connection.getresponse()
    body = answer.read()
    if answer.status != http.client.OK:
        sys.exit(body.decode())
    return json.loads(body)


put = json.dumps({"key": "a2V5", "value": base64.b64encode(b"v" * size).decode()})
for number in range(1, count + 1):
    revision = post("put", put)["header"]["revision"]
    if number % (COMPACTED_BYTES // size) == 0:
        post("compaction", json.dumps({"revision": revision}))
