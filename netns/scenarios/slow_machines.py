"""Three machines on which every process is 50 times slower form a cluster, and survive a cut.

keel may be slow on them. But no command may fail, no member may send an alert, and the status may
blame no firewall.
"""

from __future__ import annotations

import contextlib
import json
import os
import threading
import time
from collections.abc import Iterator

from netns.machines.appliance import Machine
from netns.machines.lab import Lab
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import alerts, etcdcluster, mesh

NAME = "slow_machines"
LINK = "125ms,12.5ms,0%"

A, B, C = EVERYONE = names(3)
SLOWDOWN = 50
PROCESSORS = 2
CHECK_SECONDS = 0.005
BURST_SECONDS = 0.01
"""An idle appliance saves up at most this much CPU time."""
COMMAND_SECONDS = 600.0
VOTERS_SECONDS = 180.0
"""Less than a bootstrap takes if it has to wait for the etcd timer."""
CUT_SECONDS = 60.0


def run(lab: Lab, report: Report) -> None:
    for name in EVERYONE:
        alerts.add_channel(lab, name)
    with slowed(lab):
        lab.exec(A, mesh.CREATE, timeout=COMMAND_SECONDS)
        mesh.take_key(lab, A)
        for name in (B, C):
            token = keel_mesh(lab, report, A, "invite")
            keel_mesh(lab, report, name, "join", "--token-file", "-", input=token)
        etcdcluster.wait_for_voters(lab, EVERYONE, VOTERS_SECONDS)
        journals = "".join(lab.journal(name, "-u", "etcd") for name in EVERYONE)
        is_refused = "a cluster has already started" in journals
        report.expect(not is_refused, "there are three voters, and the guard has refused none")
        cut_and_heal(lab, report)
    sent = [f"{name}: {alert.text}" for name in EVERYONE for alert in false_alerts(lab, name)]
    report.expect(not sent, f"false alerts: {'; '.join(sent) or 'none'}")


def false_alerts(lab: Lab, name: Name) -> list[alerts.Delivered]:
    """c really has no quorum during the cut. Its messages about that also name the causes."""
    sent = alerts.delivered(lab, name)
    true_messages = {one.time for one in sent if (name, one.code) == (C, "etcd-no-quorum")}
    codes = ("etcd-no-quorum", "member-down")
    return [one for one in sent if one.time not in true_messages or one.code not in codes]


def cut_and_heal(lab: Lab, report: Report) -> None:
    lab.cut(C)
    time.sleep(CUT_SECONDS)
    lab.heal(C)
    etcdcluster.wait_for_write(lab, C, "healed", "yes", COMMAND_SECONDS)
    status = json.loads(keel_mesh(lab, report, A, "status", "--json"))
    hints = [warning["remedy"] for warning in status["warnings"]]
    report.expect(mesh.is_whole(status, EVERYONE), f"c is up as soon as it serves. Hints: {hints}")
    report.expect(not any("firewall" in hint for hint in hints), "no hint blames a firewall")


def keel_mesh(lab: Lab, report: Report, name: Name, *words: str, input: str = "") -> str:
    """Run `keel mesh` in a unit, because only the appliance's own processes are slowed down."""
    argv = ["systemd-run", "--quiet", "--collect", "--wait", "--pipe", "keel", "mesh", *words]
    begun = time.monotonic()
    done = lab.exec(name, argv, input=input, timeout=COMMAND_SECONDS)
    report.note(f"{name}: `keel mesh {words[0]}` took {time.monotonic() - begun:.0f} s")
    for line in done.stderr.splitlines():
        if "alert:" in line or "too many" in line:
            report.expect(False, f"{name}: {line}")
    return done.stdout


@contextlib.contextmanager
def slowed(lab: Lab) -> Iterator[None]:
    """Give each appliance PROCESSORS that are SLOWDOWN times slower, whatever the load is."""
    shares = [Share(lab.machine(name)) for name in EVERYONE]
    ended = threading.Event()

    def enforce() -> None:
        os.nice(-20)  # A late check would let an appliance run up a debt, and so a long pause.
        while not ended.wait(CHECK_SECONDS):
            for share in shares:
                share.enforce()
        for share in shares:
            share.machine.freeze(frozen=False)

    thread = threading.Thread(target=enforce)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()


class Share:
    """Suspends an appliance that has used up its CPU time, as `cpu.max` does.

    The freezer is part of every cgroup v2, but the controller for `cpu.max` is often missing.
    """

    def __init__(self, machine: Machine) -> None:
        self.machine = machine
        self._checked = time.monotonic()
        self._used = machine.cpu_seconds()
        self._credit = 0.0
        self._is_frozen = False

    def enforce(self) -> None:
        now, used = time.monotonic(), self.machine.cpu_seconds()
        earned = (now - self._checked) / SLOWDOWN
        spent = used - self._used
        if spent > CHECK_SECONDS / 10:  # Counting the threads takes too long for an idle appliance.
            spent /= min(max(self.machine.runnable_threads(), 1), PROCESSORS)
        self._credit = min(self._credit + earned - spent, BURST_SECONDS)
        self._checked, self._used = now, used
        if self._is_frozen != (self._credit <= 0):
            self._is_frozen = not self._is_frozen
            self.machine.freeze(frozen=self._is_frozen)
