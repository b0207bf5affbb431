"""The leader's WireGuard key is rotated while a client writes, and the command is killed at each
step. etcd keeps its leader. Then a member misses the new key, and all members rotate at once. No
acknowledged write is lost."""

from __future__ import annotations

import contextlib
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import STANDARD, Report
from netns.steps import rekeying
from netns.steps.leaders import leader_of
from netns.steps.writer import Writer

NAME = "rekey"
LINK = "125ms,12.5ms,1%"
JOINED = True

EVERYONE = names(3)


def run(lab: Lab, report: Report) -> None:
    leader = leader_of(lab, EVERYONE)
    near, far = (name for name in EVERYONE if name != leader)
    writer = Writer(lab, near)
    rekeying.rotate(lab, report, leader, EVERYONE)
    for step in rekeying.STEPS:
        rekeying.kill_at(lab, report, step, leader, EVERYONE)
    report.note(f"the longest pause between two writes was {writer.longest_pause():.1f} s")
    miss_the_push(lab, report, leader, far)
    all_at_once(lab, report)
    rekeying.expect_healthy(lab, report, EVERYONE)
    writer.judge(report, EVERYONE)


def miss_the_push(lab: Lab, report: Report, name: Name, far: Name) -> None:
    """`far` is cut off during the push. Afterwards it can reach only the member that rotates."""
    with rekeying.new_key(lab, report, name, EVERYONE):
        old = rekeying.wg(lab, name, "public-key")
        command = lab.popen(name, rekeying.interrupted("announced", "pause"))
        assert command.stdin
        assert command.stdout
        report.expect(command.stdout.readline() == "paused\n", f"{name} has announced a new key")
        lab.cut(far)
        print(file=command.stdin, flush=True)
        lab.wait(partial(has_switched, lab, name, old), PATIENCE_SECONDS, f"{name} to switch")
        report.expect(old in rekeying.wg(lab, far, "peers"), f"{far} has missed the new key")
        lab.set_direction(name, far, STANDARD)
        lab.set_direction(far, name, STANDARD)
        status, _ = command.communicate(timeout=PATIENCE_SECONDS)
        report.expect(int(status) == 0, f"{name} has sent the new key to {far} under the old key")
    lab.heal(far)
    rekeying.expect_healthy(lab, report, EVERYONE)


def has_switched(lab: Lab, name: Name, old: str) -> bool:
    return rekeying.wg(lab, name, "public-key") != old


def all_at_once(lab: Lab, report: Report) -> None:
    with contextlib.ExitStack() as checks, ThreadPoolExecutor() as pool:
        for name in EVERYONE:
            checks.enter_context(rekeying.new_key(lab, report, name, EVERYONE))
        rotate = partial(lab.exec, argv=rekeying.ROTATE, timeout=PATIENCE_SECONDS)
        list(pool.map(rotate, EVERYONE))
        report.note("all members have run the command at the same time")
