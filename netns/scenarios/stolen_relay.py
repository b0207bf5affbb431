"""The only public member of three is stolen, keeps writing, and drops the packets with its removal.
The printed commands lock the thief out, and lead to a successor and a new root."""

from netns.machines.lab import Lab
from netns.network.topology import Family, Nat, names
from netns.scenario import Report
from netns.steps import replacing
from netns.steps.lost_relay import Terminal
from netns.steps.stolen_relay import Theft

A, B, C, D = names(4)

NAME = "stolen_relay"
LINK = "5ms,0ms,0%"
MEMBERS = 4
FAMILY = Family.IPV4
NAT = {B: Nat.RANDOM, C: Nat.RANDOM}

STOP_RELAYING = """\
table netdev thief {
  chain relayed {
    type filter hook ingress device keel0 priority -1000;
    meta l4proto udp drop
  }
}
"""


def run(lab: Lab, report: Report) -> None:
    theft = Theft(lab, report, (B, C))
    lab.exec(A, ["nft", "-f", "-"], input=STOP_RELAYING)
    on_c, replace, new_root = theft.remove(B)
    report.expect(on_c[0] == C, "the command names c, which it could not reach")
    replacing.wait_for_a_write(lab, theft.thief)
    report.note("the thief still writes, together with c")
    theft.remove(*on_c)
    theft.expect_locked_out((B, C))
    theft.replace(replace, D)
    Terminal(lab, report, *new_root).finish()
    theft.expect_recovered(D)
