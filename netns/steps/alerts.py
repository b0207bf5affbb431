"""Gives appliances an alert channel that records each alert with the time of its delivery."""

from __future__ import annotations

import json
from dataclasses import dataclass

from netns.machines.lab import Lab
from netns.network.topology import Name

SPEC = "/etc/keel/spec.yaml"
PAGER = "/usr/local/sbin/page"
PAGED = "/var/lib/pages"
PAGE = f"""\
#!/bin/sh
printf '%s %s\\n' "$(date +%s.%N)" "$(cat)" >>{PAGED}
"""
CHANNEL = f"monitor: {{channels: [{{type: command, argv: [{PAGER}]}}]}}\n"


@dataclass(frozen=True, slots=True, kw_only=True)
class Delivered:
    """One alert. `time` is in seconds since the epoch."""

    time: float
    event: str
    code: str
    text: str


def add_channel(lab: Lab, name: Name) -> None:
    lab.put(name, PAGER, PAGE, mode=0o755)
    lab.put(name, SPEC, lab.exec(name, ["cat", SPEC]).stdout + CHANNEL)


def delivered(lab: Lab, name: Name) -> list[Delivered]:
    """Return the alerts that the appliance has sent, in order."""
    found = []
    for line in lab.exec(name, ["cat", PAGED], check=False).stdout.splitlines():
        time, _, document = line.partition(" ")
        found += [
            Delivered(time=float(time), event=one["event"], code=one["code"], text=one["text"])
            for one in json.loads(document)["alerts"]
        ]
    return found
