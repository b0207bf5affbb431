"""A client that uses gRPC's C core and BoringSSL, as the libraries `etcd3` and `aetcd` do."""

from __future__ import annotations

import os
import subprocess
import sys

from netns.etcd.cluster import Network, address
from netns.machines.process import PATIENCE_SECONDS
from tests.etcdpki import make as pki

READ_KEY = """
import sys
import grpc
target, client, trust = sys.argv[1:]
pem = open(client, "rb").read()
at = pem.index(b"-----BEGIN PRIVATE KEY")
credentials = grpc.ssl_channel_credentials(open(trust, "rb").read(), pem[at:], pem[:at])
with grpc.secure_channel(target, credentials) as channel:
    get = channel.unary_unary("/etcdserverpb.KV/Range")
    sys.stdout.buffer.write(get(b"\\x0a\\x03key", timeout=20, wait_for_ready=False))
"""
"""Reads the key `key` (field 1 of a RangeRequest). Runs as a process in the member's namespace."""


def test_grpcio_connects_by_every_name_in_the_server_certificate(cluster: Network) -> None:
    cluster.client("a").put(b"key", b"of-grpcio")
    a = cluster.members["a"]
    hosts = a.scratch / "hosts"
    names = ("a", f"a.{pki.MESH}")
    hosts.write_text("::1 localhost\n" + "".join(f"{a.address} {name}\n" for name in names))
    for where in (f"[{address('a')}]", "[::1]", "localhost", *names):
        words = (f"{where}:2379", str(a.files.client), str(a.files.trust))
        with_names = f'mount --bind {hosts} /etc/hosts && exec "$@"'
        argv = [
            "unshare",
            "-m",
            "sh",
            "-c",
            with_names,
            "sh",
            sys.executable,
            "-c",
            READ_KEY,
            *words,
        ]
        done = subprocess.run(
            a.inside(*argv),
            capture_output=True,
            env={**os.environ, "GRPC_DNS_RESOLVER": "native"},
            timeout=PATIENCE_SECONDS,
        )
        assert b"of-grpcio" in done.stdout, (where, done.stderr.decode()[-1500:])
