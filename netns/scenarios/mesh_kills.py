"""A join is interrupted at its worst moments by power cuts, kills and lost responses. The same
command then completes the join, with the same address and the same invite."""

from __future__ import annotations

import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Mode, Name, Quality, names
from netns.scenario import STANDARD, Report
from netns.steps import mesh

NAME = "mesh_kills"
LINK = "125ms,12.5ms,1%"
MEMBERS = 4
MODE = Mode.CLOUD

A, B, C, D = EVERYONE = names(4)
DONE = 0
POLL_SECONDS = 0.005
SLOW = Quality(delay_ms=600)  # in each direction, so that the power cut precedes the response
PENDING = "pending-join/*/join.json"


def run(lab: Lab, report: Report) -> None:
    mesh.create(lab, A)
    report.note("a: created")
    with ThreadPoolExecutor(1) as pool:
        joiner(lab, report, pool)
        inviter(lab, report, pool)
        answer(lab, report, pool)
    mesh.wait_until_whole(lab, EVERYONE)
    report.note("each member sees the other three as up")


class Join:
    """One node's join with one invite. Every attempt runs the same command."""

    def __init__(self, lab: Lab, pool: ThreadPoolExecutor, name: Name) -> None:
        self.lab, self.pool, self.name = lab, pool, name
        self.token = mesh.invite(lab, A)

    def start(self) -> Future[mesh.Attempt]:
        return self.pool.submit(mesh.try_join, self.lab, self.name, self.token)

    def invite(self) -> dict[str, Any]:
        """Return the invite's record on the inviter."""
        return mesh.record(self.lab, A, f"invites/{mesh.invite_of(self.token)}.json")

    def pending(self) -> dict[str, Any]:
        """Return the pending join's record on the new node, or {} if there is none."""
        return mesh.record(self.lab, self.name, PENDING)

    def is_claimed(self) -> bool:
        return bool(self.invite().get("claim"))

    def reach(self, point: Callable[[], bool], what: str, *, cut: Name | None = None) -> None:
        """Poll rapidly until the join reaches a point. Then cut the power of `cut`, if given."""
        machine = self.lab.machine(cut) if cut else None
        deadline = time.monotonic() + PATIENCE_SECONDS
        while not point():
            if time.monotonic() > deadline:
                raise TimeoutError(f"{self.name} did not reach this point: {what}")
            time.sleep(POLL_SECONDS)
        if machine:
            machine.cut_power()

    def finish(self, report: Report) -> None:
        """Run the join until it succeeds, at most three times. Check the result on both nodes."""
        for _ in range(3):
            tried = self.start().result()
            report.note(f"{self.name}: the same command: {tried}")
            if tried.exit == DONE:
                break
        claim = self.invite()["claim"]
        report.expect(tried.exit == DONE, f"{self.name} joined with the same command")
        same = tried.document["address"] == claim["address"] and claim["name"] == self.name
        report.expect(same, f"the node has the claimed address {claim['address']}")
        report.expect(self.invite()["phase"] == "spent", "the invite is spent")
        report.expect(not self.pending(), "no pending join is left")


def joiner(lab: Lab, report: Report, pool: ThreadPoolExecutor) -> None:
    """b loses power before the response, before the confirmation, and after the confirmation."""
    lab.set_link(B, SLOW)
    join = Join(lab, pool, B)
    points: dict[str, tuple[Callable[[], bool], Callable[[], bool]]] = {
        "claimed, before the response": (
            join.is_claimed,
            lambda: not join.pending().get("admitted"),
        ),
        "admitted, before the confirmation": (
            lambda: bool(join.pending().get("admitted")),
            lambda: join.invite().get("phase") == "claimed",
        ),
        "confirmed, before the acknowledgment": (
            lambda: join.invite().get("phase") == "spent",
            lambda: bool(join.pending()),
        ),
    }
    for what, (point, held) in points.items():
        running = join.start()
        join.reach(point, what, cut=B)
        report.expect(held(), f"b's power is cut: {what}")
        running.result()
        lab.start(B)
    lab.set_link(B, STANDARD)
    join.finish(report)


def inviter(lab: Lab, report: Report, pool: ThreadPoolExecutor) -> None:
    """a loses power right after the claim, before its response arrives."""
    lab.set_link(C, SLOW)
    join = Join(lab, pool, C)
    running = join.start()
    join.reach(join.is_claimed, "the claim", cut=A)
    report.expect(not join.pending().get("admitted"), "a's power is cut right after the claim")
    lab.set_link(C, STANDARD)
    lab.start(A)
    report.note(f"c: the command that was running: {running.result()}")
    join.finish(report)


def answer(lab: Lab, report: Report, pool: ThreadPoolExecutor) -> None:
    """d's command is killed with SIGKILL. In the next attempt, a cut link loses the response."""
    lab.set_link(D, SLOW)
    join = Join(lab, pool, D)
    running = join.start()
    join.reach(lambda: bool(join.pending()), "its keys on disk")
    lab.exec(D, ["pkill", "-KILL", "-f", "keel mesh join"])
    report.expect(running.result().exit != DONE, "d's command is killed once its keys are on disk")
    running = join.start()
    join.reach(join.is_claimed, "the claim")
    lab.cut(D)
    report.expect(not join.pending().get("admitted"), "d is cut off right after the claim")
    lab.set_link(D, STANDARD)
    time.sleep(5)
    lab.heal(D)
    report.note(f"d: the command that was running: {running.result()}")
    join.finish(report)
