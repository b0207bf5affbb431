"""A web server that stands in for ntfy, chat services and a heartbeat. Arguments: PORT FILE.

It appends the path and the JSON of each request that it accepts to the file. Like Slack and
Discord, it rejects a message that lacks its text, or is too long.
"""

import http.server
import json
import sys
from pathlib import Path

TEXTS = {"slack": ("text", 4000), "discord": ("content", 2000)}


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.accept({})

    def do_POST(self) -> None:
        document = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        field, limit = TEXTS.get(self.path.split("/")[1], ("", 0))
        if field and not 0 < len(document.get(field, "")) <= limit:
            self.send_error(400)
        elif document.get("topic", "").startswith("forbidden"):
            self.send_error(403)
        else:
            self.accept(document)

    def accept(self, document: object) -> None:
        with Path(sys.argv[2]).open("a") as file:
            file.write(json.dumps([self.path, document]) + "\n")
        self.send_response(200)
        self.end_headers()


http.server.HTTPServer(("", int(sys.argv[1])), Handler).serve_forever()
