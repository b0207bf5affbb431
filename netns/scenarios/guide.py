"""Follows docs/mesh.md with one edit of one spec, and then replaces the member with that spec.

The new machine answers the join's question on a terminal. Its alerts, its copies and its IPv4
address then work without an edit. c runs the server behind the webhook. Each machine has a
directory of its own in the place of the share.
"""

from __future__ import annotations

import json
import re
from functools import partial
from pathlib import Path

from netns import inside
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names, node
from netns.scenario import Report, ping
from netns.steps import bridges, etcdcluster, hints, manual, mesh, replacing
from netns.steps.alerts import SPEC

NAME = "guide"
LINK = "5ms,0ms,0%"
MEMBERS = 4
PACKAGED_SPEC = True

A, B, C, D = EVERYONE = names(4)
GUIDE = Path(__file__).parents[2] / "docs/mesh.md"
SHARE = "/mnt/nas/keel"
PORT, RECEIVED = 8080, "/root/received"
SECRET = "s3cret"
WEBHOOK = f"http://{node(C).hosts[0]}:{PORT}/{SECRET}"
COMMENT = "# The addresses at which other members reach this node."
JOIN = "TERM=dumb keel mesh join"
TYPING = 'echo "$(cat /root/token)"; while sleep 2; do echo y; done'
"""The join discards what was typed together with the token, so the answer is repeated."""


def run(lab: Lab, report: Report) -> None:
    prepare(lab)
    lab.exec(A, mesh.CREATE)
    for name in (B, C):
        mesh.join(lab, name, mesh.invite(lab, A))
    mesh.wait_for_cluster(lab, (A, B, C))
    etcdcluster.wait_for_voters(lab, (A, B, C))
    store_key(lab, report)
    set_up(lab, report)
    address = bridges.address(lab, A)
    replace(lab, report)
    works_without_an_edit(lab, report, address)


def prepare(lab: Lab) -> None:
    for name in EVERYONE:
        lab.exec(name, ["mkdir", "-p", SHARE])
    lab.put(C, "/root/webhook.py", (Path(inside.__file__).parent / "webhook.py").read_text())
    quiet = "--property=StandardError=null"  # The server logs each path, which is the secret.
    lab.exec(C, ["systemd-run", quiet, "python3", "/root/webhook.py", str(PORT), RECEIVED])


def store_key(lab: Lab, report: Report) -> None:
    """The sync finds the key and its absence, although its sandbox hides /root."""
    sync = ["systemctl", "start", "keel-mesh-sync.service"]
    lab.exec(A, sync)
    warnings = [hints.expect_raised(lab, report, name, "signer-unexported") for name in (A, B, C)]
    report.expect(mesh.KEY_FILE in warnings[0].hint, "a's hint names the file")
    mesh.take_key(lab, A)
    lab.exec(A, sync)
    for warning in warnings:
        warning.expect_cleared()


def set_up(lab: Lab, report: Report) -> None:
    """The lines of the spec and the commands come from the guide's text."""
    chapter = manual.read(GUIDE).partition("## Set up backups and alerts")[2]
    settings, commands, tests = re.findall(r"```\n(.*?)```", chapter, flags=re.DOTALL)[:3]
    spec = lab.exec(A, ["cat", SPEC]).stdout
    spec = spec.replace("network:\n", f"network:\n  ipv4_range: {bridges.RANGE}\n")
    spec += re.sub(r'https://[^"]+', WEBHOOK, settings) + "etcd: {quota_mb: 512}\n"
    lab.put(A, SPEC, spec, mode=0o640)
    for name, line in re.findall(r"(\w)# (.+)", commands):
        report.note(f"{name}# {line}\n{output(lab, Name(name), line)}")
        if name == A:
            lab.wait(lambda: lacks_settings(lab), PATIENCE_SECONDS, "b's status to give the advice")
            report.note(output(lab, B, "keel mesh status"))
    for name in (A, B, C):
        for line in tests.splitlines():
            output(lab, name, line.partition("#")[0])
        report.expect(bool(copies(lab, name)), f"{name} has copied a snapshot")
        report.expect(messages(lab, name) > 0, f"the webhook has a message from {name}")
        report.expect(
            COMMENT in output(lab, name, f"cat {SPEC}"), f"{name}'s spec has its comments"
        )


def replace(lab: Lab, report: Report) -> None:
    replacing.wait_for_copies(lab, (A, B, C))
    replacing.bring_key(lab, B, mesh.recovery_key(lab))
    lab.kill(A)
    lab.put(D, "/root/token", replacing.replace(lab, B, [A], report.note)[A], mode=0o600)
    terminal = f"({TYPING}) | script --quiet --return --command '{JOIN}' /dev/null"
    screen = lab.exec(D, ["sh", "-c", terminal], timeout=mesh.JOIN_SECONDS).stdout
    report.note(f"d# {JOIN}\n{screen}")
    report.expect("Copy the settings of b? [y/N]" in screen, "the join offers b's settings")
    report.expect(SECRET not in screen, "the join shows no secret")
    replacing.expect_whole(lab, report, {A: D, B: B, C: C})


def works_without_an_edit(lab: Lab, report: Report, address: str) -> None:
    report.expect(bool(address) and bridges.address(lab, D) == address, f"the new a has {address}")
    for name in (B, C):
        reaches = partial(answers, lab, name, address)
        lab.wait(reaches, PATIENCE_SECONDS, f"{name} to reach the new a over IPv4")
    before = messages(lab, A)
    output(lab, D, "keel mesh etcd alert --test")
    report.expect(messages(lab, A) > before, "the webhook has a message from the new a")
    output(lab, D, "keel mesh etcd backup now")
    found = copies(lab, D)
    report.expect(
        bool(found) and all(name.endswith(".age") for name in found), f"encrypted: {found}"
    )
    report.expect(output(lab, D, "keel diff") == "", "etcd runs with the copied quota")
    lab.wait(lambda: not lacks_settings(lab), PATIENCE_SECONDS, "b to know the new a's settings")
    for name in (B, C, D):
        logs = output(lab, name, "journalctl --no-pager") + output(lab, name, "keel mesh log -v")
        report.expect(SECRET not in logs, f"no log on {name} has the webhook's secret")


def lacks_settings(lab: Lab) -> bool:
    return any(note["code"].startswith("member-without") for note in mesh.status(lab, B)["advice"])


def output(lab: Lab, name: Name, line: str) -> str:
    done = lab.exec(name, line.split(), timeout=PATIENCE_SECONDS)
    return done.stderr + done.stdout


def answers(lab: Lab, source: Name, address: str) -> bool:
    return bool(ping(lab, source, address, 2, interval=0.2).times_ms)


def copies(lab: Lab, name: Name) -> list[str]:
    return output(lab, name, f"ls {SHARE}").split()


def messages(lab: Lab, member: Name) -> int:
    lines = lab.exec(C, ["cat", RECEIVED], check=False).stdout.splitlines()
    return sum(json.loads(line)["node"] == member for line in lines if line)
