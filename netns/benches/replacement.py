"""Times the replacement of the founder, which is also the signer.

The time runs from the start of `keel mesh replace` until all three members are voters. keel is
already installed on the new machine, which joins as soon as the command has printed the token.
"""

from __future__ import annotations

import os
import time
from functools import partial

from netns.benches import bootstrap, rows
from netns.benches.rows import Row
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import names
from netns.steps import etcdcluster, mesh, replacing
from netns.steps.replacing import Say

GOAL_SECONDS = 60.0
A, B, C, D = MACHINES = names(4)


def prepare(lab: Lab, out: Say) -> None:
    """Create a mesh of three with a recovery key, and bring that key to b."""
    mesh.join_all(lab, (A, B, C))
    replacing.bring_key(lab, B, replacing.create_key(lab, A, out))
    replacing.wait_for_copies(lab, (A, B, C))


def measure(lab: Lab, snapshot: str, rounds: int, out: Say) -> Row:
    """Each round starts from the snapshot of a prepared lab."""
    found = []
    for number in range(1, rounds + 1):
        lab.load(snapshot, seed=number)
        etcdcluster.wait_for_voters(lab, (A, B, C))
        rested = partial(bootstrap.rested, lab)
        lab.wait(rested, PATIENCE_SECONDS, "the timers' first runs to finish")
        out(f"round {number}, load {os.getloadavg()[0]:.1f}")
        found.append(replace_founder(lab, out))
    return Row(
        what="time from `keel mesh replace` of the signer to three voters (s)",
        keel=rows.listed(found, 0),
        goal=rows.at_most(found, GOAL_SECONDS, " s"),
    )


def replace_founder(lab: Lab, out: Say) -> float:
    """The command starts when the survivors have a leader. No operator is faster than that."""
    lab.kill(A)
    etcdcluster.wait_for_write(lab, B, "survived", "yes", PATIENCE_SECONDS)
    begun = time.monotonic()

    def say(text: str) -> None:
        out(f"{time.monotonic() - begun:8.1f} s  {text}")

    tokens = replacing.replace(lab, B, [A], say)
    mesh.join(lab, D, tokens[A])
    say("the new a has joined")
    etcdcluster.wait_for_voters(lab, (D, B, C))
    say("all three members are voters")
    return time.monotonic() - begun
