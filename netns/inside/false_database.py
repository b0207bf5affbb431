"""Listens on ports, and asks each client of PostgreSQL for its password in clear text.

Arguments: FILE PORT... The file gets a line for each connection, and one for each password.
The program goes into the background when it listens.
"""

import os
import socket
import struct
import sys
import threading
from contextlib import suppress
from typing import TextIO

STARTUP = struct.pack("!hh", 3, 0)
ENCRYPTION_REQUEST = struct.pack("!h", 1234)
ASK_FOR_CLEAR_TEXT = b"R" + struct.pack("!ii", 8, 3)


def converse(client: socket.socket, port: int, heard: TextIO) -> None:
    heard.write(f"{port} connection\n")
    with client, suppress(OSError):
        while (message := client.recv(1024))[4:6] == ENCRYPTION_REQUEST:
            client.sendall(b"N")
        if message[4:8] == STARTUP:
            client.sendall(ASK_FOR_CLEAR_TEXT)
            if (answer := client.recv(1024)).startswith(b"p"):
                heard.write(f"{port} password of {len(answer) - 6} bytes\n")


def serve(server: socket.socket, heard: TextIO) -> None:
    while True:
        arguments = (server.accept()[0], server.getsockname()[1], heard)
        threading.Thread(target=converse, args=arguments).start()


def main(path: str, *ports: str) -> None:
    servers = [
        socket.create_server(("::", int(port)), family=socket.AF_INET6, dualstack_ipv6=True)
        for port in ports
    ]
    with open(path, "w", buffering=1) as heard:
        if os.fork() == 0:
            for server in servers:
                threading.Thread(target=serve, args=(server, heard)).start()
            threading.Event().wait()


if __name__ == "__main__":
    main(*sys.argv[1:])
