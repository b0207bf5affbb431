"""The founder, which is also the signer, dies while a client writes. One command replaces it.

A machine with another host name joins under the old name. No write is lost, and a program on the
survivor keeps its credentials. The dead machine and its certificates are locked out. The names a
and a.keel lead to the new machine.
"""

import json
from functools import partial

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.scenarios.names import expect_certified, expect_ssh, resolved
from netns.steps import etcdcluster, mesh, replacing
from netns.steps.writer import Writer

NAME = "replace_founder"
LINK = "5ms,0ms,0%"
MEMBERS = 4

A, B, C, D = names(4)
MIXED = (B, D)
RENEW = ["keel", "mesh", "etcd", "renew"]


def run(lab: Lab, report: Report) -> None:
    mesh.join_all(lab, (A, B, C))
    lab.exec(B, RENEW)
    replacing.provide(lab, B, replacing.SURVIVING_PROGRAM)
    key = mesh.recovery_key(lab)
    certificates = replacing.certificates_that_die(lab, report, A, (A, B, C), signer=A)
    replacing.bring_key(lab, B, key)
    writer = Writer(lab, B)
    refused_while_alive(lab, report)
    replacing.wait_for_a_write(lab, writer)

    lab.kill(A)
    tokens = replacing.replace(lab, B, [A], report.note)
    mesh.join(lab, D, tokens[A])
    report.note("d has joined as a")
    names_follow(lab, report)

    machines = {A: D, B: B, C: C}
    replacing.expect_whole(lab, report, machines)
    replacing.wait_for_a_write(lab, writer)
    report.note(f"longest pause in writing: {writer.longest_pause():.1f} s")
    writer.judge(report, (B, C, D))
    replacing.expect_program_works(lab, report, B)
    replacing.expect_revoked(lab, report, (B, C, D), certificates)
    replacing.expect_locked_out(lab, report, [A], machines)
    lab.exec(C, RENEW)
    report.note("the first signer has renewed b's certificate, and the new signer c's")


def names_follow(lab: Lab, report: Report) -> None:
    """No further command is needed."""
    address = etcdcluster.address(lab, D)

    def follows(name: Name) -> bool:
        return resolved(lab, name, "a") == resolved(lab, name, "a.keel") == {address}

    for name in (B, C, D):
        lab.wait(partial(follows, name), PATIENCE_SECONDS, f"{name} to know the new a")
        expect_certified(lab, report, name, "a.keel")
    expect_ssh(lab, report, C, A, appliance=D)


def refused_while_alive(lab: Lab, report: Report) -> None:
    done = lab.exec(B, [*replacing.command([A]), "--json"], check=False)
    refusal = json.loads(done.stdout)
    report.expect(refusal.get("rule") == "replace-answers", f"a responds: {refusal}")
