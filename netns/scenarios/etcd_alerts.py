"""keel-mesh-alert.service sends alerts to a webhook, a mailbox and a program.

Each channel is notified when an alert is raised, again after a day, and when the alert is resolved.
A reboot repeats nothing. A channel that is down gets its alerts later, and delays no other channel.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from netns import clock, inside
from netns.images import image
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names, node
from netns.scenario import Report
from netns.steps import etcdcluster

NAME = "etcd_alerts"
LINK = "5ms,0ms,0%"
LAYERS = ("mail",)
JOINED = True

A, B, C = EVERYONE = names(3)
SPEC = "/etc/keel/spec.yaml"
PORT = 8080
HOOKED, PAGED, MAILBOX = "/root/hooked", "/var/lib/pages", "/var/mail/root"
PAGER = "/usr/local/sbin/page"
PAGE = f"""\
#!/bin/sh
set -eu
ip -j address show dev wan0 >/dev/null  # a pager may need more than keel's sandbox allows
cat >>{PAGED}
echo >>{PAGED}
"""
CHANNELS = f"""\
monitor:
  channels:
    - {{type: webhook, url: "http://{node(C).hosts[0]}:{PORT}/hook?key=s3cret"}}
    - {{type: mail, to: root@localhost}}
    - type: command  # the shell must receive every $ unchanged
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
"""The limit for all channels in parallel. Three timeouts in sequence would exceed it."""
HOOK = Path(inside.__file__).parent / "webhook.py"
UNITS = ("keel-mesh-etcd.service", "keel-mesh-alert.service")
DATA, AWAY = "/var/lib/keel-etcd/data", "/var/lib/keel-etcd.away"
CODE = "etcd-failed"
ALERT_SECONDS = PATIENCE_SECONDS
REMINDED = ["raised", "reminder", "reminder"]


def run(lab: Lab, report: Report) -> None:
    prepare(lab, report)
    trial(lab, report)
    trial_in_sandbox(lab, report)
    raised(lab, report)
    reminded(lab, report)
    rebooted(lab, report)
    closed(lab, report)


def prepare(lab: Lab, report: Report) -> None:
    """Install a mail server and a pager on a, and start a web server on c."""
    etcdcluster.wait_for_voters(lab, EVERYONE)
    lab.put_tree(A, image.layer("mail") / "repo", "/srv/mail")
    install = "DEBIAN_FRONTEND=noninteractive dpkg -i /srv/mail/*.deb"
    lab.exec(A, ["sh", "-euc", install])
    lab.put(A, PAGER, PAGE, mode=0o755)
    spec = lab.exec(A, ["cat", SPEC]).stdout
    lab.put(A, SPEC, spec + CHANNELS)
    hook(lab, "start")
    report.note("a has a mail server and a pager, and c has a web server")


def hook(lab: Lab, verb: str) -> None:
    lab.put(C, "/root/webhook.py", HOOK.read_text())
    if verb == "stop":
        lab.exec(C, ["systemctl", "stop", "webhook.service"])
        return
    argv = ["python3", "/root/webhook.py", str(PORT), HOOKED]
    lab.exec(C, ["systemd-run", "--quiet", "--collect", "--unit=webhook.service", *argv])
    lab.wait(partial(listens, lab), ALERT_SECONDS, "c's web server")


def listens(lab: Lab) -> bool:
    return f":{PORT} " in lab.exec(C, ["ss", "-Hltn"]).stdout


def trial(lab: Lab, report: Report) -> None:
    """Send a test alert. The first three channels in the spec are unreachable webhooks."""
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
    report.expect(took < LIMIT_SECONDS, "the channels were tried in parallel")
    found = received(lab, "trial")
    report.expect(found == both(["raised"]), f"`keel mesh etcd alert --test`: {found}")
    lab.wait(partial(mailed, lab, "this is a test alert"), ALERT_SECONDS, "the test mail")
    report.note("the test mail is in the mailbox")


def trial_in_sandbox(lab: Lab, report: Report) -> None:
    """Root's shell can read a spec that belongs to another user, but the unit cannot."""
    lab.exec(A, ["sh", "-euc", f"chown nobody: {SPEC}; chmod 600 {SPEC}"])
    done = lab.exec(A, ["keel", "mesh", "etcd", "alert", "--test"], check=False)
    report.expect(done.returncode == 4, f"the test fails like a real alert: {done.stderr}")
    hint = lab.exec(A, ["keel", "spec", "check"]).stderr.split("`")[1]
    lab.exec(A, ["sh", "-euc", hint])
    lab.exec(A, ["keel", "mesh", "etcd", "alert", "--test"])
    report.note(f"the test succeeds after `{hint}`")


