"""Runs a story on a disk that rejects all writes from some point on.

As in tests.flow.faults.kill, a story is set up once, and each point runs in a fork from the same
bytes. The command must either fail with a typed error or continue without the write, and all state
must stay readable. Then the disk works again, and repeating the command must give the usual end
state. A point that is not reached is a failure.
"""

import errno
import shutil
import traceback
from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path

from keel.mesh.etcdstate import files
from keel.mesh.etcdstate.state import State
from keel.mesh.invite.files import load_invites, load_pending_join
from keel.mesh.node import store
from keel.ports import Host
from keel.results.errors import DiskTrouble
from tests.fakes.disk import Primitive
from tests.fakes.effects import Crash
from tests.fakes.host import VOLATILE, FakeNode
from tests.flow.faults.kill import Story, forked, tolerate
from tests.flow.world import World

GROWS = frozenset({"create", "mkdir", "write_at"})
CHANGES = GROWS | {"link", "rename", "unlink", "rmdir", "set_access", "truncate"}


class Trouble(Enum):
    """The error with which the disk rejects writes."""

    FULL = errno.ENOSPC
    QUOTA = errno.EDQUOT
    READ_ONLY = errno.EROFS

    @property
    def refused(self) -> frozenset[str]:
        return CHANGES if self is Trouble.READ_ONLY else GROWS


@dataclass
class Refusing:
    """A disk that accepts `left` more writes. /run is in memory, and is not affected."""

    trouble: Trouble
    left: int
    hit: list[Primitive] = field(default_factory=list)

    def __call__(self, step: Primitive) -> int | None:
        if not is_write(step, self.trouble):
            return None
        if self.left:
            self.left -= 1
            return None
        self.hit.append(step)
        return self.trouble.value


def is_write(step: Primitive, trouble: Trouble) -> bool:
    return step.name in trouble.refused and not Path(step.path).is_relative_to(VOLATILE)


def refuse_everywhere(
    story: Story, scratch: Path, trouble: Trouble, *, sample: int | None
) -> tuple[int, int]:
    """Run the story once for each write, or for about `sample` evenly spread writes.

    Returns the number of tested writes and of all writes. The AssertionError lists every write that
    led to a different end state.
    """
    world = story.arrange(scratch / "disks")
    shutil.copytree(scratch / "disks", scratch / "pristine", symlinks=True)
    count = forked(lambda: _writes(story, world, trouble))
    step = max(1, count // sample) if sample is not None else 1
    chosen = range(count)[step // 2 :: step]
    failures = []
    for number in chosen:
        shutil.rmtree(scratch / "disks")
        shutil.copytree(scratch / "pristine", scratch / "disks", symlinks=True)
        failures += forked(lambda at=number: _refuse_and_go_on(story, world, at, trouble))
    assert not failures, f"{len(failures)}:\n" + "\n".join(failures)
    return len(chosen), count


def _writes(story: Story, world: World, trouble: Trouble) -> int:
    victim = world.net.nodes[story.victim]
    victim.new_life()
    before = len(victim.disk.trace)
    story.act(world)
    return sum(is_write(step, trouble) for step in victim.disk.trace[before:])


def _refuse_and_go_on(story: Story, world: World, number: int, trouble: Trouble) -> list[str]:
    victim = world.net.nodes[story.victim]
    victim.new_life()
    disk = Refusing(trouble, number)
    victim.disk.refuse = disk
    try:
        error = tolerate(lambda: story.act(world))
        assert disk.hit, "not hit"
        if isinstance(error, DiskTrouble):
            assert error.error_number == trouble.value
            assert str(error.path.parent) in error.remedy()
        elif error is not None:
            assert error.remedy()
        _read_all(victim)
        victim.disk.refuse = lambda _: None
        victim.new_life()
        story.finish(world)
        story.holds(world)
    except (Exception, Crash):  # noqa: BLE001  # Any traceback is a result.
        where = f"{trouble.name} at write {number}: {disk.hit[0] if disk.hit else 'not hit'}"
        return [f"{where}\n{traceback.format_exc(limit=-6)}"]
    return []


def _read_all(victim: FakeNode) -> None:
    """Check that all of keel's state can be read."""
    host: Host = victim.host
    store.load(host)
    load_invites(host)
    for mesh in host.files.names(host.paths.pending_joins):
        load_pending_join(host, mesh)
    for load in (
        *(files.load_cluster, files.load_bootstrap_log, files.load_ledger, files.load_crl),
        *(files.load_roots, lambda host: State(host).authority, files.load_intermediate),
        *(files.load_leaves, files.load_record, files.load_failures),
        *(files.load_queue, files.load_disk_counter),
    ):
        load(host)
