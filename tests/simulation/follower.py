"""Types the commands of one hint, and then follows what those commands print.

The follower takes, in order, every step whose conditions hold. judge.py has the rules that the hint
must keep meanwhile.
"""

import re
from dataclasses import replace
from pathlib import Path

from keel.places.unit_names import ETCD_UNIT
from keel.results.errors import Exit
from keel.results.remedy import Place
from tests.simulation import health, hints, judge, last_data, obstacles, space
from tests.simulation.fault import Fault
from tests.simulation.hints import EACH_MEMBER
from tests.simulation.joins import Joins
from tests.simulation.knowledge import Knowledge
from tests.simulation.vault import Missing

MAX_DEPTH = 5
"""How many hints in a row the operator follows before reading the status again."""
WAIT_SECONDS = 30.0
"""How long the operator lets a command wait before typing on another machine."""
PLACEHOLDERS = {
    "--key FILE": "--key {key}",
    "recovery-key FILE": "recovery-key {new}",
    "--out DIR": "--out {new}",
    "--acknowledge FINGERPRINT": "--acknowledge {fingerprint}",
    "--from FILE": "--from {key}",
    " --follow": "",
}
ASKS = ("mesh replace", "mesh leave", "mesh etcd restore")
"""The operator answers the question of these commands with yes."""
NEW_MESH = '"Moving the data into a new mesh" in docs/reference-recovery.md'
INVITE, JOIN = "mesh invite", "mesh join"


