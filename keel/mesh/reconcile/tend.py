"""`keel mesh etcd tend`: one pass over everything that the etcd cluster needs from this node.

keel.mesh.node.tend_steps declares the steps. While a change is in progress, a faster timer repeats
the pass.

Invariants:
* At most one pass runs at a time. A pass may be killed at any point, and the next one continues.
* A step that fails does not stop the later steps, even if the cause is a bug.
* (P1) A step's failure stays in failures.json until that step succeeds, or no longer runs.
* A node that knows that it was removed runs no step except the cleanup and the alerts.
* A machine that may be a copy runs no step except the alerts (keel.mesh.node.own_machine).
* (P2) A step that has timed out on this machine is repeated within seconds, for FAST_RETRY_FOR.
  Otherwise one timeout on a slow machine would delay a change until the etcd timer's next run.
* The steps share one wait for a dead member (keel.mesh.channel.silence). Only the alerts wait
  again, because they need proof that the member is down.
"""

import traceback
from collections.abc import Callable
from datetime import timedelta
from functools import cached_property

from keel.mesh import etcdstate
from keel.mesh.channel import silence
from keel.mesh.etcd.backup import daily
from keel.mesh.etcd.ca import enrol, renew, revocation
from keel.mesh.etcd.cluster import (
    add_learners,
    bootstrap,
    defragmentation,
    divergence,
    etcd_package,
    member_place,
    member_removal,
    reset,
)
from keel.mesh.etcd.credentials import client_port, run_commands
from keel.mesh.etcd.local import (
    corruption,
    disk_counter,
    fence,
    service as local_etcd,
    status as local_status,
)
from keel.mesh.etcd.rotation import member, signer
from keel.mesh.etcd.signer import catch_up as signer_catch_up, record as signer_record
from keel.mesh.etcdstate import files
from keel.mesh.etcdstate.state import State
from keel.mesh.monitoring.alerting import notify
from keel.mesh.node import last_pass, own_machine, self_record, store, tend_steps
from keel.mesh.node.removed import refusal
from keel.mesh.node.store import Node
from keel.mesh.node.tend_steps import RunBy, TendStep
from keel.mesh.reconcile import service_credentials
from keel.mesh.reconcile.repair.retry import run_with_repair
from keel.mesh.recovery import signer_escrow
from keel.places.unit_names import ETCD_UNIT, FAST_TIMER
from keel.ports import Deadline, Host, UnitState
from keel.results import rule_names
from keel.results.errors import DeadlinePassed, Internal, KeelError, LockHeld, StateCorrupt
from keel.results.outcome import Result, StepResult, done, nothing, waits
from keel.values.record_types import replace

STAGES = {
    etcdstate.Stage.IDLE: "this node is not in an etcd cluster yet",
    etcdstate.Stage.STARTING: "etcd is starting and has no leader yet",
    etcdstate.Stage.FORMED: "etcd is running as a member of the cluster",
}
MAX_ROUNDS = 3
ROUNDS_SECONDS = 30.0  # No round begins later, because commands may be waiting for the pass.
STATE_SECONDS = 5.0
"""A State that is older is read again, because messages may have arrived during a wait."""
FAST_RETRY_FOR = timedelta(minutes=5)  # After that, the etcd timer repeats a step that times out.

CANNOT_RUN_ETCD = StepResult(
    name=tend_steps.ETCD.name, result=Result.NOTHING, text="this node cannot run etcd"
)
ALREADY_RUNNING = "the etcd timer is running in the background and continues the work"
"""Printed by a command that would end with a pass, but finds that one is already running."""


