"""Opens connections to etcd's client port that never finish a TLS handshake, and keeps them open.

Arguments: HOST COUNT. A third of the clients is silent, a third sends half of its hello, and a
third sends its hello but no certificate. Exits when standard input is closed.
"""

import contextlib
import resource
import socket
import ssl
import sys

host, count = sys.argv[1], int(sys.argv[2])
resource.setrlimit(resource.RLIMIT_NOFILE, (2 * count, 2 * count))

outgoing = ssl.MemoryBIO()
tls = ssl.create_default_context().wrap_bio(ssl.MemoryBIO(), outgoing, server_hostname=host)
with contextlib.suppress(ssl.SSLWantReadError):
    tls.do_handshake()
hello = outgoing.read()
beginnings = (b"", hello[: len(hello) // 2], hello)

clients = [socket.create_connection((host, 2379)) for _ in range(count)]
for number, client in enumerate(clients):
    client.sendall(beginnings[number % len(beginnings)])
sys.stdin.read()
