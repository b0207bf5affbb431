"""`keel mesh doctor` names the kind of NAT, on the standard bad link.

While only a is public, the relay between b and c limits etcd's fault tolerance, and that is the
first finding. With a second public member, no member has a finding."""

from __future__ import annotations

from functools import partial

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Family, Name, Nat, names
from netns.scenario import Report
from netns.steps import etcdcluster, mesh
from netns.steps.diagnosis import DOCTOR, add_key_and_copies, examine, expect_first, expect_none

A, B, C, D = EVERYONE = names(4)

NAME = "doctor_nat"
LINK = "125ms,12.5ms,1%"
MEMBERS = 4
FAMILY = Family.IPV4
NAT = {B: Nat.RANDOM, C: Nat.MASQUERADE}


def run(lab: Lab, report: Report) -> None:
    mesh.join_all(lab, (A, B, C))
    add_key_and_copies(lab, report, A)
    expect_first(lab, report, B, "path-relayed")
    expect_kinds(lab, report, {A: "none", B: "changes-port", C: "keeps-port"})
    mesh.join(lab, D, mesh.invite(lab, A))
    etcdcluster.wait_for_voters(lab, EVERYONE)
    expect_none(lab, report, *EVERYONE)
    expect_kinds(lab, report, {B: "varies", C: "keeps-port", D: "none"})
    report.note(f"b# keel mesh doctor\n{lab.exec(B, DOCTOR).stdout}")


def expect_kinds(lab: Lab, report: Report, kinds: dict[Name, str]) -> None:
    def has_kind(name: Name) -> bool:
        return bool(examine(lab, name)["nat"]["kind"] == kinds[name])

    for name, kind in kinds.items():
        lab.wait(partial(has_kind, name), PATIENCE_SECONDS, f"{name} to report the NAT {kind}")
        report.note(f"{name}: the kind of NAT is {kind}")
