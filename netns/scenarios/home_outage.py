"""Two members are at home, and the home's internet fails until every member has noticed it.

Both sides name the site instead of dead members. Each member sends at most one message when the
outage begins, and one when it ends. Afterwards the log has one line for the outage.

Then one voter is cut off briefly, and the member without etcd is switched off for the night.
"""

from __future__ import annotations

import json
import re
import time
from pathlib import Path
from typing import Any

from netns import inside
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Family, Name, Nat, names, node
from netns.scenario import Report
from netns.scenarios.sites import output, plug_in_at_home
from netns.steps import alerts, etcdcluster, hints, mesh

A, B, C, D = EVERYONE = names(4)
VOTERS = (A, B, C)

NAME = "home_outage"
MEMBERS = 4
LINK = "5ms,0ms,0%"
FAMILY = Family.IPV4
NAT = {C: Nat.MASQUERADE, D: Nat.MASQUERADE}

PORT = 8080
HOOKED = "/root/hooked"
CHANNELS = f"""\
monitor:
  heartbeat: "http://{node(A).hosts[0]}:{PORT}/heartbeat"
  channels:
    - {{type: webhook, url: "http://{node(A).hosts[0]}:{PORT}/"}}
    - {{type: command, argv: [{alerts.PAGER}]}}
"""
"""The webhook is outside the home, so only the command works there during the outage."""
ALERT_SECONDS = 480.0  # the delay of five minutes, and the samples before and after it
BRIEF_SECONDS = 100.0
EITHER = "either this site is cut off, or that member is down"

Message = dict[str, Any]


def run(lab: Lab, report: Report) -> None:
    prepare(lab)
    lab.cut(C)
    tend(lab, D)  # d still feels well, so it sends a heartbeat, which fails.
    during(lab, report)
    lab.heal(C)
    count_messages(lab, report)
    read_log(lab, report)
    brief_cut(lab, report)
    night(lab, report)


def prepare(lab: Lab) -> None:
    plug_in_at_home(lab)
    mesh.join_all(lab, VOTERS)
    lab.exec(D, [*mesh.JOIN, "--no-etcd"], input=f"{mesh.invite(lab, C)}\n")
    etcdcluster.wait_for_voters(lab, VOTERS)
    mesh.wait_until_whole(lab, EVERYONE)
    lab.put(A, "/root/webhook.py", (Path(inside.__file__).parent / "webhook.py").read_text())
    server = ["python3", "/root/webhook.py", str(PORT), HOOKED]
    lab.exec(A, ["systemd-run", "--quiet", "--collect", "--unit=webhook.service", *server])
    for name in EVERYONE:
        lab.put(name, alerts.PAGER, alerts.PAGE, mode=0o755)
        lab.put(name, alerts.SPEC, lab.exec(name, ["cat", alerts.SPEC]).stdout + CHANNELS)
        lab.exec(name, ["keel", "mesh", "sync"], check=False)  # Each member notes the addresses.


def during(lab: Lab, report: Report) -> None:
    lab.wait(lambda: bool(paged(lab, C)), PATIENCE_SECONDS, "c to page its lost quorum")
    for name in (C, D):
        text = status_with(lab, name, "site-cut-off")
        is_right = "own link is the first suspect" in text and "keel mesh replace" not in text
        # From inside the home, a dead member and a dead link look the same.
        report.expect(all(f"{far} is unreachable: {EITHER}" in text for far in (A, B)), text)
        report.expect(is_right and "is down" not in text.replace(EITHER, ""), f"{name}: {text}")
    text = status_with(lab, A, "site-offline")
    is_right = "the site of c and d is offline. etcd keeps serving" in text
    report.expect(is_right and "is down" not in text, f"{A}: {text}")
    took = lab.wait(
        lambda: all(paged(lab, name) for name in EVERYONE), ALERT_SECONDS, "every member's alert"
    )
    report.note(f"every member has raised its alert after {took:.0f} s more")


def status_with(lab: Lab, name: Name, code: str) -> str:
    lab.wait(lambda: code in output(lab, name, "keel mesh status"), PATIENCE_SECONDS, code)
    return output(lab, name, "keel mesh status")


