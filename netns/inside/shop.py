"""A web service: shop.py ADDRESS PORT. It answers with its host's name.

/ready fails while /run/shop-sick exists. The program does not start while /etc/shop-broken exists.
"""

import socket
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        is_sick = self.path == "/ready" and Path("/run/shop-sick").exists()
        self.send_response(503 if is_sick else 200)
        self.end_headers()
        self.wfile.write(f"{socket.gethostname()}\n".encode())

    def log_message(self, *_: object) -> None:
        pass


class Server(ThreadingHTTPServer):
    address_family = socket.AF_INET6 if ":" in sys.argv[1] else socket.AF_INET
    request_queue_size = 128

    def server_bind(self) -> None:
        """The standard library would look up the host's name here."""
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self.socket.bind(self.server_address)


if Path("/etc/shop-broken").exists():
    sys.exit("the configuration is broken")
Server((sys.argv[1], int(sys.argv[2])), Handler).serve_forever()
