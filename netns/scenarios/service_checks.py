"""A plugin from Debian raises and resolves an alert, which Debian's Apprise delivers to a server.

a has the checks, and lacks the package keel-overlay-etcd. b runs the service that a checks, and the
server that stands in for the outside services. Only keel's timers raise and resolve the alert, so
the scenario waits for about ten minutes. At the end, both members lose their power.
"""

from __future__ import annotations

import json
import time
from functools import partial
from pathlib import Path
from typing import Any

from netns import inside
from netns.images import image
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Mode, names, node
from netns.scenario import Report
from netns.steps import alerts, hints, mesh
from netns.steps.alerts import SPEC

NAME = "service_checks"
LINK = "5ms,0ms,0%"
LAYERS = ("monitoring",)
MEMBERS = 2
MODE = Mode.CLOUD

A, B = EVERYONE = names(2)
CODE = "check-failed"
CHECKS = "/etc/keel/checks.d"
PLUGINS = "/usr/lib/nagios/plugins"
RECEIVED = "/root/received"
PORT = 8080
SERVER = f"{node(B).hosts[0]}:{PORT}"
NTFY, MATTERMOST = "/", "/hooks/s3cret"  # the paths that Apprise requests
SLACK, DISCORD, HEARTBEAT = "/slack/s3cret", "/discord/s3cret", "/ping/s3cret"
MONITOR = f"""\
monitor:
  heartbeat: "http://{SERVER}{HEARTBEAT}"
  channels:
    - {{type: apprise, url: "ntfy://{SERVER}/s3cret?mode=private"}}
    - {{type: apprise, url: "mmost://{SERVER}/s3cret"}}
    - {{type: webhook, url: "http://{SERVER}{SLACK}"}}
    - {{type: webhook, url: "http://{SERVER}{DISCORD}"}}
"""
WRONG_URLS = {
    f"ntfy://{SERVER}/forbidden-s3cret?mode=private": "the server responded with status 403",
    f"ntfy://{node(B).hosts[0]}:81/s3cret?mode=private": "could not connect to the server",
    "pigeon://s3cret": "Apprise does not accept the URL",
}
ODD_CHECKS = {
    # name: (the file, the state, a part of the text)
    "hangs": ("#!/bin/sh\ntrap '' TERM; echo OK; sleep 9999", "unknown", "timed out"),
    "forks": ("#!/bin/sh\ntrap '' TERM; sleep 997 & echo fine", "ok", "fine"),
    "killed": ("#!/bin/sh\necho OK; kill $$", "unknown", "failed with status"),
    "no-interpreter": ("echo OK", "unknown", "cannot be executed"),
    "no-plugin": (f"#!/bin/sh\nexec {PLUGINS}/check_nothing", "unknown", "not found"),
    "warns": ("#!/bin/sh\nprintf 'slow\\033[2J|time=3s\\nmore'; exit 1", "warning", "slow [2J"),
    "foreign": ("#!/bin/sh\ntouch /root/ran", "unknown", "owned by nobody"),
}
TEST = ["keel", "mesh", "etcd", "alert", "--test"]
ALERT_SECONDS = 600.0 + PATIENCE_SECONDS
POWER_CUT_SECONDS = 240.0  # keel takes a much shorter time for a reboot.


def run(lab: Lab, report: Report) -> None:
    lab.exec(A, ["dpkg", "--purge", "keel-overlay-etcd"])
    mesh.create(lab, A)
    mesh.join(lab, B, mesh.invite(lab, A))
    lab.put(B, "/root/receivers.py", (Path(inside.__file__).parent / "receivers.py").read_text())
    lab.exec(B, ["systemd-run", "python3", "/root/receivers.py", str(PORT), RECEIVED])
    set_up_channels(lab, report)
    read_urls(lab, report)
    odd_checks(lab, report)
    named_after_its_service(lab, report)
    healthy(lab, report)
    outage(lab, report)
    morning_after(lab, report)
    power_cut(lab, report)


