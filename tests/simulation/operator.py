"""A patient operator, who repairs the machines and the links, and then only follows keel's hints.

The operator knows what has happened to the machines (knowledge.py), and has new machines. Of keel,
the operator knows only the README's command for a stolen machine.
"""

from contextlib import suppress

from tests.simulation import copies, health, hints, space
from tests.simulation.fault import Fault
from tests.simulation.follower import Follower
from tests.simulation.vault import Missing

MAX_TURNS = 12
PATIENCE_SECONDS = (0, 1000, 4000, 0)
"""The waits after turns that change nothing. After the last one, the operator is stuck."""

AFTER_A_RESTORE = '"Backing up a member\'s files" in docs/backup.md'
LOST_FILES = "recovery-outdated in docs/trouble.md"
ALERTS = "monitor: {channels: [{type: mail, to: ops@example.org}]}"


class Operator:
    def __init__(self, site, vault, safety):
        self._site = site
        self._vault = vault
        self._safety = safety
        self._follower = Follower(site, vault, safety)
        self._open_thefts = []
        self.turns = 0
        """The number of turns with hints that the repair has needed."""

    def repair(self):
        """Return once the mesh is healthy, or raise Fault."""
        self._heal()
        before, waits = None, iter(PATIENCE_SECONDS)
        for _ in range(MAX_TURNS):
            self._site.settle(self._safety.check)
            self._follower.last_data.restore_into_empty_cluster()
            troubles = health.troubles(self._site)
            if not troubles and not self._open_thefts:
                troubles = health.exposed_roots(self._site)
            if not troubles and not self._open_thefts:
                self._site.clones.shut_down()  # Such a copy has no tunnel, so no member sees it.
                return
            self.turns += 1
            self._show(troubles)
            codes = {(trouble.machine, trouble.code) for trouble in troubles}
            if is_first := codes != before:
                before, waits = codes, iter(PATIENCE_SECONDS)
            if (seconds := next(waits, None)) is None:
                break
            self._take_turn(troubles, is_first=is_first)
            self._site.clock.leap(seconds)
        raise Fault("a dead end: " + ", ".join(sorted({trouble.code for trouble in troubles})))

    def follow_status(self, machine):
        """Follow one member's advice for disasters, without repairing any machine or link."""
        self._follower.attempts.clear()
        self._expel_everywhere()
        troubles = health.warnings(machine, self._site.status(machine))
        self._show(troubles)
        for trouble in troubles:
            if any(advice.is_data for advice in trouble.advice):
                self._follow(trouble)

    def note_theft(self, machine):
        self._open_thefts.append(machine)

    def expel(self, thief, machine):
        node = self._site.node_of(thief)
        name = f"{node.me.name if node.me else node.name}~{node.key[:4]}"
        self._follower.attempts.clear()
        self._follower.type(machine, f"mesh remove {name} --stolen --key {{key}} --confirm {name}")

    def _expel_everywhere(self):
        """The command has named the members that it could not reach. They may be on by now."""
        site = self._site
        for thief in sorted(site.stolen):
            for machine in site.running_members():
                if (node := site.node_of(machine)) and node.view.by_key(site.node_of(thief).key):
                    self.expel(thief, machine)

    def _finish_expulsions(self):
        """The command prints what is left to do, such as a new root that a fault has prevented."""
        while self._open_thefts:
            self.expel(self._open_thefts.pop(), self._site.running_members()[0])

    def _heal(self):
        site, vault = self._site, self._vault
        site.say("The operator repairs all links and clocks, and starts all machines that live.")
        site.heal()
        for machine in site.nodes:
            if not site.is_on(machine) and machine not in site.dead:
                site.boot(machine)
        site.wait(60)
        self._follower.attempts.clear()
        self._expel_everywhere()
        if vault.interrupted and site.is_on(vault.interrupted[0]):
            machine, line = vault.interrupted
            is_removed = site.node_of(machine) and machine not in site.members()
            earlier = (one.result.hint for one in site.history if one.machine == machine)
            if any(hint.startswith("free some disk space") for hint in earlier):
                space.make_room(site, machine)
            if not is_removed or line.startswith(("mesh join", "mesh leave")):
                self._follower.type(machine, line)
        self._follower.joins.use_tokens()
        vault.delete_key_files()

    def _show(self, troubles):
        for trouble in troubles:
            self._site.say(f"  {trouble.machine}: {trouble.code}: {trouble.text}")
            self._site.say(f"       hint: {trouble.hint}")

    def _take_turn(self, troubles, *, is_first):
        """Critical warnings come first, because the other warnings often follow from them.

        Only a full disk comes before them. Their hints begin with a look at each member's status,
        because a member that cannot write cannot announce its disk.
        """
        follower = self._follower
        follower.attempts.clear()
        follower.last_data.read_warnings(troubles)
        if self._site.clones.running() and any(map(self._points_to_copy, troubles)):
            self._site.clones.shut_down()
            return
        for trouble in troubles:
            if trouble.code == "disk-space":
                self._follow(trouble)
        self._expel_everywhere()  # A full disk or an absent member may have stopped that command.
        critical = [trouble for trouble in troubles if trouble.is_critical]
        for trouble in critical:
            self._follow(trouble)
        if is_first and follower.attempts:
            return
        for trouble in troubles:
            self._follow(trouble)
        self._follow_manual(troubles)
        if any(trouble.code == health.ROTATION for trouble in troubles):
            self._finish_rotation()
        if any(trouble.hint.startswith(copies.HINT) for trouble in troubles):
            self._set_copies()
        if any(trouble.code == "alerts-ended" for trouble in troubles):
            self._set_alerts()
        if not troubles:
            self._finish_expulsions()
        elif not critical and not follower.attempts and follower.joins.lacks_voters():
            follower.joins.add_machines()  # etcd needs three members to start.
        self._vault.delete_key_files()

    def _points_to_copy(self, trouble):
        """A removed machine that talks only to a copy never learns of its removal."""
        if trouble.machine not in self._site.members() and not trouble.hint:
            return True
        has_copy = self._site.clones.has_had_twin(trouble.machine)
        return trouble.code == "clone" or (has_copy and "shut down the copy" in trouble.hint)

    def _follow(self, trouble):
        """Read the status again first, because the commands of this turn may have changed it."""
        site, follower, machine = self._site, self._follower, trouble.machine
        if machine not in site.in_mesh() or not follower.has_news(machine, trouble.advice):
            return
        current = health.warnings(machine, site.status(machine))
        if trouble.code in health.NEW_ROOT or trouble.advice in (w.advice for w in current):
            follower.follow_warning(machine, trouble.advice)

    def _follow_manual(self, troubles):
        for trouble in troubles:
            if AFTER_A_RESTORE in trouble.hint:
                self._rejoin_after_new_keys(trouble.machine)
        if any(LOST_FILES in trouble.hint for trouble in troubles):
            self._replace_key_without_files()

    def _replace_key_without_files(self):
        """That section applies if the test of the key finds its file on no member."""
        members, test = self._site.running_members(), "mesh recovery-key --check {key}"
        with suppress(Missing):
            if {self._vault.type(one, test).rule for one in members} == {"recovery-file-missing"}:
                self._follower.type(members[0], "mesh recovery-key {new} --replace")

    def _rejoin_after_new_keys(self, machine):
        """That section has a row for a disk from before all other members have changed keys."""
        site = self._site
        if machine not in site.disks.restored or machine not in site.running_members():
            return
        others = {m: site.node_of(m) for m in site.running_members() if m != machine}
        known = {member.claimed for member in site.node_of(machine).view.members}
        if all(node.identity.wireguard.public not in known for node in others.values()):
            self._follower.joins.invite_and_join(machine, *site.public_first(others))

    def _set_copies(self):
        """This hint asks for an edit of the spec, on one member that runs etcd."""
        site = self._site
        for machine in list(filter(site.may_vote, site.running_members()))[:1]:
            spec = site.nodes[machine].paths.spec
            if copies.SPEC not in spec.read_text():
                spec.write_text(f"{spec.read_text()}\n{copies.SPEC}\n")
            self._follower.type(machine, "mesh sync")

    def _set_alerts(self):
        for machine in self._site.running_members()[:2]:
            spec = self._site.nodes[machine].paths.spec
            if "monitor:" not in spec.read_text():
                spec.write_text(f"{spec.read_text()}\n{ALERTS}\n")
            self._follower.type(machine, "mesh sync")

    def _finish_rotation(self):
        """Status shows an open rotation without a warning. The command then shows the next step."""
        for signer in self._site.signers():
            result = self._vault.type(signer, "mesh etcd rotate-ca")
            for wait in result.document.get("waiting", ()):
                self._site.say(f"       waiting for {wait['for']}: {wait['why']}")
                if wait["command"]:
                    hint = f"run `{wait['command']}` on {wait['for']}"
                    self._follower.follow(signer, hints.in_text(hint))
            self._follower.follow(signer, hints.in_text(result.hint))
