"""Simulated nodes in one process: keel's real flows on fake machines and a fake network."""

import math
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from ipaddress import IPv6Address
from pathlib import Path
from typing import cast

from keel.cli import mesh as mesh_commands
from keel.entrypoints.command import plan_command
from keel.entrypoints.etcdguard import LEADER_SECONDS
from keel.mesh import etcd, etcd_hooks
from keel.mesh.etcd.backup import copies, daily, held_data
from keel.mesh.etcd.cluster.quorum_policy import Override
from keel.mesh.etcd.local import fence as etcd_fence, start_guard
from keel.mesh.etcd_form import form as etcdform
from keel.mesh.etcdstate import Stage, files
from keel.mesh.handlers import dispatch
from keel.mesh.invite.token import Token, parse_token
from keel.mesh.lifecycle import (
    create,
    inviter,
    joiner as join,
    leave,
    network_change,
    remove,
    trust as trustflow,
)
from keel.mesh.lifecycle.inviter import MadeInvite
from keel.mesh.lifecycle.joiner import Joined
from keel.mesh.lifecycle.leave import Left
from keel.mesh.lifecycle.remove import Removed
from keel.mesh.membership import roster
from keel.mesh.membership.members import Member
from keel.mesh.monitoring.alerting import notify, trial
from keel.mesh.node import pending_change, spec_file, store
from keel.mesh.node.pending_change import Means, PeerRemoval, PendingChange
from keel.mesh.node.store import Node
from keel.mesh.reach.path_finder import PathFinder
from keel.mesh.reach.path_policy import CHECK_SECONDS
from keel.mesh.reconcile import start_query, sync, tend
from keel.mesh.reconcile.repair.retry import run_with_repair
from keel.mesh.wireguard import commit_confirm
from keel.places.unit_names import (
    ALERT_UNIT,
    BACKUP_UNIT,
    ENABLED_UNITS,
    MESH_UNIT,
    SYNC_TIMER,
    SYNC_UNIT,
    TEND_TIMER,
    TEND_UNIT,
)
from keel.ports import Host
from keel.results.errors import EtcdError, KeelError, Refused
from keel.results.outcome import Done, Incomplete, Plan, StepResult
from keel.spec.model import Spec
from keel.values.types import Nonce
from tests.fakes import fence
from tests.fakes.effects import Crash
from tests.fakes.etcd import UNIT as ETCD_UNIT, FakeEtcd
from tests.fakes.host import FakeNode, Nat
from tests.fakes.net import FakeNet
from tests.fakes.wireguard import FakeWireGuard
from tests.flow.arranged import begun

SPEC = """\
installation: {{mode: {mode}}}
node: {{name: {name}}}
network:
  wireguard: {{interface: keel0, port: 51820}}
overlays: {{etcd: disabled}}
"""


@dataclass(frozen=True)
class Asks:
    """Implements keel.mesh.etcd.local.start_guard.PeerChecks on the fake network."""

    host: Host

    def leaders(self, members: Sequence[IPv6Address]) -> tuple[IPv6Address, ...]:
        """The real queries run in parallel, so the unreachable members share one timeout."""
        wireguard = cast(FakeWireGuard, self.host.wireguard)
        reachable = list(filter(wireguard.is_connected, members))
        leaders = tuple(filter(self._saw_leader, reachable))
        if len(reachable) < len(members):
            self.host.clock.sleep(LEADER_SECONDS)
        return leaders

    def report(self, *, patient: bool) -> start_guard.PeerReport:
        """A pass may restart the unit during this wait. systemd then ends the first guard."""
        invocation = self.host.units.state(ETCD_UNIT).invocation_id
        report = start_query.ask_members(self.host, patient=patient)
        if self.host.units.state(ETCD_UNIT).invocation_id not in ("", invocation):
            raise Refused("start-replaced", "systemd has ended this start", "")
        return report

    def _saw_leader(self, address: IPv6Address) -> bool:
        try:
            return self.host.etcd_at(address).had_leader(timeout_seconds=LEADER_SECONDS)
        except EtcdError:
            return False


