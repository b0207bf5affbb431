"""The only public member of three dies, and each survivor sees only itself. One `replace` on a
terminal leads through the other commands, and finishes. No member is removed but the dead one."""

from netns.machines.lab import Lab
from netns.network.topology import Family, Nat, names
from netns.scenario import Report
from netns.steps.lost_relay import Disaster, Terminal

A, B, C, D = names(4)

NAME = "replace_relay"
LINK = "5ms,0ms,0%"
MEMBERS = 4
FAMILY = Family.IPV4
NAT = {B: Nat.MASQUERADE, C: Nat.RANDOM}
MIXED = (B, D)


def run(lab: Lab, report: Report) -> None:
    disaster = Disaster(lab, report, (B, C))
    replace = Terminal(lab, report, B, disaster.hinted_command(B))
    tokens = disaster.join_successor(replace, D)
    report.expect(list(tokens) == [C], f"the join has printed tokens for {list(tokens)}")
    disaster.start_join(C, tokens[C]).finish()
    report.expect("Replaced a." in replace.finish(), "the waiting command has finished")
    disaster.expect_recovered(D)
