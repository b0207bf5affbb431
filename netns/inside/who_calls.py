"""`who_calls.py PORT` answers each HTTP request with the client's address, followed by its body."""

import socket
import sys
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(200)
        self.end_headers()
        self.wfile.write(self.client_address[0].removeprefix("::ffff:").encode() + body)


class Server(ThreadingTCPServer):
    address_family = socket.AF_INET6  # The socket accepts IPv4 too.


Server(("::", int(sys.argv[1])), Handler).serve_forever()
