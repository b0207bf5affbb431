"""Replaces and moves the signer.

The signer's machine is lost. Another member becomes the signer from an export, and no etcd
restarts. The old machine returns as an ordinary member, and warns about its copy of the keys. Then
`signer move` moves the keys back to that machine. The same happens with the recovery key.

Finally the signer is lost with its keys. Another member creates a new root, with the commands that
the hint names.
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from functools import partial
from typing import Any

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import etcdcluster, mesh, replacing

NAME = "etcd_signer"
LINK = "5ms,0ms,0%"

EVERYONE = names(3)
A, B, C = EVERYONE
MIXED = (B,)
SIGNER = ["keel", "mesh", "etcd", "signer"]
KEYS = "/root/signer.export"
WORDS = "four random words are easy\n"
PHASE_SECONDS = 600.0
BY_STDIN = ["--passphrase-file", "-"]
PROVIDE = ["keel", "mesh", "etcd", "credentials", "backup", "--owner", "backup"]


def run(lab: Lab, report: Report) -> None:
    mesh.join_all(lab, EVERYONE, with_key=False)
    etcdcluster.wait_for_voters(lab, EVERYONE)
    lab.exec(A, [*SIGNER, "export", KEYS, *BY_STDIN], input=WORDS)
    keys = lab.exec(A, ["base64", KEYS]).stdout
    lab.exec(B, ["sh", "-euc", f"base64 -d >{KEYS}"], input=keys)
    take_over(lab, report, [KEYS, *BY_STDIN])
    lost = "systemctl stop etcd.service; rm -r /var/lib/keel-etcd/data/member"
    lab.exec(C, etcdcluster.without_passes("sh", "-euc", lost))
    lab.exec(C, ["keel", "mesh", "etcd", "recover"])
    etcdcluster.wait_for_voters(lab, EVERYONE)
    report.note("the new signer has replaced c in the cluster")
    move_back(lab, report)
    etcdcluster.expect_one_cluster(lab, report, EVERYONE, "moved")
    replacing.bring_key(lab, B, replacing.create_key(lab, A, report.note))
    take_over(lab, report, [replacing.KEY_FILE])
    move_back(lab, report)
    gone_with_its_keys(lab, report)


def take_over(lab: Lab, report: Report, source: Sequence[str]) -> None:
    pids = {name: main_pid(lab, name) for name in (B, C)}
    lab.kill(A)
    output = lab.exec(B, [*SIGNER, "replace", "--from", *source], input=WORDS).stdout
    replaced = output == "Made this node the signer instead of a.\n"
    report.expect(replaced, f"a is offline, and b has opened {source[0]}: {output.strip()}")
    lab.wait(partial(signs, lab, C, B), PATIENCE_SECONDS, "c to accept b as the signer")
    lab.wait(partial(provided, lab, C), PATIENCE_SECONDS, "b to sign for c")
    report.note("b signs a certificate for a program on c")
    same = {name: main_pid(lab, name) for name in (B, C)} == pids
    report.expect(same, "no etcd was restarted")
    comes_back(lab, report)


def move_back(lab: Lab, report: Report) -> None:
    output = lab.exec(B, [*SIGNER, "move", A]).stdout
    report.expect(output == "The signer is now a.\n", f"b moves the keys to a: {output.strip()}")
    for name in EVERYONE:
        lab.wait(
            partial(signs, lab, name, A), PATIENCE_SECONDS, f"{name} to accept a as the signer"
        )
    lab.exec(C, [*PROVIDE[:-2], "--revoke"])
    # A new signer postpones the revocation until it has caught up.
    lab.wait(partial(is_revoked, lab), PATIENCE_SECONDS, "a to revoke the certificate of c")


def gone_with_its_keys(lab: Lab, report: Report) -> None:
    lab.kill(A)
    lab.exec(B, ["keel", "mesh", "remove", A, "--key", replacing.KEY_FILE, "--confirm", A])
    refusal = json.loads(lab.exec(B, [*SIGNER, "replace", "--json"], check=False).stdout)
    report.note(f"a is removed, and the recovery key is lost: {refusal['remedy']}")
    command, name = re.findall(r"`(keel mesh trust add [^`]+)` on (\w+)", refusal["remedy"])[0]
    lab.exec(Name(name), command.split())
    lab.wait(partial(makes_root, lab), PATIENCE_SECONDS, "b to create a root")
    for step, phase in ((), "switched"), (("drop-old",), "idle"):
        argv = ["keel", "mesh", "etcd", "rotate-ca", *step, "--follow", "--json"]
        found = json.loads(lab.exec(B, argv, timeout=PHASE_SECONDS).stdout)
        report.expect(found["phase"] == phase, f"b has a new root: {found}")
    lab.wait(partial(provided, lab, C), PATIENCE_SECONDS, "b to sign for c")
    etcdcluster.expect_one_cluster(lab, report, (B, C), "new root")


def makes_root(lab: Lab) -> bool:
    return lab.exec(B, [*SIGNER, "replace"], check=False).returncode == 0


def comes_back(lab: Lab, report: Report) -> None:
    lab.start(A)
    lab.wait(partial(warned, lab), PATIENCE_SECONDS, "a to warn that b is the signer")
    etcdcluster.wait_for_voters(lab, EVERYONE)
    lab.exec(A, [*SIGNER, "move", B])
    left = lab.exec(A, ["ls", "/var/lib/keel/etcd"]).stdout.split()
    report.expect("roots" not in left, "a is back, and its copy of the root key is destroyed")


def signs(lab: Lab, name: Name, whom: Name) -> bool:
    """Whether the member accepts `whom` as the signer, and that signer responds."""
    found: dict[str, Any] = json.loads(lab.exec(name, [*SIGNER, "--json"]).stdout)
    return (found["signer"], found["answers"]) == (whom, True)


def provided(lab: Lab, name: Name) -> bool:
    output = lab.exec(name, [*PROVIDE, "--json"]).stdout
    return "certificate" in json.loads(output)


def is_revoked(lab: Lab) -> bool:
    """The signer lists only the certificates that are valid."""
    return not json.loads(lab.exec(A, [*PROVIDE[:-2], "--json"]).stdout)["credentials"]


def warned(lab: Lab) -> bool:
    return "signer-moved" in [one["code"] for one in mesh.status(lab, A)["warnings"]]


def main_pid(lab: Lab, name: Name) -> str:
    return lab.exec(name, ["systemctl", "show", "-P", "MainPID", "etcd.service"]).stdout.strip()