def set_up_channels(lab: Lab, report: Report) -> None:
    spec = lab.exec(A, ["cat", SPEC]).stdout + MONITOR
    wrong = "".join(f'    - {{type: apprise, url: "{url}"}}\n' for url in WRONG_URLS)
    lab.put(A, SPEC, spec + wrong)
    errors = lab.exec(A, TEST, check=False).stderr
    report.expect("`apt install apprise`" in errors, "the test names the missing package")
    lab.put_tree(A, image.layer("monitoring") / "repo", "/srv/monitoring")
    lab.exec(A, ["sh", "-euc", "DEBIAN_FRONTEND=noninteractive dpkg -i /srv/monitoring/*.deb"])
    errors = lab.exec(A, [*TEST, "-v"], check=False).stderr
    report.note("\n".join(line for line in errors.splitlines() if line.startswith("keel: ")))
    for cause in WRONG_URLS.values():
        report.expect(cause in errors, f"the test names the cause: {cause}")
    report.expect("s3cret" not in errors, "no error and no command line has a secret")
    lab.put(A, SPEC, spec)
    for path in (NTFY, MATTERMOST, SLACK, DISCORD, HEARTBEAT):
        report.expect(bool(received(lab, path)), f"the test reached {path}")


def read_urls(lab: Lab, report: Report) -> None:
    program = (Path(inside.__file__).parent / "apprise_urls.py").read_text()
    faults = lab.exec(A, ["python3", "-"], input=program).stdout
    report.expect(not faults, f"Apprise reads the manual's URLs: {faults!r}")


def odd_checks(lab: Lab, report: Report) -> None:
    lab.exec(B, ["install", "-d", CHECKS])
    for name, (script, _, _) in ODD_CHECKS.items():
        lab.put(B, f"{CHECKS}/{name}", f"{script}\n", mode=0o644)
    lab.exec(B, ["sh", "-euc", f"chown nobody {CHECKS}/foreign; chmod 755 {CHECKS}/*"])
    done = lab.exec(B, ["keel", "mesh", "checks", "--json"], check=False)
    results = {one["name"]: one for one in json.loads(done.stdout)["checks"]}
    for name, (_, state, text) in ODD_CHECKS.items():
        found = results[name]
        report.expect(found["state"] == state and text in found["text"], str(found))
    has_run = lab.exec(B, ["test", "-e", "/root/ran"], check=False).returncode == 0
    report.expect(not has_run, "another user's file was not run")
    lab.exec(B, ["rm", "-r", CHECKS])


def named_after_its_service(lab: Lab, report: Report) -> None:
    def state() -> str:
        done = lab.exec(A, ["keel", "mesh", "checks", "--json"], check=False)
        (result,) = json.loads(done.stdout)["checks"]
        return f"{result['state']}: {result['text']}"

    lab.exec(A, ["install", "-d", CHECKS])
    script = f"#!/bin/sh\nexec {PLUGINS}/check_procs -c 1: -a sleeper\n"
    lab.put(A, f"{CHECKS}/sleeper", script, mode=0o755)
    lab.exec(A, ["ln", "-s", "/usr/bin/sleep", "/root/sleeper"])
    lab.exec(A, ["systemd-run", "--service-type=exec", "--unit=sleeper", "/root/sleeper", "999"])
    report.expect((found := state()).startswith("ok"), f"the service runs: {found}")
    lab.exec(A, ["systemctl", "stop", "sleeper"])
    report.expect((found := state()).startswith("critical"), f"the service is dead: {found}")
    lab.exec(A, ["rm", "-r", CHECKS])


def start_service(lab: Lab) -> None:
    server = ["python3", "-m", "http.server", "--bind", "::", "--directory", "/srv", "8008"]
    lab.exec(B, ["systemd-run", "--collect", "--unit=shop.service", *server])


def healthy(lab: Lab, report: Report) -> None:
    start_service(lab)
    lab.exec(A, ["install", "-d", CHECKS])
    script = f"#!/bin/sh\nexec {PLUGINS}/check_tcp -H b.keel -p 8008\n"
    lab.put(A, f"{CHECKS}/shop", script, mode=0o755)
    lab.exec(A, ["ln", "-s", f"{PLUGINS}/check_procs", f"{CHECKS}/processes"])
    report.note(lab.exec(A, ["keel", "mesh", "checks", "--wait", "1m"]).stdout)
    report.expect(hints.codes(lab, A) == [], "checks that pass cause no warning")
    before = len(received(lab, HEARTBEAT))
    since = lab.exec(A, ["date", "+@%s.%6N"]).stdout.strip()
    for unit in ("sync", "checks", "etcd", "alert"):
        lab.exec(A, ["rm", "-f", "/run/keel/looked"])
        lab.exec(A, ["systemctl", "start", f"keel-mesh-{unit}.service"])
    lab.wait(partial(has_heartbeat, lab, before), PATIENCE_SECONDS, "a heartbeat")
    lab.exec(A, ["journalctl", "--sync"])
    units = ("-u", "keel-mesh-checks", "-u", "keel-mesh-alert", "-u", "run-*")
    logged = lab.journal(A, "--quiet", *units, "-o", "cat", "--since", since)
    report.expect(not logged, f"checks and heartbeats log nothing: {logged!r}")


