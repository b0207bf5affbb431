"""Kill tests: a node is crashed at every point of a flow, and must reach the same end state.

A `Story` is set up once. For each effect of a run without a crash, the test process is forked. The
fork crashes the victim at that effect, revives it, repeats the command, runs the timers and checks
the result. The disks are restored before the next fork, so every point starts from the same bytes,
keys and clocks. A point that is not reached is a failure.
"""

import os
import pickle
import re
import shutil
import sys
import traceback
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import Enum
from pathlib import Path
from typing import NamedTuple, TypeVar

from keel.results.errors import KeelError
from tests.fakes.disk import DiskModel, Unsynced
from tests.fakes.effects import Crash, CrashPoint, Effects, crash_points
from tests.fakes.host import VOLATILE, FakeNode
from tests.flow.world import World

T = TypeVar("T")


class Revival(Enum):
    """How the victim comes back."""

    PROCESS = "a new process"
    """kill -9 of keel alone: interface, units and /run are as they were."""
    POWER = "a power cycle"
    CUT = "a power cut"
    """A power cycle that also loses every unsynced name and byte."""


@dataclass(frozen=True)
class Story:
    """The victim dies during `act`. `finish` repeats the command and runs the timers. `holds`
    asserts the same end state as without the crash."""

    arrange: Callable[[Path], World]
    act: Callable[[World], object]
    finish: Callable[[World], object]
    holds: Callable[[World], object]
    victim: str
    at_least: int
    """The minimum number of crash points, so that the test cannot shrink unnoticed."""


class Tally(NamedTuple):
    """The kind of revival, the number of points that were tested, and the number of all points."""

    revival: str
    died_at: int
    points: int


def kill_everywhere(
    story: Story, scratch: Path, revivals: Sequence[Revival], *, sample: int | None
) -> list[Tally]:
    """Crash the victim at every point, or at about `sample` evenly spread ones that differ for each
    revival. The AssertionError lists every point that ended differently."""
    world = story.arrange(scratch / "disks")
    shutil.copytree(scratch / "disks", scratch / "pristine", symlinks=True)
    points = forked(lambda: list(crash_points(_clean(story, world))))
    assert len(points) >= story.at_least, f"{len(points)} points, {story.at_least} were expected"
    failures = []
    tallies = []
    for place, revival in enumerate(revivals):
        chosen = (near_disk if revival is Revival.CUT else distinct)(points)
        if sample is not None:
            step = max(1, len(chosen) // sample)
            chosen = chosen[step * (2 * place + 1) // (2 * len(revivals)) :: step]
        for point in chosen:
            shutil.rmtree(scratch / "disks")
            shutil.copytree(scratch / "pristine", scratch / "disks", symlinks=True)
            found = forked(lambda at=point, how=revival: _die_and_go_on(story, world, at, how))
            failures += [f"{revival.value} at {text}" for text in found]
        tallies.append(Tally(revival.value, len(chosen), len(points)))
    assert not failures, f"{len(failures)}:\n" + "\n".join(failures)
    return tallies


def distinct(points: list[CrashPoint]) -> list[CrashPoint]:
    """Drop the points that follow a lock or an fsync: a lock dies with its process, and only a
    power cut shows an fsync."""
    before = [None, *points]
    return [
        point
        for point, last in zip(points, before, strict=False)
        if last is None or not last.text.startswith(("lock ", "disk sync_"))
    ]


def near_disk(points: list[CrashPoint]) -> list[CrashPoint]:
    """The points just before or just after a disk write."""
    before = [CrashPoint(-1, ""), *points]
    return [
        point
        for point, last in zip(points, before, strict=False)
        if point.text.startswith("disk ") or last.text.startswith("disk ")
    ]


def _clean(story: Story, world: World) -> Effects:
    victim = world.net.nodes[story.victim]
    victim.new_life()
    story.act(world)
    effects = Effects(done=list(victim.effects.done))
    story.finish(world)
    story.holds(world)
    return effects


def _die_and_go_on(story: Story, world: World, point: CrashPoint, revival: Revival) -> list[str]:
    victim = world.net.nodes[story.victim]
    victim.new_life()
    victim.effects.crash_at = point.number
    durable, traced = DiskModel(victim.root), len(victim.disk.trace)
    try:
        tolerate(lambda: story.act(world))
        if _shape(victim.effects.crashed_before or "") != _shape(point.text):
            return [f"{point}: not hit, but {victim.effects.crashed_before}"]
        if revival is Revival.CUT:
            for step in victim.disk.trace[traced:]:
                durable.apply(step)
            _put_back(victim, durable)
        _revive(world, victim, revival)
        story.finish(world)
        story.holds(world)
    except (Exception, Crash):  # noqa: BLE001  # Any traceback is a result.
        return [f"{point}:\n{traceback.format_exc(limit=-6)}"]
    return []


def _shape(text: str) -> str:
    """The point's text without hashes, which ECDSA's randomness changes from run to run."""
    return re.sub(r"[0-9a-f]{64}", "#", text)


def _revive(world: World, victim: FakeNode, revival: Revival) -> None:
    match revival:
        case Revival.PROCESS:
            victim.new_life()
        case Revival.POWER | Revival.CUT:
            world.boot(victim.name)


def _put_back(victim: FakeNode, durable: DiskModel) -> None:
    """Drop all that was not synced from the victim's disk, except in etcd's own data."""
    image = durable.write_image(victim.root.with_name("image"), Unsynced.DROPPED)
    for data in (victim.paths.etcd_data, victim.paths.etcd_next_data):
        if data.exists():
            kept = image / data.relative_to(victim.root)
            if kept.is_file():  # the model has no content for files of other programs
                kept.unlink()
            shutil.rmtree(kept, ignore_errors=True)
            shutil.copytree(data, kept)
    victim.power_off()
    shutil.rmtree(victim.root)
    image.rename(victim.root)
    shutil.rmtree(victim.root / VOLATILE)


def tolerate(run: Callable[[], object]) -> KeelError | None:
    """Run a command that may crash or meet a dead node; returns its KeelError, if any."""
    try:
        run()
    except KeelError as error:
        return error
    except Crash:
        return None
    return None


def forked(run: Callable[[], T]) -> T:
    """Call `run` in a forked child and return its result; this process is unchanged."""
    reader, writer = os.pipe()
    child = os.fork()
    if child == 0:
        os.close(reader)
        sys.settrace(None)  # the sampled points vary, so they must not count for coverage
        status = 1
        try:
            answer = pickle.dumps(run())
            status = 0
        except BaseException:  # noqa: BLE001  # a fork must always reach os._exit
            answer = traceback.format_exc().encode()
        with os.fdopen(writer, "wb") as pipe:
            pipe.write(answer)
        os._exit(status)
    os.close(writer)
    with os.fdopen(reader, "rb") as pipe:
        answer = pipe.read()
    _, status = os.waitpid(child, 0)
    assert status == 0, answer.decode()
    return pickle.loads(answer)