class Pass:
    """Runs the steps on one State, which is read again only after a write or a wait."""

    def __init__(self, host: Host) -> None:
        self.host = host
        self.failures = _load_failures(host)
        self._read_again()

    @cached_property
    def local_status(self) -> local_status.LocalStatus:
        return local_status.ask_local(self.host)

    @cached_property
    def etcd_unit(self) -> UnitState:
        """Several steps need this state, and a call of systemctl costs as much CPU as a step."""
        return self.host.units.state(ETCD_UNIT)

    def run(self, step: TendStep) -> StepResult:
        """Run one step, and record or clear its failure (P1)."""
        name = step.name
        try:
            result = run_with_repair(self.host, lambda: self._call(step))
        except KeelError as error:
            # Two refusals are not failures. A signer's catch-up has a step of its own.
            signer_catches_up = error.rule == rule_names.SIGNER_RESTORED
            signer_has_moved = (
                error.rule == rule_names.NOT_THE_SIGNER and self.state.authority is not None
            )
            if not (signer_catches_up or signer_has_moved):
                self._record(name, error)
                text = error.summary()
                retry = self._timed_out_lately(name)
                return StepResult(name=name, result=Result.FAILED, text=text, open=retry)
            result = nothing(error.summary())
        if any(failure.subject == name for failure in self.failures.entries):
            self._record(name, None)
        if result.result is Result.DONE:
            self._read_again()
            vars(self).pop("local_status", None)
            vars(self).pop("etcd_unit", None)
        return replace(result, name=name)

    def keep_only_failures_of(self, steps: tuple[TendStep, ...]) -> None:
        """No pass would clear the failure of a step that this node no longer runs (P1)."""
        stored = {failure.subject for failure in self.failures.entries}
        for name in stored - {step.name for step in steps}:
            self._record(name, None)

    def _timed_out_lately(self, step: str) -> bool:
        """Whether the fast timer should repeat a failed step (P2)."""
        now = self.host.clock.now()
        return any(
            failure.subject == step and abs(now - failure.since) < FAST_RETRY_FOR
            for failure in self.failures.entries
            if failure.code in (DeadlinePassed.code, LockHeld.code)
        )

    def _call(self, step: TendStep) -> StepResult:
        if self._changes != self.host.files.changes or self._expiry.passed(self.host.clock):
            self._read_again()
        try:
            if step.run_by is RunBy.SIGNER and self.state.authority is None:
                return nothing("this node is not the signer")
            return ACTIONS[step](self)
        except KeelError:
            raise
        except Exception as bug:  # The message is left out, because it might quote a secret.
            last = traceback.extract_tb(bug.__traceback__)[-1]
            raise Internal(f"{type(bug).__name__} at {last.filename}:{last.lineno}") from bug

    def _read_again(self) -> None:
        self.state = State(self.host)
        self._changes = self.host.files.changes
        self._expiry = Deadline.after(self.host.clock, STATE_SECONDS)

    def _record(self, step: str, error: KeelError | None) -> None:
        """Replace the step's entry in failures.json. An unchanged code keeps its `since`."""
        failures = before = _load_failures(self.host)
        code = error.rule if error else ""
        for entry in before.entries:
            if entry.subject == step and entry.code != code:
                failures = etcdstate.mend(failures, code=entry.code, subject=step)
        if error is not None:
            text, remedy, now = error.summary(), error.remedy(), self.host.clock.now()
            failures = etcdstate.fail(
                failures, code=code, subject=step, text=text, remedy=remedy, now=now
            )
        if failures != before:
            store.save_anyway(self.host, self.host.paths.etcd_failures, failures)
        self.failures = failures


def tend(host: Host, *, wait_seconds: float = 0.0) -> tuple[StepResult, ...]:
    """Run one pass. Raises LockHeld if another pass does not end within `wait_seconds`."""
    with host.locks.hold(host.paths.tend_lock, what="the etcd state", wait_seconds=wait_seconds):
        current = Pass(silence.remembering(host))
        node = current.state.node
        results: tuple[StepResult, ...]
        if node.is_removed:
            current.keep_only_failures_of(tend_steps.AFTER_REMOVAL)
            results = tuple(map(current.run, tend_steps.AFTER_REMOVAL))
        elif wait := own_machine.doubt(host, node):
            results = (replace(waits(wait), name="machine"), current.run(tend_steps.ALERTS))
        elif not self_record.is_capable(host, current.state.spec):
            results = (CANNOT_RUN_ETCD, *_run_all(current, _steps_without_etcd(current.state)))
        else:
            results = _run_all(current, tend_steps.WITH_ETCD)
        last_pass.note_tend(host)
        _switch_fast_timer(host, node, results)
    return results


