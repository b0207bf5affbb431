"""Writes numbered keys through the local etcd. Arguments: PREFIX FIRST COUNT VALUE_BYTES."""

import base64
import http.client
import json
import ssl
import sys
from pathlib import Path

STATE = Path("/var/lib/keel/etcd")

prefix = sys.argv[1]
first, count, size = map(int, sys.argv[2:])
context = ssl.create_default_context(cafile=STATE / "trust.pem")
context.load_cert_chain(max(STATE.glob("leaf/*/client.pem"), key=lambda pem: int(pem.parent.name)))
connection = http.client.HTTPSConnection("::1", 2379, timeout=30, context=context)
value = base64.b64encode(b"v" * size).decode()
step = max(1, min(128, 500_000 // size))
for start in range(first, first + count, step):
    names = (f"{prefix}{number:07}" for number in range(start, min(start + step, first + count)))
    keys = (base64.b64encode(name.encode()).decode() for name in names)
    puts = [{"requestPut": {"key": key, "value": value}} for key in keys]
    connection.request("POST", "/v3/kv/txn", json.dumps({"success": puts}))
    answer = connection.getresponse()
    body = answer.read()
    if answer.status != 200:
        sys.exit(body.decode())
