"""The only public member of three dies, and each survivor sees only itself.

The operator starts `replace` on both survivors, and follows the steps of one command. Either
command may then do the repair, and the unused token is cancelled. There is one signer and no reset,
and no member is removed but the dead one.
"""

import json

from netns.machines.lab import Lab
from netns.network.topology import Family, Nat, names
from netns.scenario import Report
from netns.steps.lost_relay import TOKEN, Disaster, Terminal

A, B, C, D = names(4)

NAME = "replace_relay"
LINK = "5ms,0ms,0%"
MEMBERS = 4
FAMILY = Family.IPV4
NAT = {B: Nat.MASQUERADE, C: Nat.RANDOM}


def run(lab: Lab, report: Report) -> None:
    disaster = Disaster(lab, report, (B, C))
    on_b, on_c = (Terminal(lab, report, name, disaster.hinted_command(name)) for name in (B, C))
    on_c.read_until(TOKEN)
    disaster.reconnect(on_b, D, C)

    outputs = {one.name: one.finish() for one in (on_b, on_c)}
    took_over = [name for name, output in outputs.items() if "now the signer" in output]
    signer = disaster.expect_signer((B, C, D))
    report.expect(took_over == [signer], f"one command has taken over the signing: {took_over}")
    finished = "Replaced a." in outputs[took_over[0]]
    report.expect(finished, "that command has finished the replacement")
    invites = json.loads(disaster.type(C, "keel mesh invite --list --json"))["invites"]
    report.expect([one["state"] for one in invites] == ["cancelled"], f"c's token: {invites}")
    disaster.expect_recovered(D)
