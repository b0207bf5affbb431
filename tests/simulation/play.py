"""Runs a sequence to its end, and shortens a sequence that fails."""

import tempfile
import traceback
from dataclasses import dataclass, field
from pathlib import Path

from tests.fakes.effects import Crash
from tests.flow import growing
from tests.flow.arranged import arranged
from tests.flow.world import World
from tests.simulation import availability, choice, health
from tests.simulation.fault import Fault, Unexpected
from tests.simulation.operator import Operator
from tests.simulation.safety import Safety
from tests.simulation.site import Site
from tests.simulation.steps import Steps
from tests.simulation.vault import Vault

CLUSTERS = {3: growing.three_voters, 4: growing.four_voters, 5: growing.five_voters}
ROUTERS = {"b": "masquerade", "c": "random", "d": "masquerade", "e": "random"}
"""In a mesh with a relay, only a is public. c and e reach the other members through a."""


@dataclass(frozen=True)
class Start:
    """The first line of a sequence, such as `start 3 key relay 17`."""

    size: int
    has_key: bool
    has_relay: bool
    has_past: bool
    seed: int

    @classmethod
    def parse(cls, line):
        _, size, *words, seed = line.split()
        return cls(int(size), "key" in words, "relay" in words, "past" in words, int(seed))

    def world(self, scratch):
        return _first_mesh(scratch, self.size, self.has_key, self.has_relay, self.has_past)


@dataclass
class Outcome:
    sequence: list[str] = field(default_factory=list)
    log: list[str] = field(default_factory=list)
    fault: Fault | None = None
    turns: int = 0
    """How many turns of hints the mesh has needed."""
    detours: list[str] = field(default_factory=list)


@arranged
def _first_mesh(scratch, size, has_key, has_relay, has_past):
    if has_relay:
        world = _mesh_with_relay(scratch, "abcde"[:size], has_key)
    elif size in CLUSTERS:
        world = CLUSTERS[size](scratch, has_key=has_key)
    else:
        world = World(scratch)
        world.mesh("abcde"[:size], has_key=has_key)
    if has_past:
        growing.rejoin_as_learner(world, "c")
    world.timers(*growing.joined(world), seconds=7.0)
    return world


def _mesh_with_relay(scratch, names, has_key):
    world = World(scratch)
    for name in names:
        world.node(name, nat=ROUTERS.get(name))
    world.create("a", has_key=has_key)
    for name in names[1:]:
        world.admit(name)
        world.find_paths()
        world.timers(seconds=7.0, rounds=2)
    world.find_paths()
    growing.grow(world, *names)
    return world


def play(first_line, sequence=None, *, is_strict=False):
    """Run these steps after the line `start`. Without steps, draw them from the seed.

    The outcome has only the steps that were taken. With `is_strict`, none may be left out.
    """
    start = Start.parse(first_line)
    outcome = Outcome([first_line], [first_line])
    with tempfile.TemporaryDirectory(prefix="keel-simulation-") as scratch:
        site = Site(
            start.world(Path(scratch)),
            start.seed,
            lambda text: outcome.log.append(text.replace(f"{scratch}/", "")),
        )
        try:
            _play(site, start.seed, sequence, outcome, is_strict=is_strict)
        except Fault as fault:
            outcome.fault = fault
        except (Exception, Crash) as error:  # noqa: BLE001  # Any traceback is a result.
            last = traceback.extract_tb(error.__traceback__)[-1]
            kind = f"a traceback: {type(error).__name__} in {Path(last.filename).name}"
            outcome.fault = Fault(kind, traceback.format_exc(limit=-12))
        outcome.detours = site.detours
    return outcome


def _play(site, seed, sequence, outcome, *, is_strict):
    vault, safety = Vault(site), Safety(site)
    operator = Operator(site, vault, safety)
    steps = Steps(site, vault, operator, safety)
    safety.check()
    try:
        for step in choice.Choice(seed, site, vault, steps) if sequence is None else sequence:
            steps.take(step)
            if is_strict and steps.left_out:
                raise Unexpected("a step was left out", "\n".join(steps.left_out))
            safety.check()
            if steps.is_at_rest:
                availability.check(site)
                site.services.check()
    finally:
        outcome.sequence += steps.taken
    if [step for step in outcome.sequence if not step.startswith("expect")][-1] != "repair":
        operator.repair()
    outcome.turns = operator.turns
    safety.check_revocations()
    site.services.check_whole()
    health.check_data(site, vault)
    health.check_idle(site)
    health.check_settings(site, vault)


def shorten(failed):
    """Leave out steps while the same kind of fault remains. Return the shortest outcome."""
    size = max(1, len(failed.sequence) // 4)
    while size:
        end = len(failed.sequence)
        while end > 1:
            start, *steps = failed.sequence[: max(1, end - size)] + failed.sequence[end:]
            trial = play(start, steps)
            if trial.fault is not None and trial.fault.kind == failed.fault.kind:
                failed = trial
            end = min(end - size, len(failed.sequence))
        size //= 2
    return failed


def read_sequence(file):
    """Return the line `start`, and the steps."""
    lines = file.read_text().splitlines()
    start, *steps = [line for line in lines if line.strip() and not line.startswith("#")]
    return start, steps
