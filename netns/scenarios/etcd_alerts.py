"""keel-mesh-alert.service delivers alerts to a webhook, a mailbox and a program: once when raised,
again after a day, and once when closed. A reboot repeats nothing. A channel that is down gets its
alerts later and delays no other."""

from __future__ import annotations

import json
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from netns import clock, etcdcluster, image, inside
from netns.lab import Lab
from netns.process import PATIENCE_SECONDS
from netns.scenario import Report
from netns.topology import Name, names, node

NAME = "etcd_alerts"
LINK = "125ms,12.5ms,1%"
JOINED = True

A, B, C = EVERYONE = names(3)
SPEC = "/etc/keel/spec.yaml"
PORT = 8080
HOOKED, PAGED, MAILBOX = "/root/hooked", "/var/lib/pages", "/var/mail/root"
PAGER = "/usr/local/sbin/page"
PAGE = f"""\
#!/bin/sh
set -eu
ip -j address show dev wan0 >/dev/null  # as little allowed as a pager may be used to
cat >>{PAGED}
echo >>{PAGED}
"""
CHANNELS = f"""\
monitor:
  channels:
    - {{type: webhook, url: "http://{node(C).hosts[0]}:{PORT}/hook?key=s3cret"}}
    - {{type: mail, to: root@localhost}}
    - type: command  # as a shell is used: what it makes of each $ is its own
      argv: [/bin/sh, -euc, 'm=$(cat); printf %s "${{m}}" | "$0" "$@"', {PAGER}, oncall]
"""
DEAD = "".join(
    f'    - {{type: webhook, url: "http://{node(B).hosts[0]}:{port}"}}\n' for port in (81, 82, 83)
)
"""Webhooks whose packets are all dropped."""
DROP = """\
nft 'add table inet deaf
add chain inet deaf in { type filter hook input priority 0; }
add rule inet deaf in tcp dport 81-83 drop'
"""
LIMIT_SECONDS = 30.0
"""The limit for all channels in parallel; three in sequence would exceed it."""
HOOK = Path(inside.__file__).parent / "webhook.py"
UNITS = ("keel-mesh-etcd.service", "keel-mesh-alert.service")
DATA, AWAY = "/var/lib/keel-etcd/data", "/var/lib/keel-etcd.away"
CODE = "etcd-failed"
TOLD_SECONDS = PATIENCE_SECONDS
REMINDED = ["raised", "reminder", "reminder"]


def run(lab: Lab, report: Report) -> None:
    prepare(lab, report)
    trial(lab, report)
    raised(lab, report)
    reminded(lab, report)
    rebooted(lab, report)
    closed(lab, report)


def prepare(lab: Lab, report: Report) -> None:
    """A mail server and a pager on a, a web server on c."""
    etcdcluster.wait_for_voters(lab, EVERYONE)
    lab.put_tree(A, image.layer("mail") / "repo", "/srv/mail")
    install = "DEBIAN_FRONTEND=noninteractive dpkg -i /srv/mail/*.deb"
    lab.exec(A, ["sh", "-euc", install])
    lab.put(A, PAGER, PAGE, mode=0o755)
    spec = lab.exec(A, ["cat", SPEC]).stdout
    lab.put(A, SPEC, spec + CHANNELS)
    hook(lab, "start")
    report.note("a has a mail server and a pager, c a web server")


def hook(lab: Lab, verb: str) -> None:
    lab.put(C, "/root/webhook.py", HOOK.read_text())
    if verb == "stop":
        lab.exec(C, ["systemctl", "stop", "webhook.service"])
        return
    argv = ["python3", "/root/webhook.py", str(PORT), HOOKED]
    lab.exec(C, ["systemd-run", "--quiet", "--collect", "--unit=webhook.service", *argv])
    lab.wait(partial(listens, lab), TOLD_SECONDS, "c's web server")


def listens(lab: Lab) -> bool:
    return f":{PORT} " in lab.exec(C, ["ss", "-Hltn"]).stdout


def trial(lab: Lab, report: Report) -> None:
    """Three web servers that are silent come before the others in the spec."""
    spec = lab.exec(A, ["cat", SPEC]).stdout
    lab.put(A, SPEC, spec.replace("  channels:\n", f"  channels:\n{DEAD}"))
    lab.exec(B, ["sh", "-euc", DROP])
    began = time.monotonic()
    output = lab.exec(A, ["keel", "mesh", "etcd", "alert", "--test"], check=False).stderr
    took = time.monotonic() - began
    lab.exec(B, ["nft", "delete", "table", "inet", "deaf"])
    lab.put(A, SPEC, spec)
    unreachable = output.count("the server is unreachable")
    report.expect(unreachable == 3, f"three webhooks are unreachable, after {took:.0f} s")
    report.expect(took < LIMIT_SECONDS, "and all were told at once")
    found = told(lab, "trial")
    report.expect(found == both(["raised"]), f"`keel mesh etcd alert --test`: {found}")
    lab.wait(partial(mailed, lab, "this is a test alert"), TOLD_SECONDS, "the trial's mail")
    report.note("and its mail is in the mailbox")


