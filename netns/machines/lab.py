"""The lab as an object, for `netns/lab` and for the scenarios.

with Lab("mine") as lab:
    lab.up(members=3, link=parse_quality("125ms,12.5ms,1%"))
    lab.exec(Name("a"), ["ping", "-c", "1", "198.51.100.2"])
"""

from __future__ import annotations

import contextlib
import dataclasses
import os
import platform
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from types import TracebackType
from typing import Self

from netns.images import build, image, wheels
from netns.images.image import say
from netns.machines import anchor, memory_limit, probe, real_disk, state
from netns.machines.appliance import Machine, NotRunning, group_of
from netns.machines.process import PATIENCE_SECONDS, SHORT_PATIENCE_SECONDS, Capture, copy, run
from netns.machines.state import State
from netns.network import backends, sysctls
from netns.network.link import Counters, Link, Pair
from netns.network.router import Router, route_to_prefixes
from netns.network.topology import (
    MAX_HOST,
    Family,
    Mode,
    Name,
    Nat,
    Node,
    Quality,
    names,
    node,
    pairs,
)

BOOT_SECONDS = PATIENCE_SECONDS
POLL_SECONDS = 0.2
PERFECT = Quality()


class LabError(Exception):
    """A usage error. The text ends with a hint."""


class ExecFailed(Exception):
    """A command on an appliance exited with a status other than 0."""

    def __init__(
        self, name: Name, argv: Sequence[str], done: subprocess.CompletedProcess[str]
    ) -> None:
        self.done = done
        super().__init__(
            f"{name}: {' '.join(argv)}: exit status {done.returncode}\n{done.stdout}{done.stderr}"
        )