def count_messages(lab: Lab, report: Report) -> None:
    def is_over(name: Name) -> bool:
        return all(
            events(found)[-1:] == ["closed"] for found in (paged(lab, name), hooked(lab, name))
        )

    lab.wait(lambda: all(map(is_over, EVERYONE)), ALERT_SECONDS, "every member's resolution")
    for name in EVERYONE:  # A further pass must have nothing to add.
        lab.exec(name, ["rm", "-f", "/run/keel/looked"])
        lab.exec(name, ["systemctl", "start", "keel-mesh-etcd.service"])
        lab.exec(name, ["systemctl", "start", "keel-mesh-alert.service"])
    for name in EVERYONE:
        pages, posts = paged(lab, name), hooked(lab, name)
        for message in posts:
            report.note(f"the webhook has from {name}: {message['text']!r}")
        news = [[f"{one['event']} {one['code']}" for one in each["alerts"]] for each in pages]
        report.expect(events(pages) == ["raised", "closed"], f"{name} has paged {news}")
        code = "site-cut-off" if name in (C, D) else "site-offline"
        report.expect(all(code in one["text"] for one in pages), f"both pages of {name} say {code}")
        is_late = name in (C, D) and events(posts) == ["closed"]
        is_right = is_late or events(posts) == ["raised", "closed"]
        report.expect(is_right, f"{name} has posted {events(posts)}")
        texts = [message["text"] for message in posts]
        report.expect("accepted no alerts" not in str(texts), "the webhook hears nothing of itself")
        report.expect("It lasted from" in texts[-1], "the last message has the outage's times")


def events(messages: list[Message]) -> list[str]:
    """Return one word for each message, or several words if the message is mixed."""
    return [" ".join(sorted({one["event"] for one in each["alerts"]})) for each in messages]


def paged(lab: Lab, name: Name) -> list[Message]:
    lines = lab.exec(name, ["cat", alerts.PAGED], check=False).stdout.splitlines()
    return [json.loads(line.partition(" ")[2]) for line in lines]


def hooked(lab: Lab, name: Name) -> list[Message]:
    lines = lab.exec(A, ["cat", HOOKED], check=False).stdout.splitlines()
    return [message for message in map(json.loads, lines) if message["node"] == name]


def whole_log(lab: Lab, name: Name, *options: str) -> str:
    """After an outage, a member refuses requests until its next sync, and the log says so."""
    argv = ["keel", "mesh", "log", "--since", "1h"]
    lab.wait(
        lambda: "could not fetch" not in lab.exec(name, argv).stderr,
        PATIENCE_SECONDS,
        "every member's part of the log",
    )
    return lab.exec(name, [*argv, *options]).stdout


def read_log(lab: Lab, report: Report) -> None:
    for name in (A, C):
        text = whole_log(lab, name)
        report.note(f"the log on {name}:\n{text}")
        lasting = [line for line in text.splitlines()[1:] if line.split()[3] != "-"]
        outage = "the site of c and d was running, but cut off from a and b; etcd kept serving"
        report.expect(len(lasting) == 1 and outage in lasting[0], "the outage is one line")


def brief_cut(lab: Lab, report: Report) -> None:
    """Only b samples its status during the cut, as it may happen with timers of five minutes."""
    timers = ("keel-mesh-etcd.timer", "keel-mesh-sync.timer")
    for name in (A, C, D):
        lab.exec(name, ["systemctl", "stop", *timers, "keel-mesh-etcd-fast.timer"])
    begun = time.monotonic()
    lab.cut(B)
    while time.monotonic() < begun + BRIEF_SECONDS:
        tend(lab, B)
    lab.heal(B)
    mesh.wait_until_whole(lab, EVERYONE)
    etcdcluster.wait_for_voters(lab, VOTERS)
    for name in (A, C, D):
        lab.exec(name, ["systemctl", "start", *timers])
    tend(lab, B)
    document = json.loads(whole_log(lab, A, "--json"))
    texts = [line["text"] for line in document["timeline"]]
    is_reported = any(re.match("b (ha[ds] no contact|(is|was) running, but cut)", t) for t in texts)
    blamed = [text for text in texts if re.search("(is|are|was|were) down|no quorum", text)]
    report.expect(is_reported and not blamed, f"the log has only b's lack of contact: {texts}")


def tend(lab: Lab, name: Name) -> None:
    lab.exec(name, ["rm", "-f", "/run/keel/looked"])
    lab.exec(name, ["systemctl", "start", "keel-mesh-etcd.service"], check=False)


def night(lab: Lab, report: Report) -> None:
    lab.exec(A, ["keel", "mesh", "status", "--wait", "5m"], timeout=ALERT_SECONDS)
    lab.kill(D)
    hints.expect_raised(lab, report, A, "member-down")
    headline = output(lab, A, "keel mesh status").partition(" NAME")[0]
    report.expect("Needs attention. 3 of 4" in headline, f"d is no emergency: {headline}")
    ready = lab.exec(A, ["keel", "mesh", "status", "--wait", "1m"], check=False)
    report.expect(ready.returncode == 0, "`status --wait` does not wait for d")

    def heartbeats() -> int:
        lines = lab.journal(A, "-u", "webhook", "-o", "cat").splitlines()
        return sum(
            line.startswith(f"{node(A).hosts[0]} ") and "/heartbeat" in line for line in lines
        )

    before = heartbeats()
    tend(lab, A)
    lab.wait(lambda: heartbeats() > before, PATIENCE_SECONDS, "a's next heartbeat")
