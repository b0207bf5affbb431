"""Times the recovery from network cuts, for keel and for bare etcd.

Two labs start from one snapshot, with the same link and seed, and are cut at the same moments.

A follower's return is timed from the repair of its link until a linearizable read on its etcd shows
what the other members wrote during the cut. The loss of a leader is timed from the cut until the
first committed write. Both remaining members attempt that write in a loop.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from subprocess import Popen

from netns.benches import rows
from netns.benches.rows import Row
from netns.machines.lab import Lab
from netns.network.topology import Name
from netns.steps import etcdcluster
from netns.steps.leaders import leader_of

CUT_SECONDS = 120.0
PATIENCE = 30.0
"""A recovery that takes longer is reported as a lower bound, and is ended by a restart. Without a
restart, bare etcd can take as long as the cut lasted.
"""
SETTLE_SECONDS = 10.0
LOOPING_SECONDS = 3.0
"""The time that a loop needs to run `keel mesh etcd env`."""
LOOP_SECONDS = 180
REJOIN_GOAL, LEADER_GOAL = 6.0, 12.0
READ = """\
eval "$(keel mesh etcd env)"
until [ "$(etcdctl --dial-timeout=1s --command-timeout=2s get --print-value-only $1 2>&-)" = "$2" ]
do sleep 0.05; done
date +%s.%N
"""
Say = Callable[[str], None]
WRITE = """\
eval "$(keel mesh etcd env)"
read go
until etcdctl --dial-timeout=1s --command-timeout=2s put $1 $2 >&- 2>&-
do sleep 0.05; done
date +%s.%N
"""


@dataclass(slots=True, kw_only=True)
class Side:
    """One of the two clusters, with the unit that runs its etcd and with its measurements."""

    label: str
    lab: Lab
    unit: str
    rejoin: list[float] = field(default_factory=list)
    leader: list[float] = field(default_factory=list)


def measure(keel: Side, bare: Side, names: Sequence[Name], rounds: int, out: Say) -> list[Row]:
    """In each round, cut and reconnect a follower. Cut the leader once the cluster has settled."""
    with ThreadPoolExecutor(2) as pool:
        for number in range(rounds):
            follower = common_follower([leader_of(side.lab, names) for side in (keel, bare)], names)
            for side in (keel, bare):
                side.lab.cut(follower)
            time.sleep(CUT_SECONDS)
            running = [
                pool.submit(one_round, side, names, follower, f"r{number}", out)
                for side in (keel, bare)
            ]
            for each in running:
                each.result()
    return table(keel, bare)


def one_round(side: Side, names: Sequence[Name], follower: Name, mark: str, out: Say) -> None:
    """Measure one side after a cut of 120 s."""
    rest = [name for name in names if name != follower]
    etcdcluster.wait_for_write(side.lab, rest[0], "away", mark, LOOP_SECONDS)
    side.rejoin.append(returned(side, follower, mark))
    out(f"{side.label}: {follower} served a read {side.rejoin[-1]:.2f} s after reconnecting")
    _settle(side, names, follower, mark)
    side.leader.append(leader_lost(side, names, mark))
    out(f"{side.label}: leader cut: write after {side.leader[-1]:.2f} s")


def returned(side: Side, follower: Name, mark: str) -> float:
    """Return the seconds from reconnecting a follower until it reads what it has missed."""
    reading = side.lab.popen(follower, ["sh", "-c", READ, "read", "away", mark])
    time.sleep(LOOPING_SECONDS)
    begun = time.time()
    side.lab.heal(follower)
    try:
        return _first_moment([reading], PATIENCE) - begun
    except TimeoutError:
        side.lab.exec(follower, ["systemctl", "restart", side.unit])
        _first_moment([reading], LOOP_SECONDS)
        return PATIENCE


def leader_lost(side: Side, names: Sequence[Name], mark: str) -> float:
    """Return the seconds from the leader's cut to the next write, and let the cluster recover."""
    leader = leader_of(side.lab, names)
    rest = [name for name in names if name != leader]
    writing = [side.lab.popen(one, ["sh", "-c", WRITE, "write", "led", mark]) for one in rest]
    time.sleep(LOOPING_SECONDS)
    begun = time.time()
    side.lab.cut(leader)
    for each in writing:
        assert each.stdin
        each.stdin.write("go\n")
        each.stdin.flush()
    try:
        seconds = _first_moment(writing, PATIENCE) - begun
    except TimeoutError:
        seconds = PATIENCE
    side.lab.heal(leader)
    _settle(side, names, leader, mark)
    return seconds


def _settle(side: Side, names: Sequence[Name], healed: Name, mark: str) -> None:
    """Wait until the cluster is healthy. A member that is too slow is restarted."""
    try:
        etcdcluster.wait_for_write(side.lab, healed, "back", mark, PATIENCE)
    except TimeoutError:
        side.lab.exec(healed, ["systemctl", "restart", side.unit])
    etcdcluster.wait_for_voters(side.lab, names, LOOP_SECONDS)
    etcdcluster.wait_for_write(side.lab, healed, "back", mark, LOOP_SECONDS)
    time.sleep(SETTLE_SECONDS)


def common_follower(leaders: Sequence[Name], names: Sequence[Name]) -> Name:
    """Return the last member that is a follower in both clusters. One of three always is."""
    return next(name for name in reversed(names) if name not in leaders)


def table(keel: Side, bare: Side) -> list[Row]:
    """Return the rows for the follower's return and for the leader's loss."""
    return [
        Row(
            what="time from reconnecting a follower after 120 s to its next linearizable read (s)",
            keel=bounded(keel.rejoin),
            beside=f"bare etcd {bounded(bare.rejoin)}",
            goal=rows.at_most(keel.rejoin, REJOIN_GOAL, " s"),
        ),
        Row(
            what="time from disconnecting the leader to the next write (s)",
            keel=bounded(keel.leader),
            beside=f"bare etcd {bounded(bare.leader)}",
            goal=rows.at_most(keel.leader, LEADER_GOAL, " s"),
        ),
    ]


def bounded(values: Sequence[float]) -> str:
    """Format durations. A duration that timed out is shown as a lower bound."""
    shown = (f"> {PATIENCE:.0f}" if one >= PATIENCE else f"{one:.2f}" for one in values)
    return ", ".join(shown)


def _first_moment(loops: Sequence[Popen[str]], seconds: float) -> float:
    """Wait until one of the loops has exited, and return the time that it printed."""
    deadline = time.monotonic() + seconds
    while not (ended := [loop for loop in loops if loop.poll() is not None]):
        if time.monotonic() > deadline:
            raise TimeoutError("timed out waiting for a read or write to succeed")
        time.sleep(0.02)
    return min(float(loop.communicate()[0]) for loop in ended)