def raised(lab: Lab, report: Report) -> None:
    """a's data is moved away and its guard refuses: one alert, immediately."""
    etcdcluster.restart_around(lab, A, f"mv {DATA} {AWAY}")
    tend(lab)
    events(lab, report, ["raised"], "told once")
    lab.wait(partial(mailed, lab, f"({CODE})"), TOLD_SECONDS, "the mail")
    output = lab.journal(A, "-u", "keel-*", "-o", "cat")  # whichever unit's pass looked first
    logged = output.count('alert: critical: the task "local etcd" failed')
    report.expect(logged == 1, "the journal has the alert once")
    tend(lab)
    events(lab, report, ["raised"], "another pass tells nothing more")
    for unit in UNITS:
        result = lab.exec(A, ["systemctl", "show", "-P", "Result", unit]).stdout.strip()
        report.expect(result == "success", f"a: {unit}: {result}")


def reminded(lab: Lab, report: Report) -> None:
    """A day later, by the clock of keel's units."""
    clock.shift(lab, A, "+25h")
    tend(lab)
    events(lab, report, ["raised", "reminder"], "a day later: reminded")
    clock.restore(lab, A)
    tend(lab)
    events(lab, report, REMINDED, "the clock is right again, and nobody waits for its future")


def rebooted(lab: Lab, report: Report) -> None:
    lab.reboot(A)
    tend(lab)
    events(lab, report, REMINDED, "after a reboot nothing is told again")
    silent = told(lab, "tend-silent")
    report.expect(silent == both([]), "nor that nothing tended it while it was off")


def closed(lab: Lab, report: Report) -> None:
    """Its data is back. c's web server is down meanwhile: it is told later."""
    hook(lab, "stop")
    etcdcluster.restart_around(lab, A, f"rm -rf {DATA}; mv {AWAY} {DATA}")
    etcdcluster.wait_for_voters(lab, (A,))
    tend(lab)
    whole = [*REMINDED, "closed"]
    paged = partial(tends_until, lab, lambda: told(lab, CODE)["command"] == whole)
    lab.wait(paged, TOLD_SECONDS, "the pager to be told")
    report.expect(told(lab, CODE)["webhook"] == REMINDED, "over: the pager is told, the web not")
    lab.wait(partial(failing, lab), TOLD_SECONDS, "the web server's silence to be a failure")
    hook(lab, "start")
    tend(lab)
    events(lab, report, whole, "the web server is back: told that it is over")
    mail = lab.exec(A, ["cat", MAILBOX]).stdout
    subjects = [one for one in mail.splitlines() if one.startswith("Subject: keel on a: ")]
    report.note(f"a's mailbox: {subjects}")
    report.expect("Subject: keel on a: resolved: " in mail, "the mailbox has the resolution")


def tend(lab: Lab) -> None:
    """Run a tend pass that checks for alerts now, and wait for their delivery."""
    lab.exec(A, ["rm", "-f", "/run/keel/looked"])
    lab.exec(A, ["systemctl", "start", "keel-mesh-etcd.service"])
    lab.wait(lambda: not told_now(lab), TOLD_SECONDS, "the alert's unit to end")


def tends_until(lab: Lab, holds: Callable[[], bool]) -> bool:
    """Check the condition, after one more pass if need be: a pass that a timer started earlier may
    have seen the old clock or state."""
    if not holds():
        tend(lab)
    return holds()


def told_now(lab: Lab) -> bool:
    """Whether the alert unit is starting or running."""
    argv = ["systemctl", "show", "-P", "ActiveState", "keel-mesh-alert.service"]
    return lab.exec(A, argv).stdout.strip() in {"activating", "active"}


def events(lab: Lab, report: Report, wanted: list[str], what: str) -> None:
    told_so = partial(tends_until, lab, lambda: told(lab, CODE) == both(wanted))
    lab.wait(told_so, TOLD_SECONDS, f"{what}: {wanted}")
    report.expect(True, f"{what}: {', '.join(wanted)}")


def both(wanted: list[str]) -> dict[str, list[str]]:
    return {"webhook": wanted, "command": wanted}


def told(lab: Lab, code: str) -> dict[str, list[str]]:
    """The events of one code that the web server and the pager received, in order."""
    return {
        "webhook": events_in(lab, C, HOOKED, code),
        "command": events_in(lab, A, PAGED, code),
    }


def events_in(lab: Lab, name: Name, path: str, code: str) -> list[str]:
    lines = lab.exec(name, ["cat", path], check=False).stdout.splitlines()
    messages: list[dict[str, Any]] = [json.loads(line) for line in lines if line]
    return [
        alert["event"]
        for message in messages
        for alert in message["alerts"]
        if alert["code"] == code and alert["subject"] != "alerts"  # who takes none is told of, too
    ]


def mailed(lab: Lab, text: str) -> bool:
    return text in lab.exec(A, ["cat", MAILBOX], check=False).stdout


def failing(lab: Lab) -> bool:
    """Whether a pass reports the failing channel without revealing its URL."""
    tend(lab)
    output = lab.journal(A, "-u", "keel-*", "-o", "cat")
    return "has accepted no alerts since" in output and "s3cret" not in output
