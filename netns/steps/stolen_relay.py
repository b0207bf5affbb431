"""Recovers from the theft of a mesh's only relay, by typing only what keel prints.

The stolen machine, a, is the founder and the signer. It keeps running, and keeps writing to etcd.
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name
from netns.scenario import Report, ping
from netns.steps import etcdcluster, replacing
from netns.steps.lost_relay import A, Disaster, Terminal
from netns.steps.writer import Writer

README_COMMAND = "keel mesh remove a --stolen --key FILE --confirm a"
STEP = r"\d\. on ([a-z])[^:\n]*: (keel [^\r\n]+)"
Step = tuple[Name, str]


class Theft(Disaster):
    def __init__(self, lab: Lab, report: Report, survivors: Sequence[Name]) -> None:
        super().__init__(lab, report, survivors)
        self.stolen_roots = self._roots(A)
        self.thief = Writer(lab, A)
        replacing.wait_for_a_write(lab, self.thief)

    def lose_relay(self) -> None:
        self.report.note("a is stolen, and keeps running")

    def remove(self, name: Name, command: str = README_COMMAND) -> list[Step]:
        """Bring the recovery key, type the removal, and return the steps that it prints."""
        replacing.bring_key(self.lab, name, self.key)
        line = command.replace("FILE", replacing.KEY_FILE)
        output = Terminal(self.lab, self.report, name, line).finish()
        return [(Name(on), step) for on, step in re.findall(STEP, output)]

    def replace(self, step: Step, machine: Name) -> None:
        name, command = step
        replace = Terminal(self.lab, self.report, name, f"{command} --yes")
        tokens = self.join_successor(replace, machine)
        self.report.expect(bool(tokens), f"the join has printed tokens for {list(tokens)}")
        for member, token in tokens.items():
            self.start_join(member, token).finish()
        hints = replace.finish().rpartition("Replaced a.")[2]
        names_section = "A machine was stolen" in " ".join(hints.split())
        self.report.expect(names_section, "the last hints name the manual's steps after a theft")
        self.report.expect(self._advises_new_root(name), "the status advises a new root")

    def _advises_new_root(self, name: Name) -> bool:
        advice = json.loads(self.type(name, "keel mesh status --json"))["advice"]
        return any(note["code"] == "root-key-exposed" for note in advice)

    def expect_locked_out(self, members: Sequence[Name]) -> None:
        for name in members:
            answers = ping(self.lab, A, etcdcluster.address(self.lab, name), 3, interval=0.2)
            self.report.expect(not answers.times_ms, f"the thief does not reach {name}")
        has_written = etcdcluster.put(self.lab, A, "thief", "too late")
        self.report.expect(not has_written, "the thief cannot write")

    def expect_recovered(self, machine: Name) -> None:
        super().expect_recovered(machine)
        members = (*self.survivors, machine)
        for name in members:
            is_new = self._roots(name).isdisjoint(self.stolen_roots)
            self.report.expect(is_new, f"{name} trusts only a new root")
        self.report.expect(not self._advises_new_root(machine), "the advice has ended")
        self.expect_locked_out(members)
        self.thief.judge(self.report, members)  # etcd has acknowledged these writes like any other.
        self._expect_backup_restores(machine)

    def _roots(self, name: Name) -> set[str]:
        trusted = self.lab.exec(name, ["cat", "/etc/etcd/keel/trust.pem"]).stdout
        return set(re.findall(r"BEGIN CERTIFICATE-+([^-]+)", trusted))

    def _expect_backup_restores(self, name: Name) -> None:
        etcdcluster.wait_for_write(self.lab, name, "saved", "before", PATIENCE_SECONDS)
        snapshot = json.loads(self.type(name, "keel mesh etcd backup now --json"))["path"]
        etcdcluster.wait_for_write(self.lab, name, "saved", "after", PATIENCE_SECONDS)
        self.type(name, f"keel mesh etcd restore {snapshot}")
        value = etcdcluster.get(self.lab, self.survivors[0], "saved")
        self.report.expect(value == "before", "the next backup restores")
