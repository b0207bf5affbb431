"""Collects what a member logs while a client sends it ten requests a second."""

from __future__ import annotations

import json
from pathlib import Path

from netns import inside
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name
from netns.scenario import Failed

REQUESTS = Path(inside.__file__).parent / "paced_requests.py"
PER_SECOND = 10


def logged_under_load(lab: Lab, name: Name, seconds: int) -> tuple[str, list[float]]:
    """Return the member's whole journal during the requests, and the duration of each request."""
    since = lab.exec(name, ["date", "+@%s.%6N"]).stdout.strip()
    argv = ["python3", "-", str(seconds)]
    done = lab.exec(name, argv, input=REQUESTS.read_text(), timeout=seconds + PATIENCE_SECONDS)
    took = json.loads(done.stdout)
    if len(took) != PER_SECOND * seconds:
        raise Failed(f"only {len(took)} of {PER_SECOND * seconds} requests have succeeded")
    lab.exec(name, ["journalctl", "--sync"])
    return lab.journal(name, "--quiet", "--output=cat", "--since", since), took
