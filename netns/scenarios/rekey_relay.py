"""b and c are behind NATs with random ports, so they reach each other only through a. b is etcd's
leader. b rotates its WireGuard key while a client writes through c, and then the relay rotates its
key. No acknowledged write is lost."""

from __future__ import annotations

from netns.machines.lab import Lab
from netns.network.topology import Nat, names
from netns.scenario import Report
from netns.steps import rekeying
from netns.steps.leaders import leader_of
from netns.steps.writer import Writer

A, B, C = EVERYONE = names(3)

NAME = "rekey_relay"
LINK = "25ms,0ms,0%"
NAT = {B: Nat.RANDOM, C: Nat.RANDOM}
JOINED = True
MIXED = (B,)


def run(lab: Lab, report: Report) -> None:
    expect_relayed(lab, report)
    if leader_of(lab, EVERYONE) != B:
        lab.exec(B, ["keel", "mesh", "etcd", "leader", B])
    report.expect(leader_of(lab, EVERYONE) == B, "b is the leader")
    writer = Writer(lab, C)
    rekeying.rotate(lab, report, B, EVERYONE)
    rekeying.kill_at(lab, report, "pushed", B, EVERYONE)
    rekeying.rotate(lab, report, A, EVERYONE)
    report.note(f"the longest pause between two writes was {writer.longest_pause():.1f} s")
    rekeying.expect_healthy(lab, report, EVERYONE)
    expect_relayed(lab, report)
    writer.judge(report, EVERYONE)


def expect_relayed(lab: Lab, report: Report) -> None:
    """A relayed peer shows a direct endpoint for a moment whenever keel tries that endpoint."""
    key = rekeying.wg(lab, C, "public-key")
    lab.wait(lambda: f"{key}\t245." in rekeying.wg(lab, B, "endpoints"), 60, "b to use the relay")
    report.note("b reaches c through a")
