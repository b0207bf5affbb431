"""A web server that appends the body of each POST request to a file. Arguments: PORT FILE.

It only logs a GET request.
"""

import http.server
import sys
from pathlib import Path


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(204)
        self.end_headers()

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        with Path(sys.argv[2]).open("ab") as file:
            file.write(body + b"\n")
        self.send_response(204)
        self.end_headers()


http.server.HTTPServer(("", int(sys.argv[1])), Handler).serve_forever()
