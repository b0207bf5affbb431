"""Times how fast members find a path: after a join, after a cut, and after a move.

a is public, and no spec names an endpoint. A time ends with the first reply to a full-size ping.
"""

from __future__ import annotations

import dataclasses
import os
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from itertools import combinations

from netns.benches import rows
from netns.benches.cuts import SETTLE_SECONDS, Say
from netns.benches.rows import Row
from netns.machines.lab import Lab, forget_snapshot
from netns.network.topology import Family, Name, Nat, names
from netns.scenario import STANDARD
from netns.steps import etcdcluster, mesh, tunnels
from netns.steps.tunnels import DIRECT, FULL_SIZE, UNTIL_REPLY, Tunnels

A, B, C = EVERYONE = names(3)
JOIN_GOAL, CUT_GOAL, MOVE_GOAL = 20.0, 30.0, 25.0
FIRST_NEW_HOST = 100


def measure(lab: Lab, rounds: int, out: Say) -> list[Row]:
    """Boot the lab once for each kind of network. The lab must be down."""
    found = []
    for kind in (Nat.RANDOM, Nat.MASQUERADE):
        _boot(lab, {B: kind, C: kind}, out)
        found.append(joins(lab, kind, rounds, out))
    found += cuts(lab, rounds, out)
    found.append(moves(lab, "the router of a member behind NAT (masquerade) moves", rounds, out))
    _boot(lab, {}, out)
    mesh.join_all(lab, EVERYONE)
    found.append(moves(lab, "a public member moves", rounds, out))
    return found


def joins(lab: Lab, kind: Nat, rounds: int, out: Say) -> Row:
    """Join c in each round, to the same snapshot of a and b. The last mesh stays up."""
    address = tunnels.join_through_first(lab, (A, B)).addresses[B]
    after_start = []
    after_end = []
    lab.save(lab.instance)
    try:
        for seed in range(1, rounds + 1):
            lab.load(lab.instance, seed=seed)
            mesh.wait_until_whole(lab, (A, B))
            token = mesh.invite(lab, A)
            with ThreadPoolExecutor(1) as pool:
                begun = time.monotonic()
                reply = pool.submit(first_reply, lab, C, address)
                mesh.join(lab, C, token)
                ended = time.monotonic()
            after_start.append(reply.result() - begun)
            after_end.append(max(0.0, reply.result() - ended))
            _say(out, f"{kind}: c reaches b {after_end[-1]:.1f} s after its join")
    finally:
        forget_snapshot(lab.instance)
    return Row(
        what=f"a member has joined, until it reaches another member behind NAT ({kind}) (s)",
        keel=rows.listed(after_end, 1),
        beside=f"from the start of the join: {rows.listed(after_start, 1)}",
        goal=rows.at_most(after_end, JOIN_GOAL, " s"),
    )


def cuts(lab: Lab, rounds: int, out: Say) -> list[Row]:
    """Cut and repair the direct path between b and c."""
    found = _settled(lab)
    relayed = []
    direct = []
    for _ in range(rounds):
        _set_cut(lab, cut=True)
        relayed.append(_until_replies(lab, found, (B,), C, since=time.monotonic()))
        found.wait_for_path(B, C, A)
        _set_cut(lab, cut=False)
        direct.append(found.wait_for_path(B, C, DIRECT))
        _say(out, f"relayed after {relayed[-1]:.1f} s, and direct again after {direct[-1]:.1f} s")
        time.sleep(SETTLE_SECONDS)
    return [
        Row(
            what="a direct path is cut, until the pair is relayed (s)",
            keel=rows.listed(relayed, 1),
            goal=rows.at_most(relayed, CUT_GOAL, " s"),
        ),
        Row(
            what="that path is repaired, until the pair is direct (s)", keel=rows.listed(direct, 1)
        ),
    ]


def moves(lab: Lab, what: str, rounds: int, out: Say) -> Row:
    """Move c. The other members send the pings, so the pings do not announce the new address."""
    back = []
    for host in range(FIRST_NEW_HOST, FIRST_NEW_HOST + rounds):
        found = _settled(lab)
        lab.move(C, host)
        back.append(_until_replies(lab, found, (A, B), C, since=time.monotonic()))
        _say(out, f"{what}: back after {back[-1]:.1f} s")
    return Row(
        what=f"{what}, until all other members reach it (s)",
        keel=rows.listed(back, 1),
        goal=rows.at_most(back, MOVE_GOAL, " s"),
    )


def first_reply(lab: Lab, source: Name, address: str) -> float:
    """Ping an address until it replies, and return the monotonic time of the reply."""
    lab.exec(source, ["sh", "-c", UNTIL_REPLY, "ping", address, str(FULL_SIZE)])
    return time.monotonic()


def _until_replies(
    lab: Lab, found: Tunnels, sources: Sequence[Name], target: Name, *, since: float
) -> float:
    with ThreadPoolExecutor(len(sources)) as pool:
        replies = [pool.submit(first_reply, lab, one, found.addresses[target]) for one in sources]
    return max(reply.result() for reply in replies) - since


def _settled(lab: Lab) -> Tunnels:
    """Wait until all members vote and all paths are direct."""
    found = Tunnels(lab, EVERYONE)
    etcdcluster.wait_for_voters(lab, EVERYONE)
    for one, other in combinations(EVERYONE, 2):
        found.wait_for_path(one, other, DIRECT)
    time.sleep(SETTLE_SECONDS)
    return found


def _set_cut(lab: Lab, *, cut: bool) -> None:
    for source, target in ((B, C), (C, B)):
        lab.set_direction(source, target, dataclasses.replace(STANDARD, cut=cut))


def _boot(lab: Lab, nat: dict[Name, Nat], out: Say) -> None:
    lab.down()
    lab.up(link=STANDARD, family=Family.IPV4, nat=nat, packaged_spec=True)
    _say(out, lab.describe())


def _say(out: Say, text: str) -> None:
    out(f"{text}, load {os.getloadavg()[0]:.1f}")
