"""Reads the manual's forms of URLs with keel's spec and Debian's Apprise. It sends nothing.

The output is one line for each fault.
"""

import apprise  # type: ignore[import-not-found]

from keel.spec.parse import parse_spec
from keel.system.apprise_program import body_for

URLS: dict[str, dict[str, object]] = {
    "ntfys://ntfy.example/ops": {"mode": "private", "host": "ntfy.example", "topics": ["ops"]},
    "tgram://1234:a-b_C/-100567": {"bot_token": "1234:a-b_C", "targets": [(-100567, None)]},
    "matrixs://me:a%2Fb@chat.example/#ops": {"password": "a/b", "rooms": ["#ops"]},
    "matrixs://token@chat.example/!id:chat.example": {"rooms": ["!id:chat.example"]},
    "pover://user@token": {"body_maxlen": 1024},
}
BODY = "\n".join(["critical: <b> is down", "hint: " + "' ' " * 50] * 7)
"""This is within keel's own limit, but too long for Pushover, and as HTML for Telegram."""

for url, expected in URLS.items():
    spec = parse_spec(f'monitor: {{channels: [{{type: apprise, url: "{url}"}}]}}'.encode())
    service = apprise.Apprise.instantiate(getattr(spec.monitor.channels[0], "url", ""))
    found = {name: getattr(service, name, None) for name in expected}
    if found != expected:
        print(f"{url} is read as {found}")
        continue
    body = body_for(service, "keel on a: critical", BODY)
    sent = apprise.conversion.convert_between("text", service.notify_format, body)
    if len(sent) > service.body_maxlen:
        print(f"Apprise would cut the message for {url}")
