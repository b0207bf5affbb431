"""The only public member of three is stolen, keeps writing, and drops the packets with its removal.
The printed commands lock the thief out, and lead to a successor and a new root.

In the mixed mesh the thief drops nothing, so c gets the removal from the other release."""

from netns.machines.lab import Lab
from netns.network.topology import Family, Nat, names
from netns.scenario import Report
from netns.steps import releases, replacing
from netns.steps.lost_relay import Terminal
from netns.steps.stolen_relay import Step, Theft

A, B, C, D = names(4)

NAME = "stolen_relay"
LINK = "5ms,0ms,0%"
MEMBERS = 4
FAMILY = Family.IPV4
NAT = {B: Nat.RANDOM, C: Nat.RANDOM}
MIXED = (B, D)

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
    if releases.runs_previous(lab, C):
        _, replace, new_root = theft.remove(B)
    else:
        replace, new_root = remove_without_relay(lab, report, theft)
    theft.expect_locked_out((B, C))
    theft.replace(replace, D)
    Terminal(lab, report, *new_root).finish()
    theft.expect_recovered(D)


def remove_without_relay(lab: Lab, report: Report, theft: Theft) -> list[Step]:
    """Remove a on both survivors, and return the steps that remain."""
    lab.exec(A, ["nft", "-f", "-"], input=STOP_RELAYING)
    on_c, *remaining = theft.remove(B)
    report.expect(on_c[0] == C, "the command names c, which it could not reach")
    replacing.wait_for_a_write(lab, theft.thief)
    report.note("the thief still writes, together with c")
    theft.remove(*on_c)
    return remaining
