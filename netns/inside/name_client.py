"""Sends requests to a name: name_client.py NAME PORT. Prints a line for each request.

Each request goes to one random address of the name, and is never repeated.
"""

import random
import socket
import sys
import threading
import time

NAME, PORT = sys.argv[1], int(sys.argv[2])


def request() -> None:
    try:
        family, kind, _, _, address = random.choice(
            socket.getaddrinfo(NAME, PORT, type=socket.SOCK_STREAM)
        )
        with socket.socket(family, kind) as sock:
            sock.settimeout(30)
            sock.connect(address)
            sock.sendall(b"GET / HTTP/1.0\r\n\r\n")
            result = "ok " + sock.makefile().read().split()[-1]
    except (OSError, IndexError) as error:
        result = f"failed at {time.strftime('%T')}: {error!r}"
    sys.stdout.write(f"{result}\n")
    sys.stdout.flush()


while True:
    threading.Thread(target=request).start()
    time.sleep(0.25)
