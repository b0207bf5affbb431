"""Sends malformed and oversized requests to another member's channel.

Argument: that member's address. Prints a JSON object that maps each attempt to the HTTP status of
the response, or to "closed".
"""

from __future__ import annotations

import http.client
import json
import os
import socket
import sys
import time

PORT = 4780
SECONDS = 60
PATHS = ("/v1/hello", "/v1/roster", "/v1/etcd", "/v1/join", "/elsewhere")
BOUND = 256 << 10


def post(address: str, path: str, body: bytes) -> str:
    connection = http.client.HTTPConnection(address, PORT, timeout=SECONDS)
    try:
        connection.request("POST", path, body)
        return str(connection.getresponse().status)
    except (OSError, http.client.HTTPException):
        return "closed"
    finally:
        connection.close()


def raw(address: str, data: bytes) -> str:
    """Send bytes that need not be HTTP, and return the status of the response."""
    with socket.create_connection((address, PORT), timeout=SECONDS) as plain:
        try:
            plain.sendall(data)
            answer = plain.recv(64)
        except OSError:
            return "closed"
    words = answer.split()
    return words[1].decode("ascii", "replace") if len(words) > 1 else "closed"


def attempts(address: str) -> dict[str, str]:
    noise = os.urandom(4096)
    document = {}
    for path in PATHS:
        document[f"random bytes to {path}"] = post(address, path, noise)
        document[f"an empty body to {path}"] = post(address, path, b"")
        document[f"nested brackets to {path}"] = post(address, path, b"[" * 100_000)
        document[f"an oversized body to {path}"] = post(address, path, bytes(BOUND + 1))
        time.sleep(1)  # Stay within the channel's rate limit.
    document["sixteen megabytes"] = post(address, PATHS[0], bytes(16 << 20))
    document["a false Content-Length"] = raw(
        address,
        b"POST /v1/hello HTTP/1.1\r\nHost: x\r\nContent-Length: 99999999999\r\n\r\n" + noise,
    )
    document["an unterminated header"] = raw(
        address, b"POST /v1/hello HTTP/1.1\r\nX: " + b"a" * 100_000
    )
    document["no HTTP"] = raw(address, noise + b"\r\n\r\n")
    return document


if __name__ == "__main__":
    print(json.dumps(attempts(sys.argv[1])))