class Follower:
    def __init__(self, site, vault, safety):
        self._site = site
        self._vault = vault
        self._safety = safety
        self._depth = 0
        self._freed_disks = 0
        self._warning = None
        """The machine and the hint of the warning that the operator is following."""
        self.joins = Joins(site, vault, self._after_failed_join)
        self.last_data = last_data.LastData(site, vault)
        self.attempts = []
        """The commands of this turn, because many warnings have the same hint."""

    def plan(self, source, hint):
        """Return the steps that apply, each as its advice, its machine and the line to type."""
        site, knowledge = self._site, Knowledge(self._site, self._vault, source)
        steps = []
        for advice in filter(knowledge.applies, hint):
            line = advice.line
            if "=ADDRESS:PORT" in line and advice.only_if:
                moved = knowledge.subject_of(advice)
                line = line.replace("NAME", f"{{{moved}}}")
                line = line.replace("ADDRESS:PORT", str(site.endpoint_of(moved)))
            for placeholder, value in PLACEHOLDERS.items():
                line = line.replace(placeholder, value)
            if line.startswith(ASKS) and "--yes" not in line:
                line += " --yes"
            steps += [(advice, machine, line) for machine in knowledge.machines_for(advice)]
        return steps

    def has_news(self, source, hint):
        """Whether the hint has a command that was not typed in this turn."""
        typed = {(attempt.machine, attempt.line) for attempt in self.attempts}
        return any((machine, line) not in typed for _, machine, line in self.plan(source, hint))

    def follow_warning(self, source, hint):
        self._warning = (source, hint)
        self.follow(source, hint)
        self._warning = None

    def follow(self, source, hint, refused=(), *, is_fresh=True):
        """Follow a hint that `source` has printed. With `is_fresh`, nothing has happened since."""
        site, steps = self._site, self.plan(source, hint)
        while steps:
            (advice, machine, line), typed = steps.pop(0), len(site.history)
            if not site.is_on(machine) or not site.node_of(machine):
                pass
            elif line == INVITE and steps and steps[0][2] == JOIN:
                self._rejoin(steps.pop(0)[1], machine)
                return  # The rest of the hint is about a mesh without that member.
            elif line == INVITE:
                if not self.joins.add_machines() and refused:  # The refusal asks for a new machine.
                    self.joins.invite_and_join(site.new_machine(), machine)
            elif line == JOIN:
                self.joins.reconnect(machine, source)
            elif line.startswith(hints.BY_HAND):
                self._by_hand(machine, line)
            elif not line.startswith("mesh accept"):  # The vault types that with the join.
                self._try(advice, machine, line, refused, is_fresh=is_fresh)
                if advice.is_data and len(site.history) > typed and self._is_stuck(advice):
                    return
            is_fresh = False

    def _is_stuck(self, advice):
        """The later steps need this one. A step for several members may fail on some of them."""
        is_for_several = advice.places[0] in (Place.EVERY_OTHER, EACH_MEMBER)
        return self._site.history[-1].result.status == Exit.REFUSED and not is_for_several

    def type(self, machine, line):
        attempt, result = self._attempt(machine, line), self._type(machine, line)
        if result.status == Exit.REFUSED and hints.LATER.search(result.hint):
            self._site.settle(self._safety.check)
            result = self._type(machine, line)
            self.attempts.append(attempt)  # A longer wait needs a repair first.
        self._go_on(attempt, result, ())

    def _attempt(self, machine, line):
        successes = sum(one.result.status == Exit.DONE for one in self._site.history)
        return judge.Attempt(machine, line, successes + self._freed_disks)

    def _try(self, advice, machine, line, refused, *, is_fresh):
        if placeholder := re.search(r"\b[A-Z]{3,}\b", line):
            if advice.is_data and placeholder[0] not in advice.why:
                raise Fault(f"a hint leaves {placeholder[0]} to the operator", f"{machine}: {line}")
            return
        attempt = self._attempt(machine, line)
        if attempt in self.attempts and attempt not in refused[:-1]:
            return
        self.attempts.append(attempt)
        self._switch_off_unwanted(machine, advice)
        is_judged = is_fresh and (advice.is_data or any(one.is_detour for one in refused))
        must_work = is_judged and judge.FURTHER_STEPS not in advice.why
        try:
            result = self._type_past_obstacles(machine, line, must_work=must_work)
        except Missing:
            return
        if result is None:
            return
        judge.check_circle(refused, attempt, result)
        if is_judged and judge.is_detour(advice, machine, result, refused):
            self._take_detour(advice, replace(attempt, is_detour=True), result, refused)
        elif result.status != Exit.DONE or "--stolen" not in line:  # Each member prints that list.
            self._go_on(attempt, result, refused)

    def _type_past_obstacles(self, machine, line, *, must_work):
        """Type the command again after each obstacle. Return None if the hint is gone by then."""
        site, removed = self._site, set()
        while True:
            hits = site.timeouts.hits
            result = self._type(machine, line)
            obstacle = obstacles.find(site, result, has_timed_out=site.timeouts.hits > hits)
            if obstacle is None or obstacle in removed:
                return result
            if obstacle in (obstacles.Obstacle.SILENCE, obstacles.Obstacle.BLOCK) and not must_work:
                return result  # The member stays offline, so that later steps meet that fault.
            removed.add(obstacle)
            site.detours.append(result.rule)
            obstacles.remove(site, obstacle)
            site.settle(self._safety.check)
            if not self._is_still_advised():
                return None

    def _is_still_advised(self):
        if self._warning is None:
            return True
        source, hint = self._warning
        return any(hint == one.advice for one in health.warnings(source, self._site.status(source)))

    def _take_detour(self, advice, attempt, result, refused):
        """The hint of the refusal must lead to a command that is not refused."""
        site = self._site
        site.detours.append(result.rule)
        typed = len(site.history)
        self._go_on(attempt, result, refused)
        if all(one.result.status == Exit.REFUSED for one in site.history[typed:]):
            raise judge.refused_hint(advice, attempt.machine, result)

    def _type(self, machine, line):
        result = self._vault.type(machine, line)
        self._site.run_kicked()
        self._safety.check()
        return result

    def _go_on(self, attempt, result, refused):
        """Use the tokens that a command has printed, and follow its hint."""
        is_refused = result.status == Exit.REFUSED
        if self.last_data.follow_refusal(attempt.machine, result):
            self.type(attempt.machine, attempt.line)
            return
        hint = hints.in_data(result.document)
        if NEW_MESH in result.hint and not self.plan(attempt.machine, hint):
            self._move_to_new_mesh(attempt.machine)
            return
        if not hint and result.status != Exit.DONE:
            is_foreign = "member" in result.document
            hint = hints.in_text(result.hint, attempt.line, is_foreign=is_foreign)
        if "while it waits, run `keel mesh sync --at" in result.hint:
            self._site.clock.after(WAIT_SECONDS, lambda: self._announce_port(attempt.machine))
        if result.document.get("tokens"):
            self.joins.use_tokens()
        if self._depth < MAX_DEPTH:
            self._depth += 1
            chain = (*refused, replace(attempt, rule=result.rule)) if is_refused else ()
            self.follow(attempt.machine, hint, chain, is_fresh=is_refused)
            self._depth -= 1

    def _announce_port(self, machine):
        site = self._site
        for other in site.running_members():
            if other != machine and not site.is_public(other):
                self._vault.type(other, f"mesh sync --at {{{machine}}}={site.endpoint_of(machine)}")

    def _switch_off_unwanted(self, machine, advice):
        site = self._site
        if advice.line.startswith(("mesh replace", "mesh remove", "mesh etcd reset --dead")):
            for name in advice.unwanted():
                if unwanted := site.machine_called(name, on=machine):
                    if site.is_on(unwanted):
                        self.last_data.switched_off.append(unwanted)
                    site.discard(unwanted)

    def _by_hand(self, machine, line):
        if line.startswith("rm "):
            Path(line.removeprefix("rm ")).unlink(missing_ok=True)
        elif line.startswith("mv "):  # Nothing reads the file at its new place.
            Path(line.split()[1]).unlink(missing_ok=True)
        elif line.startswith("df -h"):
            self._freed_disks += self._site.nodes[machine].machine.free < space.ROOMY_BYTES
            space.make_room(self._site, machine)
        elif line.startswith(hints.SET_QUOTA):
            space.set_quota(self._site, machine, line.split()[-1])
        elif line == hints.DELETE_KEYS:
            space.delete_ballast(self._site)
        else:
            self._site.nodes[machine].units.stop(ETCD_UNIT)

    def _rejoin(self, machine, inviter):
        is_new = all((one.machine, one.line) != (machine, JOIN) for one in self.attempts)
        if is_new and self._site.is_on(machine):
            self.attempts += [self._attempt(inviter, INVITE), self._attempt(machine, JOIN)]
            self.joins.invite_and_join(machine, inviter)
            self._site.wait(60)

    def _after_failed_join(self, machine, result):
        """The other hints of a join ask for a new token, which the next turn brings."""
        hint = hints.in_data(result.document) or hints.in_text(result.hint)
        is_repeated = sum(one.result.hint == result.hint for one in self._site.history) > 1
        if result.rule == "join-claimed" and is_repeated:  # The other machine will not finish.
            cancellations = (advice for advice in hint if "--cancel" in advice.line)
            hint = [replace(advice, places=(Place.EVERY_OTHER,)) for advice in cancellations]
        elif result.rule not in ("inviter-removed", "machine-unchecked"):
            hint = [advice for advice in hint if advice.line.startswith("mesh leave")]
        self.follow(machine, hint)

    def _move_to_new_mesh(self, machine):
        """The way out if no recovery key can be added. The other old machines are erased."""
        site = self._site
        site.heal()
        save = "backup now" if site.serving_cluster() else "reset --only-snapshot"
        snapshot = self._must_work(machine, f"mesh etcd {save}").document["path"]
        name = site.node_of(machine).name
        self._must_work(
            machine, f"mesh leave --without-quorum --end-cluster --confirm {name} --yes"
        )
        for other in filter(site.node_of, site.nodes):
            site.discard(other)
        site.writes.note_new_mesh()
        space.leave_ballast_behind(site)
        self._must_work(machine, "mesh create --recovery-key {new}")
        self._vault.tokens.clear()
        self.joins.add_machines()
        site.settle()
        self._must_work(machine, f"mesh etcd restore {snapshot} --yes")

    def _must_work(self, machine, line):
        result = self._vault.type(machine, line)
        if result.rule == "leave-restore-unfinished":  # The operator keeps the data as it is.
            self._by_hand(machine, hints.in_text(result.hint)[0].line)
            result = self._vault.type(machine, line)
        if result.status != Exit.DONE:
            raise Fault(f"the way to a new mesh fails at `{' '.join(line.split()[:3])}`")
        return result
