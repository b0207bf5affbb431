"""The only public member of a mesh of the previous release is stolen. Only one survivor and the new
machine are upgraded. The other survivor gets the removal through the stolen relay."""

from netns.machines.lab import Lab
from netns.network.topology import Family, Nat, names
from netns.scenario import Report
from netns.scenarios.mixed import install
from netns.steps.lost_relay import Terminal
from netns.steps.stolen_relay import Theft

A, B, C, D = names(4)

NAME = "stolen_relay_mixed"
LINK = "5ms,0ms,0%"
MEMBERS = 4
IMAGE = "released"
FAMILY = Family.IPV4
NAT = {B: Nat.RANDOM, C: Nat.RANDOM}


def run(lab: Lab, report: Report) -> None:
    theft = Theft(lab, report, (B, C))
    install(lab, B)
    install(lab, D)
    _, replace, new_root = theft.remove(B)
    theft.expect_locked_out((B, C))
    theft.replace(replace, D)
    Terminal(lab, report, *new_root).finish()
    theft.expect_recovered(D)