def outage(lab: Lab, report: Report) -> None:
    lab.exec(B, ["systemctl", "stop", "shop.service"])
    warning = hints.expect_raised(lab, report, A, CODE)
    heartbeats = len(received(lab, HEARTBEAT))
    expect_message(lab, report, "critical")
    report.expect(not has_heartbeat(lab, heartbeats), "the heartbeat has stopped")
    start_service(lab)
    lab.wait(lambda: ":8008 " in lab.exec(B, ["ss", "-Hltn"]).stdout, PATIENCE_SECONDS, "the shop")
    warning.type("keel mesh checks")
    warning.expect_cleared()
    expect_message(lab, report, "resolved: no longer true")
    lab.wait(partial(has_heartbeat, lab, heartbeats), PATIENCE_SECONDS, "the heartbeat's return")


def expect_message(lab: Lab, report: Report, news: str) -> None:
    def messages(path: str, field: str) -> list[str]:
        texts = (document[field] for document in received(lab, path))
        return [text for text in texts if f"{news}: the check shop" in text]

    def has_arrived(path: str, field: str) -> bool:
        return bool(messages(path, field))

    fields = {NTFY: "message", MATTERMOST: "text", SLACK: "text", DISCORD: "content"}
    for path, field in fields.items():
        took = lab.wait(partial(has_arrived, path, field), ALERT_SECONDS, f"{news} at {path}")
        (text,) = messages(path, field)
        is_code_block = text.endswith("\n```")
        report.expect(is_code_block == (path != NTFY), f"{path} after {took:.0f} s: {text!r}")


def morning_after(lab: Lab, report: Report) -> None:
    log = json.loads(lab.exec(B, ["keel", "mesh", "log", "--json"]).stdout)["events"]
    alerts = [one["alert"] for one in log if one["node"] == A and one["alert"]]
    events = [alert["event"] for alert in alerts if alert["code"] == CODE]
    report.expect(events == ["raised", "closed"], f"b's log has the alert of a: {events}")
    report.expect("s3cret" not in lab.journal(A, "-o", "verbose"), "a's journal has no secret")
    processes = lab.exec(B, ["ps", "-eo", "args"]).stdout
    report.expect("sleep 9999" not in processes, "the check that hung has left no process")


def power_cut(lab: Lab, report: Report) -> None:
    """b's server is gone after the boot, so a command takes the message."""

    def is_reported() -> bool:
        lab.exec(A, ["rm", "-f", "/run/keel/looked"])
        for name, unit in ((B, "sync"), (A, "sync"), (A, "etcd")):
            lab.exec(name, ["systemctl", "start", f"keel-mesh-{unit}.service"], check=False)
        return "mesh-down" in [alert.code for alert in alerts.delivered(lab, A)]

    lab.put(A, SPEC, lab.exec(A, ["cat", SPEC]).stdout.replace(MONITOR, ""))
    alerts.add_channel(lab, A)
    for name in EVERYONE:
        lab.exec(name, ["keel", "mesh", "sync"])
    lab.kill(*EVERYONE)
    time.sleep(POWER_CUT_SECONDS)
    lab.start(*EVERYONE)
    lab.wait(is_reported, PATIENCE_SECONDS, "the message about the power cut")
    report.note(str(alerts.delivered(lab, A)))
    log = lab.exec(B, ["keel", "mesh", "log"]).stdout
    report.expect("a and b were down at the same time" in log, f"the log has the outage:\n{log}")


def has_heartbeat(lab: Lab, before: int) -> bool:
    return len(received(lab, HEARTBEAT)) > before


def received(lab: Lab, path: str) -> list[dict[str, Any]]:
    lines = lab.exec(B, ["cat", RECEIVED], check=False).stdout.splitlines()
    return [document for where, document in map(json.loads, lines) if where == path]