class Lab:
    """One lab instance. Instances with different names can run in parallel."""

    def __init__(self, instance: str = "", *, backoff: float = 0.0) -> None:
        self.backoff = backoff  # See wait(). Leave it at 0 to measure the duration of a wait.
        self.instance = instance or os.environ.get("KEEL_LAB", "keel")
        self.cpu_seconds = 0.0  # Used by the appliances. Updated by down().
        if not self.instance.replace("-", "").isalnum() or len(self.instance) > 32:
            raise LabError(
                f"{self.instance!r} is not a valid lab name\n"
                "hint: use up to 32 letters, digits and dashes"
            )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: type[BaseException] | BaseException | TracebackType | None) -> None:
        self.down()

    # --- Creation and removal

    def up(
        self,
        *,
        members: int = 3,
        link: Quality = PERFECT,
        seed: int = 1,
        mode: Mode = Mode.CLOUD_ADVANCED,
        family: Family = Family.DUAL,
        base: str = "appliance",
        packages: bool = True,
        nat: Mapping[Name, Nat] | None = None,
        packaged_spec: bool = False,
        layers: Sequence[Path] = (),
    ) -> None:
        """Boot the appliances and connect them by links of this quality. No mesh is created.

        `nat` puts appliances behind routers. With `nat` or `packaged_spec`, every appliance has the
        spec that the package installs, which names no endpoint. `layers` replaces the image that
        `base` and `packages` select.
        """
        everyone = list(names(members))
        routers = dict(nat or {})
        _check_routers(routers, everyone, family)
        lower = list(layers) or layers_of(base, packages=packages)
        choice = probe.decide(probe.observe(), os.environ.get("KEEL_LINK", ""))
        qualities = {pair: link for one in everyone for pair in pairs(everyone, one)}
        with self._starting(
            lambda pid: State(
                anchor_pid=pid,
                anchor_started=state.started(pid),
                members=everyone,
                layers=lower,
                backend=choice.link,
                seed=seed,
                mode=mode,
                family=family,
                nat=routers,
                qualities=qualities,
            )
        ):
            for member in everyone:
                self.machine(member).create(lower, mode, packaged_spec=packaged_spec or bool(nat))
            self._power_on(everyone)

    def down(self) -> None:
        """Remove the lab with its processes and disks. Does nothing if the lab is not up."""
        with state.locked(self.instance):
            real_disk.thaw_all(group_of(self.instance))
            found = state.read(self.instance)
            if found and state.alive(found):
                with contextlib.suppress(FileNotFoundError):  # The anchor is already exiting.
                    self.cpu_seconds += anchor.cpu_seconds(
                        found.anchor_pid, group_of(self.instance)
                    )
                with contextlib.suppress(ProcessLookupError):
                    os.kill(found.anchor_pid, signal.SIGKILL)
                gone = "the lab's processes to exit"
                self.wait(lambda: not state.alive(found), SHORT_PATIENCE_SECONDS, gone)
            anchor.sweep_control_groups(group_of(self.instance))
            memory_limit.sweep(group_of(self.instance))
            state.forget(self.instance)

    # --- One appliance

    def exec(
        self,
        name: Name,
        argv: Sequence[str],
        *,
        input: str = "",
        timeout: float = PATIENCE_SECONDS,
        check: bool = True,
    ) -> subprocess.CompletedProcess[str]:
        """Run a command in an appliance as root.

        Raises ExecFailed if `check`, NotRunning, subprocess.TimeoutExpired.
        """
        command = self.machine(name).command(argv)
        done = run(command, input=input, timeout=timeout)
        if check and done.returncode != 0:
            raise ExecFailed(name, argv, done)
        return done

    def popen(self, name: Name, argv: Sequence[str]) -> subprocess.Popen[str]:
        """Start a command on an appliance, with pipes and in a new process group."""
        return subprocess.Popen(
            self.machine(name).command(argv),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            start_new_session=True,
        )

    def start(self, *which: Name, unprivileged: bool = False) -> None:
        """Boot appliances from their existing disks, and wait until they have booted.

        With `unprivileged`, the kernel treats their networks as those of unprivileged containers.
        """
        with state.locked(self.instance):
            off = [name for name in which if self.machine(name).leader() is None]
            self._power_on(off, unprivileged=unprivileged)

    def kill(self, *which: Name) -> None:
        """Cut the power of appliances. Only a real disk loses what was not synced."""
        with state.locked(self.instance):
            for name in which:
                self._power_off(self.machine(name))

    def reboot(self, name: Name) -> None:
        """Shut down an appliance cleanly, and boot it again."""
        with contextlib.suppress(NotRunning):
            self.exec(name, ["systemctl", "poweroff"], check=False)
        self.wait(lambda: not self.running(name), BOOT_SECONDS, f"{name} to shut down")
        self.start(name)

    def running(self, name: Name) -> bool:
        return self.machine(name).leader() is not None

    def put(self, name: Name, path: str, data: str | bytes, *, mode: int = 0o644) -> None:
        """Write a file into an appliance."""
        target = self.machine(name).disk / "root" / path.lstrip("/")
        target.parent.mkdir(parents=True, exist_ok=True)
        target.write_bytes(data.encode() if isinstance(data, str) else data)
        target.chmod(mode)

    def put_tree(self, name: Name, source: Path, path: str) -> None:
        """Copy a directory of this machine into an appliance."""
        shutil.copytree(
            source, self.machine(name).disk / "root" / path.lstrip("/"), dirs_exist_ok=True
        )

    def journal(self, name: Name, *arguments: str) -> str:
        """Return the appliance's journal of all boots. The appliance may be off."""
        directory = self.machine(name).disk / "root/var/log/journal"
        argv = ["journalctl", "--directory", str(directory), "--no-pager"]
        argv += ["--output", "short-precise"]
        return run([*argv, *arguments], timeout=PATIENCE_SECONDS).stdout

    def capture(self, name: Name, path: Path | None = None, *, filter: str = "") -> Capture:
        """Start to capture the packets on an appliance's underlay."""
        if path is None:
            descriptor, text = tempfile.mkstemp(
                prefix=f"{name}-", suffix=".pcap", dir=state.directory(self.instance)
            )
            os.close(descriptor)
            path = Path(text)
        # With tcpdump's default snapshot length and buffer size, the buffer holds eight packets.
        argv = ["tcpdump", "-n", "-i", "wan0", "-U", "--immediate-mode", "-s", "2048"]
        argv += ["-B", "8192", "-Z", "root", "-w", str(path), *filter.split()]
        process = subprocess.Popen(
            self.machine(name).network_command(argv),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            start_new_session=True,
        )
        assert process.stderr
        for line in process.stderr:
            if b"listening on" in line:
                return Capture(path=path, process=process)
        raise OSError(f"tcpdump did not start on {name}")

    # --- The disk and the memory

    def use_real_disk(
        self, name: Name, file_system: real_disk.FileSystem = "ext4", *, megabytes: int = 2048
    ) -> None:
        """Move an appliance to a real file system, and leave the appliance off.

        `kill` then loses unsynced data. A lab that is loaded from a snapshot has no real disks.
        """
        with state.locked(self.instance):
            machine = self.machine(name)
            if machine.real_disk.exists():
                raise LabError(f"{name} already has a real disk\nhint: choose the disk first")
            self._power_off(machine)
            machine.unmount()
            machine.real_disk.create(file_system, megabytes)
            machine.mount(self.state().layers)

    @contextlib.contextmanager
    def hanging_disk(self, name: Name) -> Iterator[None]:
        """Block every write to a real disk, until the block ends or the power is cut.

        Reads still work. A command that writes cannot be killed, so start it with `popen`.
        """
        disk = self.machine(name).real_disk
        try:
            disk.freeze()
            yield
        finally:
            disk.thaw()

    def limit_memory(self, name: Name, megabytes: int) -> None:
        """Give an appliance this much memory and no swap, and leave the appliance off.

        The appliance gets a real disk, because files in a tmpfs would count as its memory. The
        limit covers all units, but not the commands of `exec` and `popen`.
        """
        machine = self.machine(name)
        if not machine.can_limit_memory():
            raise LabError(
                "the lab's control group has no memory controller\n"
                "hint: write +memory to /sys/fs/cgroup/cgroup.subtree_control"
            )
        self.kill(name)
        if not machine.real_disk.exists():
            self.use_real_disk(name)
        machine.limit_memory(megabytes)

    # --- The links

    def cut(self, name: Name) -> None:
        """Drop all packets to and from the appliance."""
        self._reshape(name, lambda quality: dataclasses.replace(quality, cut=True))

    def heal(self, name: Name) -> None:
        """Undo a cut. Delay, jitter and loss do not change."""
        self._reshape(name, lambda quality: dataclasses.replace(quality, cut=False))

    def set_link(self, name: Name, quality: Quality) -> None:
        """Set the quality of each direction to and from the appliance. A cut stays in effect."""
        self._reshape(name, lambda old: dataclasses.replace(quality, cut=old.cut))

    def set_direction(self, source: Name, target: Name, quality: Quality) -> None:
        """Set the quality of one direction between two appliances."""
        with self._changing() as current:
            current.qualities[source, target] = quality
            self._link(current).shape({(source, target): quality})

    def move(self, name: Name, host: int) -> None:
        """Change the appliance's underlay addresses to .host and ::host, as a provider might.

        Behind NAT the router's address changes, and the appliance keeps its private address.
        Behind a firewall the IPv6 prefix changes. An appliance that is off has the new addresses
        when it boots. Host 0 undoes the move.
        """
        is_running = self.running(name)
        with self._changing() as current:
            if not 0 <= host <= MAX_HOST:
                raise LabError(
                    f"{host} is not a valid host number\nhint: use a number from 1 to {MAX_HOST}"
                )
            current.hosts[name] = host
            moved = self._node(current, name)
            for other in current.members:
                if other != name and set(self._node(current, other).hosts) & set(moved.hosts):
                    raise LabError(
                        f"{other} has the address {moved.hosts[0]}\nhint: use another host number"
                    )
            if is_running:
                self._attach(current, moved)
                self._link(current).shape(current.qualities)

    def address(self, name: Name) -> str:
        """Return the appliance's first address on the underlay. Behind NAT, its router has it."""
        return self.machine(name).node.hosts[0]

    def counters(self) -> dict[Pair, Counters]:
        """Return the packet counters of each direction."""
        return self._link(self.state()).counters()

    # --- The whole lab

    def save(self, snapshot: str) -> None:
        """Save all disks at the same moment, as a power cut of all appliances would leave them.

        That includes the disks of machines beside the appliances, which `load` does not boot.
        """
        with state.locked(self.instance):
            current = self.state()
            target = _snapshot(snapshot)
            target.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            scratch = Path(tempfile.mkdtemp(prefix=f".{snapshot}.", dir=target.parent))
            machines = [self.machine(name) for name in current.members]
            running = [machine for machine in machines if machine.leader()]
            try:
                for machine in running:
                    machine.freeze(frozen=True)
                for upper in anchor.disks(current.anchor_pid).glob("*/upper"):
                    copy(upper, scratch / upper.parent.name)
            finally:
                for machine in running:
                    machine.freeze(frozen=False)
            (scratch / "state.json").write_text(state.encode(current))
            shutil.rmtree(target, ignore_errors=True)
            scratch.rename(target)

    def load(self, snapshot: str, *, seed: int = 0) -> None:
        """Replace this lab with a snapshot, and boot it. `seed` overrides the saved seed."""
        source = _snapshot(snapshot)
        if not source.exists():
            raise LabError(
                f"snapshot {snapshot!r} does not exist\n"
                f"hint: create it with `netns/lab save {snapshot}`"
            )
        saved = state.decode((source / "state.json").read_text())
        saved.seed = seed or saved.seed
        gone = [str(layer) for layer in saved.layers if not layer.exists()]
        if gone:
            raise LabError(
                f"the snapshot needs the image layer {gone[0]}, which does not exist\n"
                "hint: create the snapshot again"
            )
        self.down()
        with self._starting(
            lambda pid: dataclasses.replace(
                saved, anchor_pid=pid, anchor_started=state.started(pid)
            )
        ):
            for disk in filter(Path.is_dir, source.iterdir()):
                upper = anchor.disks(self.state().anchor_pid) / disk.name / "upper"
                copy(disk, upper)
                # keel would report the snapshot's age as an outage of all members.
                (upper / "var/lib/keel/mesh/clock.json").unlink(missing_ok=True)
            for name in saved.members:
                self.machine(name).mount(saved.layers)
            self._power_on(saved.members)

    def put_back(self, name: Name, snapshot: str) -> None:
        """Restore one appliance's disk from a snapshot. The appliance is left off."""
        with state.locked(self.instance):
            machine = self.machine(name)
            self._power_off(machine)
            machine.replace_disk(_snapshot(snapshot) / name, self.state().layers)

    def clone(self, source: Name, target: Name) -> None:
        """Replace the disk of `target` with a copy of the disk of `source`, as a hypervisor does.

        `source` may be running. `target` keeps its underlay addresses, and is left off.
        """
        if source == target:
            raise LabError(f"cannot clone {source} onto itself\nhint: name another appliance")
        with state.locked(self.instance):
            original, machine = self.machine(source), self.machine(target)
            self._power_off(machine)
            is_running = original.leader() is not None
            try:
                if is_running:
                    original.freeze(frozen=True)
                machine.replace_disk(original.disk / "upper", self.state().layers)
            finally:
                if is_running:
                    original.freeze(frozen=False)

    def backends(self) -> dict[str, str]:
        """Return the backends in use, with the keys `link` and `wireguard`."""
        return {
            "link": self.state().backend,
            "wireguard": probe.decide(probe.observe()).wireguard.value,
        }

    def describe(self) -> str:
        """Return one line with the versions, backends and seed, to print with every result."""
        current = self.state()
        wireguard = self.backends()["wireguard"]
        etcd = build.installed_version(current.layers, "etcd-server") or "none"
        keel = build.installed_version(current.layers, "keel") or "none"
        return (
            f"lab {self.instance}: {len(current.members)} appliances, kernel {platform.release()}, "
            f"wireguard {wireguard}, link {current.backend}, tcp {sysctls.algorithm()}, "
            f"seed {current.seed}, etcd {etcd}, keel {keel}"
        )

    def collect_failure(self, parent: Path | None = None) -> Path:
        """Save each appliance's journal, console and keel state, and print the directory."""
        if parent is None:
            parent = image.cache() / "failures"
        parent.mkdir(parents=True, exist_ok=True)
        directory = Path(tempfile.mkdtemp(prefix=f"{self.instance}-", dir=parent))
        for name in self.state().members:
            target = directory / name
            target.mkdir()
            (target / "journal").write_text(self.journal(name))
            disk = self.machine(name).disk
            shutil.copy(disk / "console", target / "console")
            for path in ("var/lib/keel", "etc/keel", "etc/etcd/keel"):
                if (disk / "root" / path).exists():
                    copy(disk / "root" / path, target / path.replace("/", "-"))
        counters = "".join(f"{a}>{b} {counts}\n" for (a, b), counts in self.counters().items())
        (directory / "link").write_text(f"{self.describe()}\n{counters}")
        say(f"saved the journals and the state of all appliances in {directory}")
        return directory

    def wait(self, predicate: Callable[[], bool], deadline: float, what: str) -> float:
        """Poll until the predicate is true, and return the seconds waited. Raises TimeoutError.

        To leave CPU time for the appliances, each pause is at least as long as the previous poll.
        The pause also grows to the fraction `backoff` of the time waited, up to three seconds.
        """
        begun = polled = time.monotonic()
        while not predicate():
            now = time.monotonic()
            if now - begun > deadline:
                raise TimeoutError(f"timed out after {deadline:g} s waiting for {what}")
            time.sleep(max(POLL_SECONDS, now - polled, min(3.0, self.backoff * (now - begun))))
            polled = time.monotonic()
        return time.monotonic() - begun

    # --- Shared steps

    def state(self) -> State:
        """Return the lab's saved state. Raises LabError if the lab is not up."""
        found = state.read(self.instance)
        if found is None or not state.alive(found):
            raise LabError(f"lab {self.instance!r} is not up\nhint: run `netns/lab up`")
        return found

    def machine(self, name: Name) -> Machine:
        """Return one appliance. Raises LabError if the lab has no appliance of this name."""
        current = self.state()
        if name not in current.members:
            raise LabError(
                f"appliance {name!r} does not exist\nhint: use one of {', '.join(current.members)}"
            )
        return Machine(
            node=self._node(current, name), instance=self.instance, anchor_pid=current.anchor_pid
        )

    def _node(self, current: State, name: Name) -> Node:
        return node(
            name, current.family, host=current.hosts.get(name, 0), nat=current.nat.get(name)
        )

    def _link(self, current: State) -> Link:
        return backends.link_of(self.instance, current)

    @contextlib.contextmanager
    def _starting(self, make: Callable[[int], State]) -> Iterator[None]:
        """Create the namespaces and the link of a new lab. Remove them if the body fails."""
        with contextlib.ExitStack() as undo:
            with state.locked(self.instance):
                found = state.read(self.instance)
                if found and state.alive(found):
                    raise LabError(
                        f"lab {self.instance!r} is already up\n"
                        "hint: remove it with `netns/lab down`"
                    )
                undo.callback(self.down)
                directory = state.directory(self.instance)
                shutil.rmtree(directory, ignore_errors=True)
                directory.mkdir(mode=0o700, parents=True)
                current = make(anchor.start(directory, group_of(self.instance)))
                state.write(self.instance, current)
                backends.create(self.instance, current)
                try:
                    yield
                except TimeoutError:
                    self.collect_failure()
                    raise
            undo.pop_all()

    def _power_on(self, which: Sequence[Name], *, unprivileged: bool = False) -> None:
        current = self.state()
        link = self._link(current)
        machines = [self.machine(name) for name in which]
        for machine in machines:
            self._power_off(machine)
            machine.add_namespace(unprivileged=unprivileged)
            if machine.node.nat:
                Router(node=machine.node, anchor_pid=current.anchor_pid).create()
            self._attach(current, machine.node)
        link.shape(current.qualities)
        for machine in machines:
            machine.boot()
        for machine in machines:
            self.wait(machine.booted, BOOT_SECONDS, f"{machine.name} to boot")
            for unit in machine.failed_units():
                say(f"{machine.name}: a unit failed: {unit}")

    def _attach(self, current: State, member: Node) -> None:
        self._link(current).attach(member)
        if member.nat:
            Router(node=member, anchor_pid=current.anchor_pid).translate()
        elif Nat.FIREWALL in current.nat.values():
            route_to_prefixes(member, current.anchor_pid)

    def _power_off(self, machine: Machine) -> None:
        was_running = machine.leader() is not None
        machine.cut_power()
        if was_running and machine.real_disk.exists():
            machine.lose_unsynced_data(self.state().layers)
        self._link(self.state()).detach(machine.node)
        if machine.node.nat:
            Router(node=machine.node, anchor_pid=machine.anchor_pid).delete()
        machine.delete_namespace()

    def _reshape(self, name: Name, change: Callable[[Quality], Quality]) -> None:
        self.machine(name)
        with self._changing() as current:
            changed = {pair: change(q) for pair, q in current.qualities.items() if name in pair}
            current.qualities |= changed
            self._link(current).shape(changed)

    @contextlib.contextmanager
    def _changing(self) -> Iterator[State]:
        with state.locked(self.instance):
            current = self.state()
            yield current
            state.write(self.instance, current)


