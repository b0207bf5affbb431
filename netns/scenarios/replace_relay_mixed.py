"""The only public member of a mesh of the previous release dies. Only the member that runs
`replace` and the new machine are upgraded. The member that was cut off reconnects as it is."""

from netns.machines.lab import Lab
from netns.network.topology import Family, Nat, names
from netns.scenario import Report
from netns.scenarios.mixed import install
from netns.steps.lost_relay import Disaster, Terminal

A, B, C, D = names(4)

NAME = "replace_relay_mixed"
LINK = "5ms,0ms,0%"
MEMBERS = 4
IMAGE = "released"
FAMILY = Family.IPV4
NAT = {B: Nat.MASQUERADE, C: Nat.RANDOM}


def run(lab: Lab, report: Report) -> None:
    disaster = Disaster(lab, report, (B, C))
    install(lab, B)
    install(lab, D)
    replace = Terminal(lab, report, B, disaster.hinted_command(B))
    tokens = disaster.join_successor(replace, D)
    disaster.start_join(C, tokens[C]).finish()
    replace.finish()
    disaster.expect_recovered(D)
