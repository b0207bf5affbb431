"""The only public member of three dies, and the operator starts `replace` on both survivors. One
command finishes, and the other cancels its token. There is one signer, and no reset."""

import json

from netns.machines.lab import Lab
from netns.network.topology import Family, Nat, names
from netns.scenario import Report
from netns.steps.lost_relay import TOKEN, Disaster, Terminal

A, B, C, D = names(4)

NAME = "replace_relay_twice"
LINK = "5ms,0ms,0%"
MEMBERS = 4
FAMILY = Family.IPV4
NAT = {B: Nat.MASQUERADE, C: Nat.RANDOM}


def run(lab: Lab, report: Report) -> None:
    disaster = Disaster(lab, report, (B, C))
    on_b, on_c = (Terminal(lab, report, name, disaster.hinted_command(name)) for name in (B, C))
    on_c.read_until(TOKEN)
    tokens = disaster.join_successor(on_b, D)
    disaster.start_join(C, tokens[C]).finish()

    took_over = [one.name for one in (on_b, on_c) if "now the signer" in one.finish()]
    signer = disaster.expect_signer((B, C, D))
    report.expect(took_over == [signer], f"one command has taken over the signing: {took_over}")
    invites = json.loads(disaster.type(C, "keel mesh invite --list --json"))["invites"]
    report.expect([one["state"] for one in invites] == ["cancelled"], f"c's token: {invites}")
    disaster.expect_recovered(D)