def _check_routers(routers: Mapping[Name, Nat], everyone: Sequence[Name], family: Family) -> None:
    """Raise LabError if the lab cannot have these routers."""
    for name in routers:
        if name not in everyone:
            raise LabError(
                f"appliance {name!r} does not exist\nhint: use one of {', '.join(everyone)}"
            )
    if Nat.FIREWALL in routers.values() and family == Family.IPV4:
        raise LabError("the firewall routers need IPv6\nhint: use the family ipv6 or dual")
    if set(routers.values()) - {Nat.FIREWALL} and family == Family.IPV6:
        raise LabError("the NAT routers need IPv4\nhint: use the family ipv4 or dual")


def layers_of(base: str, *, packages: bool = True) -> list[Path]:
    """Return the layers of an appliance with this image, topmost first. Builds missing layers."""
    return wheels.layers() if base == "venv" else build.appliance_layers(base, packages=packages)


def _snapshot(name: str) -> Path:
    if not name.replace("-", "").isalnum():
        raise LabError(
            f"{name!r} is not a valid snapshot name\nhint: use letters, digits and dashes"
        )
    return image.cache() / "snapshots" / name


def has_snapshot(snapshot: str) -> bool:
    """Return whether a snapshot of this name exists."""
    return _snapshot(snapshot).exists()


def forget_snapshot(snapshot: str) -> None:
    """Delete a snapshot, if it exists."""
    shutil.rmtree(_snapshot(snapshot), ignore_errors=True)