def raised(lab: Lab, report: Report) -> None:
    """a's data is moved aside, so the guard refuses to start etcd. That raises one alert."""
    etcdcluster.restart_around(lab, A, f"mv {DATA} {AWAY}")
    tend(lab)
    events(lab, report, ["raised"], "the alert is sent once")
    lab.wait(partial(mailed, lab, f"({CODE})"), ALERT_SECONDS, "the mail")
    output = lab.journal(A, "-u", "keel-*", "-o", "cat")  # any unit may have raised the alert
    logged = output.count('alert: critical: the task "local etcd" failed')
    report.expect(logged == 1, "the journal has the alert once")
    tend(lab)
    events(lab, report, ["raised"], "another pass sends nothing more")
    for unit in UNITS:
        result = lab.exec(A, ["systemctl", "show", "-P", "Result", unit]).stdout.strip()
        report.expect(result == "success", f"a: {unit}: {result}")


def reminded(lab: Lab, report: Report) -> None:
    """Move the clock of keel's units a day ahead, and back again."""
    clock.shift(lab, A, "+25h")
    tend(lab)
    events(lab, report, ["raised", "reminder"], "a reminder is sent a day later")
    clock.restore(lab, A)
    tend(lab)
    events(lab, report, REMINDED, "a time in the future delays no reminder")


def rebooted(lab: Lab, report: Report) -> None:
    lab.reboot(A)
    tend(lab)
    events(lab, report, REMINDED, "a reboot repeats no alert")
    silent = received(lab, "tend-silent")
    report.expect(silent == both([]), "the time offline raises no tend-silent")


def closed(lab: Lab, report: Report) -> None:
    """a's data is restored while c's web server is down. The webhook is notified later."""
    hook(lab, "stop")
    etcdcluster.restart_around(lab, A, f"rm -rf {DATA}; mv {AWAY} {DATA}")
    etcdcluster.wait_for_voters(lab, (A,))
    tend(lab)
    all_events = [*REMINDED, "closed"]
    paged = partial(tends_until, lab, lambda: received(lab, CODE)["command"] == all_events)
    lab.wait(paged, ALERT_SECONDS, "the pager to be notified")
    report.expect(received(lab, CODE)["webhook"] == REMINDED, "only the pager has the resolution")
    lab.wait(partial(failing, lab), ALERT_SECONDS, "a to report the failing webhook")
    hook(lab, "start")
    tend(lab)
    events(lab, report, all_events, "the web server is back, and gets the resolution")
    mail = lab.exec(A, ["cat", MAILBOX]).stdout
    subjects = [one for one in mail.splitlines() if one.startswith("Subject: keel on a: ")]
    report.note(f"a's mailbox: {subjects}")
    report.expect("Subject: keel on a: resolved: " in mail, "the mailbox has the resolution")


def tend(lab: Lab) -> None:
    """Run a tend pass that checks for alerts now, and wait for their delivery."""
    lab.exec(A, ["rm", "-f", "/run/keel/looked"])
    lab.exec(A, ["systemctl", "start", "keel-mesh-etcd.service"])
    lab.wait(lambda: not is_sending(lab), ALERT_SECONDS, "the alert unit to finish")


def tends_until(lab: Lab, holds: Callable[[], bool]) -> bool:
    """Check the condition, after one more pass if necessary.

    A pass that a timer started earlier may have seen the old clock or the old state.
    """
    if not holds():
        tend(lab)
    return holds()


def is_sending(lab: Lab) -> bool:
    """Whether the alert unit is starting or running."""
    argv = ["systemctl", "show", "-P", "ActiveState", "keel-mesh-alert.service"]
    return lab.exec(A, argv).stdout.strip() in {"activating", "active"}


def events(lab: Lab, report: Report, wanted: list[str], what: str) -> None:
    has_events = partial(tends_until, lab, lambda: received(lab, CODE) == both(wanted))
    lab.wait(has_events, ALERT_SECONDS, f"{what}: {wanted}")
    report.note(f"{what}: {', '.join(wanted)}")


def both(wanted: list[str]) -> dict[str, list[str]]:
    return {"webhook": wanted, "command": wanted}


def received(lab: Lab, code: str) -> dict[str, list[str]]:
    """The events of one code that the web server and the pager received, in order."""
    return {
        "webhook": events_in(lab, C, HOOKED, code),
        "command": events_in(lab, A, PAGED, code),
    }


def events_in(lab: Lab, name: Name, path: str, code: str) -> list[str]:
    lines = lab.exec(name, ["cat", path], check=False).stdout.splitlines()
    messages: list[dict[str, Any]] = [json.loads(line) for line in lines if line]
    # A failing channel raises an alert with the same code, and with the subject "alerts".
    return [
        alert["event"]
        for message in messages
        for alert in message["alerts"]
        if alert["code"] == code and alert["subject"] != "alerts"
    ]


def mailed(lab: Lab, text: str) -> bool:
    return text in lab.exec(A, ["cat", MAILBOX], check=False).stdout


def failing(lab: Lab) -> bool:
    """Whether a pass reports the failing channel without revealing its URL."""
    tend(lab)
    output = lab.journal(A, "-u", "keel-*", "-o", "cat")
    return "has accepted no alerts since" in output and "s3cret" not in output
