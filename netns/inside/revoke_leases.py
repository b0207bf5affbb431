"""Revokes every lease of the local etcd."""

import json
import ssl
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import urllib3

from keel import api

files = api.client_files(api.local_host())
context = ssl.create_default_context(cafile=files.trust)
context.load_cert_chain(files.client)
connections = urllib3.HTTPSConnectionPool("::1", 2379, maxsize=32, ssl_context=context)


def post(path: str, request: object) -> Any:
    response = connections.request("POST", f"/v3/lease/{path}", json=request)
    if response.status != 200:
        raise SystemExit(response.data.decode())
    return json.loads(response.data)


with ThreadPoolExecutor(32) as pool:
    list(pool.map(lambda lease: post("revoke", lease), post("leases", {}).get("leases", ())))
