"""A program that gives one message to Apprise. keel.system.notifiers runs it with Debian's Python.

It imports nothing from keel, because keel may be in a virtual environment. Apprise's own command
would need the URL or the message as an argument, where every user could read it.

The request is JSON on standard input. The output is the problem, or empty after a delivery. It
never quotes Apprise's log, which contains parts of the URL.
"""

import json
import re
import sys
from typing import Any

TYPES = {"critical": "failure", "warning": "warning", "resolved": "success"}
READ_MARKUP = ("Discord", "Guilded", "Mattermost", "Zulip")
"""These services interpret markup, although Apprise sends them plain text."""
FRAME_LENGTH = 32  # for the code block, and for what Apprise puts around the title
MORE = "See 'keel mesh status'."
BRACKETS = str.maketrans("<>", "\u2039\u203a")
"""Apprise turns angle brackets into mentions and links at Slack, even if they are escaped."""


def send(url: str, title: str, body: str, news: str) -> str:
    try:
        import apprise  # type: ignore[import-not-found]
    except ImportError:
        return "Apprise is not installed. Run `apt install apprise`"
    service = apprise.Apprise.instantiate(url)
    if service is None:
        return "Apprise does not accept the URL. `apprise --details` lists the valid forms"
    body = body_for(service, title, body)
    if service.overflow_mode == "upstream":  # The service would reject a long message forever.
        service.overflow_mode = "truncate"
    with apprise.LogCapture(level=apprise.logging.WARNING) as log:
        sender = apprise.Apprise(service)
        is_sent = sender.notify(body, title, notify_type=TYPES[news], body_format="text")
        return "" if is_sent else cause_in(log.getvalue())


def body_for(service: Any, title: str, body: str) -> str:
    """Leave out the lines that do not fit. Apprise would cut a hint, and half a hint can do harm.

    The first line is never a hint, and may be cut.
    """

    def length(text: str) -> int:
        is_html = service.notify_format == "html"  # Apprise then counts each space as "&nbsp;".
        return len(service.escape_html(text, convert_new_lines=True) if is_html else text)

    room = max(0, service.body_maxlen - length(title) - FRAME_LENGTH)
    lines = body.splitlines()
    while length(body) > room and len(lines) > 1:
        lines.pop()
        body = "\n".join((*lines, MORE))
    if service.notify_format == "markdown" or str(service.service_name) in READ_MARKUP:
        return f"```\n{body.translate(BRACKETS)[:room]}\n```"
    return body


def cause_in(log: str) -> str:
    if status := re.search(r"error=(\d{3})\b", log):
        return f"the server responded with status {status[1]}"
    if "connection error" in log.lower():
        return "Apprise could not connect to the server"
    return "Apprise could not deliver the message. `apprise -vv -b test URL` shows the cause"


if __name__ == "__main__":
    sys.path.sort(key=lambda path: path.startswith("/usr/local/"))  # Debian's libraries come first.
    sys.stdout.write(send(**json.load(sys.stdin)))