def _steps_without_etcd(state: State) -> tuple[TendStep, ...]:
    """A client of the cluster has certificates to renew (keel.mesh.reconcile.etcd_client)."""
    host, paths = state.host, state.host.paths
    is_client = host.files.exists(paths.etcd_trust) and not host.files.exists(paths.etcd_cluster)
    if is_client:
        return tend_steps.OF_CLIENT
    for_services = (tend_steps.PROGRAMS,) if state.spec.services else ()
    return (*for_services, *tend_steps.WITHOUT_ETCD)


def _run_all(current: Pass, steps: tuple[TendStep, ...]) -> tuple[StepResult, ...]:
    """Run these steps. Repeat at once if a step did what an earlier step may have waited for."""
    current.keep_only_failures_of(steps)
    results: tuple[StepResult, ...] = ()
    deadline = Deadline.after(current.host.clock, ROUNDS_SECONDS)
    for _ in range(MAX_ROUNDS):
        latest = tuple(map(current.run, steps))
        results = tuple(map(_merge, results, latest)) if results else latest
        needs_another_round = any(step.result is Result.DONE and step.open for step in latest)
        if not needs_another_round or deadline.passed(current.host.clock):
            break
    return results


def _merge(before: StepResult, after: StepResult) -> StepResult:
    """Merge a step's results of two rounds: each of its changes once, and its latest waits."""
    if before.result is not Result.DONE or after.result is Result.FAILED:
        return after
    is_new = after.result is Result.DONE and not before.text.endswith(after.text)
    text = f"{before.text}; {after.text}" if is_new else before.text
    return replace(before, text=text, waiting=after.waiting, open=before.open or after.open)


def remedies_for(host: Host, step: str) -> list[str]:
    """Return the remedies that the last pass stored for a failed step."""
    return [failure.remedy for failure in _load_failures(host).entries if failure.subject == step]


def _load_failures(host: Host) -> etcdstate.Failures:
    """A damaged list is emptied, so that it stops no step. The steps find the failures again."""
    try:
        return files.load_failures(host)
    except StateCorrupt:
        store.save_anyway(host, host.paths.etcd_failures, etcdstate.Failures())
        return etcdstate.Failures()


def _reconcile_etcd(current: Pass) -> StepResult:
    """The step that configures and starts this node's etcd."""
    host = current.host
    state = current.state
    fence.refresh(host)
    fence.lift(host)
    # Query etcd again, because a bootstrap may have started it.
    local = current.local_status = local_status.ask_local(host)
    if local.status is not None and corruption.stop_if_corrupt(host, local.status):
        local = current.local_status = local_status.LocalStatus()
    if local.status is None:
        member_removal.refuse_unlisted(host, state.node)
        # etcd may have started while that check was waiting for a dead member.
        if not local.timed_out and current.etcd_unit.active == "active":
            local = current.local_status = local_status.ask_local(host)
    is_repair = False
    if state.cluster.stage is etcdstate.Stage.FORMED:
        plan = local_etcd.plan(state, local, current.etcd_unit)
        if not plan.steps and not plan.waiting:
            return nothing(STAGES[state.cluster.stage])
        is_repair = bool(plan.steps)
    before = files.load_cluster(host)
    writes_before = host.files.changes
    plan = local_etcd.reconcile(host, state.node, local)
    after = files.load_cluster(host)
    if plan.waiting:
        return waits(*plan.waiting)
    if before != after:  # The earlier steps have not seen this change, so another round follows.
        return done(STAGES[after.stage], is_open=True)
    if is_repair or host.files.changes != writes_before:
        return done("brought etcd's files and unit up to date")
    return nothing(STAGES[after.stage])


def _raise_alerts(current: Pass) -> StepResult:
    silence.forget(current.host)  # No alert may name a member that has returned during the pass.
    return notify.raise_alerts(current.state, current.failures)


def _stop_removed(state: State) -> StepResult:
    """Withdraw the installed credentials of a removed member, and stop its etcd."""
    state.host.files.remove(state.host.paths.installed_credentials)
    # Only a signed removal stops etcd. An inviter's refusal does not prove a removal.
    if state.node.key in state.node.view.removed and local_etcd.is_installed(state.host):
        # A mask would stay even if the removal stops counting. The start guard refuses any start.
        state.host.units.stop(ETCD_UNIT)
        state.host.units.disable(ETCD_UNIT)
    raise refusal(state.host)