class World:
    """A network with its nodes and their etcd. Most methods run a command on the named node."""

    def __init__(self, scratch: Path) -> None:
        self.net = FakeNet(scratch)
        self.etcd = FakeEtcd(self.net)
        self.kicks: list[partial[None]] = []
        """Units started without blocking, which `settle` runs."""
        self._handlers: dict[str, dispatch.Handlers] = {}
        """The handlers of each node's channel process."""
        self._finders: dict[str, PathFinder] = {}
        self.tokens: dict[str, Token] = {}
        """Tokens, by the name of the node that will join with them."""
        self.refused: list[tuple[str, KeelError]] = []
        """The errors of units, guards and boots, with the node's name."""

    def node(
        self,
        name: str,
        *,
        mode: str = "cloud_advanced",
        behind_nat: bool = False,
        nat: Nat | None = None,
    ) -> FakeNode:
        """A machine with the packages installed and its spec written."""
        if name in self.net.nodes:
            return self.net.nodes[name]
        node = self.net.node(name, behind_nat=behind_nat, nat=nat)
        node.paths.spec.parent.mkdir(parents=True, exist_ok=True)
        node.paths.spec.write_text(SPEC.format(mode=mode, name=name))
        node.handler = partial(self._receive, node)
        node.units.on_start[SYNC_UNIT] = partial(self._start_sync, node)
        node.units.on_start[commit_confirm.UNDO_UNIT] = partial(self._run, node, self._quiet_undo)
        node.units.on_start[TEND_UNIT] = partial(self._kick, node, self._quiet_tend)
        node.units.on_start[ALERT_UNIT] = partial(self._start_alert, node)
        node.units.on_start[BACKUP_UNIT] = partial(self._start_backup, node)
        if mode == "cloud_advanced":
            self.etcd.install(node)
            self.etcd.guards[name] = partial(self._guard, node)
        return node

    # the operator's commands

    def create(self, name: str, *, has_key: bool = True) -> Node:
        """Run `keel mesh create`, and move the recovery key off the machine, as the guide says.

        Without `has_key`, create a mesh as the releases up to 0.11.0 did.
        """
        host = self.host(name)
        if has_key:
            mesh_commands.create.run(host, file=None, recipient=None)
            if host.paths.first_recovery_key.exists():
                host.paths.first_recovery_key.rename(self.recovery_key(name))
        else:
            etcd.after_create(host, self.spec(name), create.create(host, self.spec(name)).value)
        return store.require(host)

    def recovery_key(self, founder: str = "a") -> Path:
        """The operator's copy of the key. It is on no node's disk, and every node can read it."""
        return self.scratch() / f"{founder}-recovery.key"

    def invite(self, name: str, *, life: timedelta = timedelta(hours=24)) -> Token:
        return parse_token(self.make_invite(name, life=life).token.reveal().decode())

    def make_invite(self, name: str, *, life: timedelta = timedelta(hours=24)) -> MadeInvite:
        host = self.host(name)
        words = etcd.words(host, store.require(host))
        return inviter.make_invite(host, self.spec(name), words, life=life)

    def join(self, name: str, token: Token, *, discard: bool = False) -> Joined:
        return self.joined(name, token, discard=discard).value

    def joined(self, name: str, token: Token, *, discard: bool = False) -> Done[Joined]:
        """Like `join`, but returns the changes as well."""
        host = self.host(name)
        steps = etcd_hooks.JoinSteps(host, self.spec(name), token)
        done = join.join(host, self.spec(name), token, steps, discard=discard)
        etcd_hooks.after_join(host, self.spec(name), done.value)
        return done

    def admit(self, name: str, by: str = "a", *, mode: str = "cloud_advanced") -> None:
        """Create the node if needed, join it with an invite from `by`, and let the mesh settle."""
        self.node(name, mode=mode)
        self.join(name, self.invite(by))
        self.settle()

    @begun
    def mesh(
        self, names: str, *, spare: str = "", mode: str = "cloud_advanced", has_key: bool = True
    ) -> None:
        """Make a mesh: the first node creates it and invites the others. Spare nodes stay
        outside."""
        for name in names + spare:
            self.node(name, mode=mode)
        self.create(names[0], has_key=has_key)
        for name in names[1:]:
            self.admit(name, names[0])

    @begun
    def cluster(self, names: str, *, spare: str = "", has_key: bool = True) -> None:
        """Make a mesh with the first node as signer, and run it until it has an etcd cluster."""
        self.mesh(names, spare=spare, has_key=has_key)
        self.rest(*names)

    def tends(self, names: str, *, rounds: int = 6) -> None:
        """Run tend passes on each node at the fast timer's pace."""
        for _ in range(rounds):
            for name in names:
                self.tend(name)
            self.settle()
            self.net.clock.sleep(5)

    def sync(self, name: str) -> object:
        host = self.host(name)
        return run_with_repair(host, lambda: sync.sync(host, self.held(name)))

    def plan(self, name: str, flow: Callable[..., object], *args: object, **more: object) -> Plan:
        """Return the plan that a dry run of this flow shows on the node."""
        spec = self.spec(name)
        return plan_command(self.host(name), lambda dry: flow(dry, spec, *args, **more))

    def trust(self, name: str, whom: str) -> None:
        trustflow.change(self.host(name), self.spec(name), whom, add=True)

    def leave(self, name: str) -> Left:
        return leave.leave(self.host(name), self.spec(name)).value

    def remove(
        self,
        name: str,
        whom: str,
        *,
        typed: str | None = None,
        consent: Override | None = None,
    ) -> Done[Removed] | Incomplete[PendingChange]:
        return remove.remove(self.host(name), self.spec(name), whom, typed=typed, consent=consent)

    def open_window(self, name: str, whom: str) -> None:
        """Store the removal of `whom` on the node as a pending network change."""
        host, subject = self.host(name), self.loaded(whom)
        armed = pending_change.begin(
            PeerRemoval(
                subject=subject.key, name=whom, address=subject.address, means=Means.REMOVAL
            ),
            id=Nonce("0" * 32),
            now=host.clock.now(),
            witnesses=(),
            sessions=(),
            prefix=subject.prefix,
        )
        host.save(host.paths.pending_change, armed)

    def confirm(self, name: str) -> Done[Removed | None]:
        return network_change.confirm(self.host(name), self.held(name))

    def undo(self, name: str) -> Done[None]:
        return commit_confirm.undo(self.host(name), self.held(name))

    def tend(self, name: str) -> tuple[StepResult, ...]:
        results = tend.tend(self.host(name))
        bugs = [
            tend_step.text for tend_step in results if tend_step.text.startswith("a bug in keel")
        ]
        assert not bugs, bugs
        return results

    def tend_step(self, name: str, which: str) -> StepResult:
        """Run a tend pass and return the result of one step."""
        return next(one for one in self.tend(name) if one.name == which)

    def form(self, name: str, *without: str) -> Done[Plan] | Incomplete[Plan]:
        return etcdform.form(self.host(name), without=without)

    def plan_form(self, name: str, *without: str) -> Plan:
        found, _ = etcdform.preview(self.host(name), without=without)
        if not isinstance(found, Plan):
            raise found
        return found

    def make_capable(self, name: str) -> None:
        """Install keel-overlay-etcd and set the mode, as an operator would."""
        node = self.net.nodes[name]
        node.paths.spec.write_text(SPEC.format(mode="cloud_advanced", name=name))
        self.etcd.install(node)
        self.etcd.guards[name] = partial(self._guard, node)

    # the world

    def scratch(self) -> Path:
        return self.net.scratch

    def begins(self) -> tuple[object, ...]:
        """See tests.flow.arranged.Beginning."""
        return () if self.net.nodes else (self, self.net, self.net.clock, self.etcd)

    def off(self, name: str, *, seconds: float = 60.0) -> None:
        """Switch the machine off, and wait long enough for the other members to notice."""
        self.net.nodes[name].power_off()
        self.net.clock.sleep(seconds)

    def boot(self, name: str) -> None:
        """Boot the machine: start its enabled units, and queue the first run of each timer."""
        node = self.net.nodes[name]
        node.power_on()
        self._handlers.pop(name, None)  # the channel's in-memory state is lost
        self._finders.pop(name, None)
        enabled = node.units.enabled()
        if MESH_UNIT in enabled:
            try:
                self.up(name)
            except KeelError as error:
                self.refused.append((name, error))
        for unit in (*ENABLED_UNITS, ETCD_UNIT):
            if unit in enabled:
                node.units.start_without_effect(unit)
        for timer, run in ((SYNC_TIMER, self._quiet_sync), (TEND_TIMER, self._quiet_tend)):
            if timer in enabled:
                self._kick(node, run)

    def up(self, name: str) -> None:
        """`keel mesh up`."""
        host = self.host(name)
        run_with_repair(host, lambda: network_change.mesh_up(host, self.held(name)))

    def timers(self, *names: str, seconds: float = 60.0, rounds: int = 1) -> None:
        """Run sync and tend on these nodes (default: all), letting time pass after each round."""
        for _ in range(rounds):
            for name in names or self.net.nodes:
                node = self.net.nodes[name]
                self._run(node, self._quiet_sync)
                self._run(node, self._quiet_tend)
            self.settle()
            self.net.clock.sleep(seconds)

    def find_paths(self, *names: str, seconds: float = 30.0) -> None:
        """Let time pass, and run the path finders of these nodes (default: all running members).

        A copy of the world starts with new path finders, as if the channels had restarted.
        """
        for _ in range(math.ceil(seconds / CHECK_SECONDS)):
            nodes = [self.net.nodes[name] for name in names or self.net.nodes]
            members = [node for node in nodes if node.alive and node.paths.genesis.exists()]
            for node in members:
                self.path_finder(node.name).check()
                self.net.clock.sleep(CHECK_SECONDS / len(members))

    def keep_fence(self, name: str) -> None:
        """Do what the node's channel does every few seconds after a start of etcd."""
        node = self.net.nodes[name]
        if node.paths.fence.exists():
            for job in (etcd_fence.refresh, etcd_fence.lift):
                with suppress(KeelError):  # The channel only logs an error.
                    self._run(node, lambda node, job=job: job(fence.narrowed(node)))

    def path_finder(self, name: str) -> PathFinder:
        if name not in self._finders:
            host = fence.narrowed(self.net.nodes[name])
            interface = self.spec(name).network.wireguard.interface
            self._finders[name] = PathFinder(host, interface, self.loaded(name).prefix)
        return self._finders[name]

    def rest(self, *names: str, rounds: int = 10) -> None:
        """Run the timers until these nodes serve one cluster and have the same roster."""
        self.settle()
        for _ in range(rounds):
            if self.formed(names) and self.agree(names):
                return
            self.timers(*names, seconds=7.0)

    def formed(self, names: Iterable[str]) -> bool:
        return all(
            files.load_cluster(self.host(name)).stage is Stage.FORMED for name in names
        ) and all(
            name in self.etcd.processes and self.etcd.led(self.etcd.processes[name])
            for name in names
        )

    def agree(self, names: Iterable[str]) -> bool:
        """Whether these nodes are in a mesh and hold the same records."""
        found = [store.load(self.host(name)) for name in names]
        return None not in found and len({roster.digest(n.roster) for n in found if n}) == 1

    def peers(self, name: str) -> set[IPv6Address]:
        """The addresses of the node's WireGuard peers."""
        return {
            peer.wanted.allowed
            for device in self.net.nodes[name].wireguard.devices.values()
            for peer in device.peers.values()
        }

    def settle(self) -> None:
        """Run all queued units, including the units that they start."""
        for _ in range(50):
            kicks, self.kicks = self.kicks, []
            if not kicks:
                return
            for kick in kicks:
                kick()
        raise AssertionError("the nodes do not come to rest")

    def host(self, name: str) -> Host:
        return self.net.nodes[name].host

    def spec(self, name: str) -> Spec:
        return spec_file.load(self.host(name))

    def held(self, name: str) -> Spec:
        return spec_file.read_or_recover(self.host(name))

    def loaded(self, name: str) -> Node:
        return store.require(self.host(name))

    def member(self, at: str, name: str) -> Member | None:
        """Return the member `name` from the roster of the node `at`, or None if it is not a
        member."""
        return self.loaded(at).view.by_key(self.loaded(name).key)

    def _receive(
        self, node: FakeNode, path: str, source: IPv6Address, body: bytes
    ) -> tuple[int, bytes]:
        if node.name not in self._handlers:
            self._handlers[node.name] = etcd_hooks.handlers()
        handlers = self._handlers[node.name]
        host = fence.narrowed(node)
        return dispatch.receive(host, self.spec(node.name), handlers, path, source, body)

    def __getstate__(self) -> dict[str, object]:
        """Pickle without the channels' in-memory state."""
        return {**self.__dict__, "_handlers": {}, "_finders": {}}

    def _start_sync(self, node: FakeNode) -> None:
        start = self._run if node.units.is_waited_for else self._kick
        start(node, self._quiet_sync)

    def _kick(self, node: FakeNode, run: Callable[[FakeNode], object]) -> None:
        """Queue a unit. Like systemd, keep only one job for each unit."""
        if not any(waiting.args == (node, run) for waiting in self.kicks):
            self.kicks.append(partial(self._run, node, run))

    def _run(self, node: FakeNode, run: Callable[[FakeNode], object]) -> None:
        """Run a unit's process, which a test may crash."""
        if not node.alive or node.effects.dead:
            return
        try:
            run(node)
        except Crash:
            return

    def _quiet_sync(self, node: FakeNode) -> None:
        try:
            if run_with_repair(node.host, lambda: store.load(node.host)) is not None:
                self.sync(node.name)
        except KeelError as error:
            self.refused.append((node.name, error))

    def _quiet_undo(self, node: FakeNode) -> None:
        try:
            self.undo(node.name)
        except KeelError as error:
            self.refused.append((node.name, error))

    def _quiet_tend(self, node: FakeNode) -> None:
        try:
            if run_with_repair(node.host, lambda: store.load(node.host)) is not None:
                run_with_repair(node.host, lambda: self.tend(node.name))
        except KeelError as error:
            self.refused.append((node.name, error))

    def _start_alert(self, node: FakeNode) -> None:
        start = self._run if node.units.is_waited_for else self._kick
        start(node, self._alert)

    def _alert(self, node: FakeNode) -> None:
        notify.deliver(node.host, self.spec(node.name))
        trial.answer(node.host, self.spec(node.name))

    def _start_backup(self, node: FakeNode) -> bool:
        """The unit stays active until the backup is done, so a second start does nothing."""
        self._kick(node, self._backup)
        return True

    def _backup(self, node: FakeNode) -> None:
        try:
            if daily.is_due(node.host, store.require(node.host)):
                daily.take_scheduled(node.host, self.spec(node.name))
            if self.spec(node.name).backup.copies:
                copies.copy(node.host, self.spec(node.name).backup, store.require(node.host))
        except KeelError as error:
            self.refused.append((node.name, error))
        node.units.unit(BACKUP_UNIT).active = False

    def _guard(self, node: FakeNode) -> bool:
        """Run etcd's ExecStartPre. The start fails if the node has crashed, or crashes during
        it."""
        if node.effects.dead:
            return False
        try:
            invocation = node.units.state(ETCD_UNIT).invocation_id
            start = partial(start_guard.guard, node.host, Asks(node.host), invocation=invocation)
            if run_with_repair(node.host, start).needs_copy:
                held_data.take_before_start(node.host)
        except KeelError as error:
            self.refused.append((node.name, error))
            return False
        except Crash:
            node.units.unit(ETCD_UNIT).active = False
            node.units.unit(ETCD_UNIT).failed = True
            self.etcd.start_again(node)
            raise
        return True
