"""Disks that go back in time, and disks that hang."""

import shutil
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from keel.mesh.etcd.local import disk_counter
from keel.places.unit_names import ETCD_UNIT
from keel.results.errors import EtcdError
from tests.fakes.disk import Primitive
from tests.fakes.effects import Crash
from tests.fakes.host import VOLATILE

DATA = "var/lib/keel-etcd"
PARTS = {"disk": ("etc", "var"), "data": (DATA,), "state": ("etc/keel", "var/lib/keel")}
"""What a restore can bring back. The manual says to back up the directories of `state`."""
HOUR = 3600.0


@dataclass
class Image:
    """A copy of a machine's disks, and what has happened to the machine since."""

    directory: Path
    time: float
    owners: dict[str, str]
    units: dict[str, tuple[bool, bool]]
    """Whether each unit was enabled, and whether it was masked."""
    log: tuple | None
    """How far etcd's log went (writes.py)."""
    is_outdated: bool = False
    """The member has served for more than an hour since."""
    witnesses: set[str] = field(default_factory=set)
    """The members with which the member has exchanged rosters after that hour."""


class Disks:
    def __init__(self, site):
        self._site = site
        self.images = {}
        """The newest image of each machine."""
        self.restored = set()
        """The machines on which keel's state has ever gone back."""
        self.hung = set()
        site.world.tend = partial(self._tend, site.world.tend)
        site.world.sync = partial(self._sync, site.world.sync)

    def take_image(self, machine):
        site, node = self._site, self._site.nodes[machine]
        site.writes.save_logs()
        directory = site.world.scratch() / f"image-{machine}"
        shutil.rmtree(directory, ignore_errors=True)
        _copy(node.root, directory, PARTS["disk"])
        self.images[machine] = Image(
            directory,
            site.clock.monotonic(),
            dict(node.disk.owners),
            {name: (unit.enabled, unit.masked) for name, unit in node.units.units.items()},
            site.writes.logs.get(machine),
        )

    def restore(self, machine, part, image):
        """Switch the machine off, and put that part of the image on its disks."""
        site, node = self._site, self._site.nodes[machine]
        site.power_off(machine)
        _copy(image.directory, node.root, PARTS[part])
        below = tuple(f"{directory}/" for directory in PARTS[part])
        node.disk.owners |= {k: v for k, v in image.owners.items() if f"{k}/".startswith(below)}
        node.disk.trace.append(Primitive("restore", "var/lib/keel/mesh"))  # for speed.py's caches
        if part == "disk":
            for name in {*node.units.units, *image.units}:
                unit = node.units.unit(name)
                unit.enabled, unit.masked = image.units.get(name, (False, False))
        if part != "state":
            site.writes.logs[machine] = image.log
        if part != "data":
            self.restored.add(machine)
            for other in self.images.values():
                other.witnesses.discard(machine)
        site.votes.note_restore(machine, part, image)

    def is_restored(self, machine):
        """Whether the operator knows of a restore that etcd or keel has not got over yet."""
        site = self._site
        if machine in site.votes.restores:
            return True
        may_be_old = machine in self.restored or site.clones.has_had_twin(machine)
        node = site.node_of(machine) if may_be_old else None
        return node is not None and disk_counter.is_restored(site.nodes[machine].host, node)

    def _tend(self, tend, machine):
        image, site = self.images.get(machine), self._site
        may_count = image and site.clock.monotonic() - image.time >= HOUR and self._works(machine)
        results = tend(machine)
        if may_count and self._works(machine):
            image.is_outdated = True
        return results

    def _sync(self, sync, machine):
        image, site = self.images.get(machine), self._site
        if not (image and image.is_outdated and self._works(machine)):
            return sync(machine)
        reached = [m for m in site.running_members() if site.reaches(m, machine)]
        result = sync(machine)
        image.witnesses.update(filter(self._works, set(reached) - {machine}))
        return result

    def _works(self, machine):
        site = self._site
        is_voting = site.served_cluster(machine) and site.writes.votes(machine)
        return is_voting and site.nodes[machine].machine.free and site.responds(machine)

    def hang(self, machine, part):
        """Each process that writes to the disk blocks, until systemd kills the process."""
        site, node = self._site, self._site.nodes[machine]
        self.hung.add(machine)
        node.disk.refuse = partial(_block, DATA if part == "data" else "", node.disk.refuse)
        if process := site.world.etcd.processes.get(machine):
            with suppress(EtcdError):  # An etcd that is not ready has no status to repeat.
                site.world.etcd.hang(machine)
            process.hung = process.hung or True

    def resume(self, machine):
        if machine in self.hung:
            self.hung.remove(machine)
            node = self._site.nodes[machine]
            node.disk.refuse = node.disk.refuse.args[1]
            if process := self._site.world.etcd.processes.get(machine):
                process.hung = None

    def watch(self, node):
        guards = self._site.world.etcd.guards
        if ETCD_UNIT in node.units.on_start:
            guards[node.name] = partial(self._start_unless_hung, node.name, guards[node.name])

    def _start_unless_hung(self, machine, guard):
        return machine not in self.hung and guard()


def _block(directory, refuse, step):
    if step.path.startswith(directory) and not step.path.startswith(VOLATILE):
        raise Crash(f"the disk hangs at: {step}")
    return refuse(step)


def _copy(source, target, directories):
    for directory in directories:
        shutil.rmtree(target / directory, ignore_errors=True)
        if (source / directory).exists():
            shutil.copytree(source / directory, target / directory, symlinks=True)
