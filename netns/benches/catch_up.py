"""Times the return of a follower that was cut off for two minutes, at 20 writes a second.

A follower that has missed more writes than the leader keeps must copy the whole database. The
database is therefore large enough for such a copy to show.
"""

from __future__ import annotations

import json
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from netns import inside
from netns.benches import reboot, rows
from netns.benches.cuts import CUT_SECONDS, Say, leader_of
from netns.benches.rows import Row
from netns.benches.weight import PREVIOUS
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name
from netns.scenario import STANDARD
from netns.steps import etcdcluster

FILL = Path(inside.__file__).parent / "fill_keys.py"
RETURN_SECONDS = 900.0


def measure(current: Lab, previous: Lab, names: Sequence[Name], rounds: int, out: Say) -> Row:
    """Both labs run at the same time, so that the machine's load affects them alike."""
    with ThreadPoolExecutor() as pool:
        ours, theirs = pool.map(partial(_rounds, names, rounds, out), (current, previous))
    return Row(
        what="time from reconnecting a follower after 120 s of writes to its next read (s)",
        keel=rows.listed(ours),
        beside=f"{PREVIOUS}: {rows.listed(theirs)}",
    )


def _rounds(names: Sequence[Name], rounds: int, out: Say, lab: Lab) -> list[float]:
    lab.exec(names[0], ["python3", "-c", FILL.read_text(), "data-", "0", "100", "100000"])
    for name in names:
        lab.set_link(name, STANDARD)
    return [_one_cut(lab, names, out) for _ in range(rounds)]


def _one_cut(lab: Lab, names: Sequence[Name], out: Say) -> float:
    leader = leader_of(lab, names)
    follower = next(name for name in names if name != leader)

    def reads() -> bool:
        words = ("--command-timeout=2s", "get", "any")
        return etcdcluster.etcdctl(lab, follower, *words, check=False).returncode == 0

    client = reboot.start_client(lab, leader)
    lab.cut(follower)
    time.sleep(CUT_SECONDS)
    lab.heal(follower)
    seconds = lab.wait(reads, RETURN_SECONDS, f"a read on {follower}")
    writes = len(json.loads(client.communicate(timeout=PATIENCE_SECONDS)[0])["acknowledged"])
    copies = lab.journal(follower, "-u", "etcd", "-o", "cat").count("receiving database snapshot")
    out(f"{lab.instance}: {seconds:.1f} s, {writes} writes, {copies} copies of the database so far")
    return seconds
