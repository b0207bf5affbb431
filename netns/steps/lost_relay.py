"""Kills the only relay of a mesh, and replaces it by typing only what keel prints.

The first appliance, a, is the founder, the signer and the only member with a public address.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Sequence
from itertools import combinations

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name
from netns.scenario import Failed, Report
from netns.steps import etcdcluster, hints, mesh, replacing, tunnels
from netns.steps.writer import Writer

A = Name("a")
TOKEN_FILE = "/root/token"
TOKEN = r"\b([a-z]): (keel1\.\S+)"


class Terminal:
    """A command that runs on an appliance's terminal, while the operator reads its output."""

    def __init__(self, lab: Lab, report: Report, name: Name, command: str) -> None:
        self.report = report
        self.name = name
        self.output = ""
        report.note(f"{name}# {command}")
        limited = f"timeout --foreground {4 * PATIENCE_SECONDS:g} {command}"
        self._process = lab.popen(name, hints.in_wide_terminal(limited))

    def read_until(self, pattern: str) -> re.Match[str]:
        """Return the first match in the output that is still unread. Raises Failed."""
        while line := self._read_line():
            if found := re.search(pattern, line):
                return found
        raise Failed(f"the command on {self.name} ended without printing {pattern}")

    def finish(self) -> str:
        """Wait for the command to succeed, and return all of its output. Raises Failed."""
        while self._read_line():
            pass
        self._process.communicate(timeout=PATIENCE_SECONDS)
        if self._process.returncode != 0:
            raise Failed(f"the command on {self.name} exited with {self._process.returncode}")
        return self.output

    def _read_line(self) -> str:
        assert self._process.stdout
        line: str = self._process.stdout.readline()
        shown = re.sub(r"\x1b\[[0-9;]*[Km]", "", line)
        if shown.strip() and not self.output.endswith(shown):  # Progress lines are redrawn.
            without_secret = re.sub(TOKEN, r"\1: TOKEN", shown.rstrip())
            self.report.note(f"  {self.name}: {without_secret}")
            self.output += shown
        return line


class Disaster:
    """A mesh whose relay has died while clients were writing through all other members."""

    def __init__(self, lab: Lab, report: Report, survivors: Sequence[Name]) -> None:
        self.lab = lab
        self.report = report
        self.survivors = survivors
        everyone = (A, *survivors)
        tunnels.join_through_first(lab, everyone).expect_all_pairs(report, everyone)
        etcdcluster.wait_for_voters(lab, everyone)
        self.key = replacing.create_key(lab, A, report.note)
        replacing.wait_for_copies(lab, everyone)
        self.before = self._identities()
        self.writers = [Writer(lab, name) for name in survivors]
        for writer in self.writers:
            replacing.wait_for_a_write(lab, writer)
        self.lose_relay()

    def lose_relay(self) -> None:
        self.lab.kill(A)
        self.report.note("a is dead")

    def hinted_command(self, name: Name) -> str:
        """Bring the recovery key, and return the `replace` command of the status."""
        replacing.bring_key(self.lab, name, self.key)
        warning = hints.expect_raised(self.lab, self.report, name, "member-down")
        command = warning.command("keel mesh replace")
        self.report.expect(command == "keel mesh replace a --key FILE", f"{name} advises {command}")
        return f"{command.replace('FILE', replacing.KEY_FILE)} --yes"

    def start_join(self, name: Name, token: str) -> Terminal:
        self.lab.put(name, TOKEN_FILE, token, mode=0o600)
        return Terminal(self.lab, self.report, name, f"keel mesh join --token-file {TOKEN_FILE}")

    def type(self, name: Name, command: str) -> str:
        self.report.note(f"{name}# {command}")
        return self.lab.exec(name, shlex.split(command)).stdout

    def join_successor(self, replace: Terminal, machine: Name) -> dict[Name, str]:
        """Follow the first steps of a waiting `replace`. Returns the tokens of the join."""
        token = replace.read_until(TOKEN)[2]
        accept = replace.read_until(r"keel mesh accept \S+ ADDRESS:\d+")[0]
        join = self.start_join(machine, token)
        address = self.lab.address(machine)
        host = f"[{address}]" if ":" in address else address
        self.type(replace.name, accept.replace("ADDRESS", host))
        return {Name(name): token for name, token in re.findall(TOKEN, join.finish())}

    def reconnect(self, replace: Terminal, machine: Name, cut_off: Name) -> None:
        """Let the new machine join, and then the one survivor that `replace` cannot reach."""
        tokens = self.join_successor(replace, machine)
        self.report.expect(list(tokens) == [cut_off], f"the join has tokens for {list(tokens)}")
        self.start_join(cut_off, tokens[cut_off]).finish()

    def expect_recovered(self, machine: Name) -> None:
        """The new machine is a, and the survivors have kept their addresses, cluster and data."""
        lab, report = self.lab, self.report
        for writer in self.writers:
            replacing.wait_for_a_write(lab, writer)
        machines = {A: machine, **{name: name for name in self.survivors}}
        replacing.expect_whole(lab, report, machines)
        report.expect(self._identities() == self.before, "no address or cluster ID has changed")
        for writer in self.writers:
            report.note(f"longest pause on {writer.name}: {writer.longest_pause():.0f} s")
            writer.judge(report, list(machines.values()))

    def expect_signer(self, appliances: Sequence[Name]) -> str:
        """Wait until these appliances name the same signer, and return that name."""

        def named() -> list[str]:
            return [mesh.status(self.lab, name)["etcd"]["holder"] for name in appliances]

        def agree() -> bool:
            return all(one and one == other for one, other in combinations(named(), 2))

        self.lab.wait(agree, PATIENCE_SECONDS, "all members to name the same signer")
        return named()[0]

    def _identities(self) -> list[tuple[str, str]]:
        return [
            (etcdcluster.address(self.lab, name), etcdcluster.cluster(self.lab, name).identity)
            for name in self.survivors
        ]