def _switch_fast_timer(host: Host, node: Node, steps: tuple[StepResult, ...]) -> None:
    """Run the fast timer while a change is in progress.

    Only a pass that the fast timer started stops that timer, because a call to systemd costs as
    much CPU time as a step.
    """
    if any(step.open for step in steps) or _is_open(host, node):
        host.units.start(FAST_TIMER, block=False)
        return
    if host.units.woken_by() != FAST_TIMER:
        return
    host.units.stop(FAST_TIMER)
    # A message may have begun a change after the first check, while the timer was still running.
    if _is_open(host, node) or _missed_recovery_change(host, steps):
        host.units.start(FAST_TIMER, block=False)


def _missed_recovery_change(host: Host, steps: tuple[StepResult, ...]) -> bool:
    """Whether the step "recovery" completed its work, and has new work already.

    That work arrived while this pass was running, so systemd has started no pass for it. Without
    another pass, a signer that died within the next five minutes would leave an outdated copy.
    """
    completed = {step.name for step in steps if step.result in (Result.NOTHING, Result.DONE)}
    if tend_steps.RECOVERY.name not in completed:
        return False
    try:
        return signer_escrow.is_due(State(host))
    except KeelError:
        return False  # The next pass reports the error.


def _is_open(host: Host, node: Node) -> bool:
    """Whether a change is in progress. Reads the disk again, as a message may have arrived."""
    removed = frozenset(node.view.removed)
    try:
        return (
            bootstrap.is_under_way(host, removed)
            or enrol.retries_fast(State(host, node))
            or (not node.is_removed and run_commands.is_under_way(host))
        )
    except KeelError:
        return False  # The steps report the same error, and fast retries would not fix it.


ACTIONS: dict[TendStep, Callable[[Pass], StepResult]] = {
    tend_steps.SIGNER: lambda current: signer_record.check(current.state),
    tend_steps.SIGNER_CATCH_UP: lambda current: signer_catch_up.catch_up(current.state),
    tend_steps.CREDENTIALS: lambda current: enrol.get_certificate(current.state),
    tend_steps.CLAIMS: lambda current: revocation.revoke_unconfirmed(current.state),
    tend_steps.RENEWAL: lambda current: renew.renew(current.state),
    tend_steps.CLIENT_PORT: lambda current: client_port.renew(current.state),
    tend_steps.REVOCATION: lambda current: revocation.revoke_removed(current.state),
    tend_steps.CRL: lambda current: revocation.refresh_crl(current.state),
    tend_steps.RESET: lambda current: reset.resume(current.state),
    tend_steps.BOOTSTRAP: lambda current: bootstrap.bootstrap(
        current.state, lambda: current.run(tend_steps.ETCD)
    ),
    tend_steps.ETCD: _reconcile_etcd,
    tend_steps.COMPARISON: lambda current: divergence.check(current.state, current.local_status),
    tend_steps.ROOTS: lambda current: member.follow(current.state),
    tend_steps.ROTATION: lambda current: signer.advance(current.state),
    tend_steps.SERVED: lambda current: renew.check_served(current.state),
    tend_steps.RELAY: lambda current: enrol.relay(current.state),
    tend_steps.PROGRAMS: lambda current: service_credentials.maintain(current.state),
    tend_steps.MEMBER_REMOVAL: lambda current: member_removal.drop_removed_members(current.state),
    tend_steps.MEMBERSHIP: lambda current: add_learners.add_and_promote(current.state),
    tend_steps.REPLACEMENT: lambda current: member_place.resume_replacement(current.state),
    tend_steps.PLACE: lambda current: member_place.ask_position(current.state),
    tend_steps.SPACE: lambda current: defragmentation.defragment_own(
        current.host, current.state.node, current.local_status.status
    ),
    tend_steps.DISK_COUNTER: lambda current: disk_counter.count_disk_counter(current.state),
    tend_steps.SNAPSHOT: lambda current: daily.snapshot_daily(current.state),
    tend_steps.UPDATES: lambda current: etcd_package.check_for_update(
        current.state, lambda: current.etcd_unit
    ),
    tend_steps.RECOVERY: lambda current: signer_escrow.maintain(current.state),
    tend_steps.REMOVED: lambda current: _stop_removed(current.state),
    tend_steps.ALERTS: _raise_alerts,
}
