"""`keel mesh etcd tend`: one bounded pass over what the etcd cluster needs on this node.

A pass may be killed at any point. While a transition is open, a faster timer repeats it.
"""

import traceback
from collections.abc import Callable
from functools import cached_property

from keel.errors import Internal, KeelError, StateCorrupt
from keel.mesh import etcdstate
from keel.mesh.etcd.backup import daily
from keel.mesh.etcd.ca import enrol, renew, revocation
from keel.mesh.etcd.cluster import (
    add_learners,
    bootstrap,
    defragmentation,
    disk_age,
    etcd_package,
    member_place,
    member_removal,
    reset,
)
from keel.mesh.etcd.credentials import client_port, programs as credentials
from keel.mesh.etcd.local import corruption, service as local_etcd, status as local_status
from keel.mesh.etcd.rotation import member, signer
from keel.mesh.etcd.signer import catch_up as signer_catch_up, record as signer_record
from keel.mesh.etcdstate import files
from keel.mesh.etcdstate.state import State
from keel.mesh.monitoring import notify
from keel.mesh.node import last_pass, self_record, store
from keel.mesh.node.removed import refusal
from keel.mesh.node.store import Node
from keel.mesh.reconcile.repair.retry import run_with_repair
from keel.outcome import Result, StepResult, done, nothing, waits
from keel.ports import Deadline, Host
from keel.record_types import replace
from keel.unit_names import FAST_TIMER

STAGES = {
    etcdstate.Stage.IDLE: "no etcd runs here yet",
    etcdstate.Stage.STARTING: "etcd was started here and waits for a leader",
    etcdstate.Stage.FORMED: "etcd runs here as a member of the cluster",
}
MAX_ROUNDS = 3
ROUNDS_SECONDS = 30.0  # no round of the steps begins after this: the unit gives a pass two minutes
STATE_SECONDS = 5.0
"""An older State is read again: a step has waited, and messages may have come meanwhile."""

CANNOT_RUN_ETCD = StepResult(name="etcd", result=Result.NOTHING, text="this node cannot run etcd")
REMOVED = "removed"  # the step of a node that knows of its own removal
ALREADY_RUNNING = "a pass of the timer is at work just now and goes on with it"
"""Printed by a command that would end with a pass, and finds one running."""


class Pass:
    """Runs steps over one State, which is read again only after this pass wrote or waited."""

    def __init__(self, host: Host) -> None:
        self.host = host
        self.failures = _load_failures(host)
        self._read_again()

    @cached_property
    def local_status(self) -> local_status.LocalStatus:
        return local_status.ask_local(self.host)

    def run(self, name: str) -> StepResult:
        """Run one step. Its failure stays in failures.json until it succeeds."""
        try:
            result = run_with_repair(self.host, lambda: self._call(name))
        except KeelError as error:
            # no failure: the signer catches up (that step says so), or moved away during this pass
            moved = error.rule == "not-the-holder" and self.state.authority is not None
            if error.rule != "holder-restored" and not moved:
                self._record(name, error)
                return StepResult(name=name, result=Result.FAILED, text=error.summary())
            result = nothing(error.summary())
        if any(failure.subject == name for failure in self.failures.entries):
            self._record(name, None)
        if result.result is Result.DONE:
            self._read_again()
            vars(self).pop("local_status", None)
        return replace(result, name=name)

    def _call(self, name: str) -> StepResult:
        if self._changes != self.host.files.changes or self._expiry.passed(self.host.clock):
            self._read_again()
        try:
            if name in SIGNER_STEPS and self.state.authority is None:
                return nothing("this node is not the signer")
            return _stop_removed(self.state) if name == REMOVED else STEPS[name](self)
        except KeelError:
            raise
        except Exception as bug:  # it must stop no other step; its message might quote a secret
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
    """Run one pass. A step that fails is recorded and does not stop the next. LockHeld when another
    pass does not end within `wait_seconds`."""
    with host.locks.hold(host.paths.tend_lock, what="the tend", wait_seconds=wait_seconds):
        this = Pass(host)
        node = this.state.node
        results: tuple[StepResult, ...]
        if node.is_removed:
            results = (this.run(REMOVED), this.run("alerts"))
        elif not self_record.is_capable(host, this.state.spec):
            results = (CANNOT_RUN_ETCD, this.run("relay"), this.run("alerts"))
        else:
            results = _run_all(this)
        last_pass.note_tend(host)
        _switch_fast_timer(host, node, results)
    return results


def _run_all(this: Pass) -> tuple[StepResult, ...]:
    """Run every step, and again at once if one did what an earlier one may have waited for."""
    results: tuple[StepResult, ...] = ()
    deadline = Deadline.after(this.host.clock, ROUNDS_SECONDS)
    for _ in range(MAX_ROUNDS):
        latest = tuple(this.run(name) for name in STEPS)
        results = tuple(map(_merge, results, latest)) if results else latest
        goes_on = any(step.result is Result.DONE and step.open for step in latest)
        if not goes_on or deadline.passed(this.host.clock):
            break
    return results


def _merge(before: StepResult, after: StepResult) -> StepResult:
    """Merge a step's results of two rounds: all that it did, and what it waits for now."""
    if before.result is not Result.DONE or after.result is Result.FAILED:
        return after
    text = f"{before.text}; {after.text}" if after.result is Result.DONE else before.text
    return replace(before, text=text, waiting=after.waiting, open=before.open or after.open)


def remedies_for(host: Host, step: str) -> list[str]:
    """Return the remedies that the last pass stored for a failed step."""
    return [failure.remedy for failure in _load_failures(host).entries if failure.subject == step]


def _load_failures(host: Host) -> etcdstate.Failures:
    """A damaged list is emptied, so that it stops no step: this pass finds its entries again."""
    try:
        return files.load_failures(host)
    except StateCorrupt:
        store.save_anyway(host, host.paths.etcd_failures, etcdstate.Failures())
        return etcdstate.Failures()


def _reconcile_etcd(this: Pass) -> StepResult:
    host, state = this.host, this.state
    local = this.local_status = local_status.ask_local(host)  # a bootstrap may have started it
    if local.status is not None and corruption.stop_if_corrupt(host, local.status):
        local = this.local_status = local_status.LocalStatus()
    if local.status is None:
        member_removal.refuse_unlisted(host, state.node)
    is_repair = False
    if state.cluster.stage is etcdstate.Stage.FORMED:
        plan = local_etcd.plan(state, local)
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


def _stop_removed(state: State) -> StepResult:
    """Nothing of a removed member may serve or be used any more."""
    state.host.files.remove(state.host.paths.installed_credentials)
    if state.node.key in state.node.view.removed and local_etcd.is_installed(state.host):
        state.host.overlay.stop()  # only by the roster, not on hearsay
    raise refusal(state.host)


def _switch_fast_timer(host: Host, node: Node, steps: tuple[StepResult, ...]) -> None:
    """Run the fast timer while a transition is open. Only a pass that it started stops it: a call
    to systemd costs as much CPU as a step."""
    if any(step.open for step in steps) or _is_open(host, node):
        host.units.start(FAST_TIMER, block=False)
        return
    if host.units.woken_by() != FAST_TIMER:
        return
    host.units.stop(FAST_TIMER)
    # a message may have opened one just now, and could not start a unit that still runs
    if _is_open(host, node):
        host.units.start(FAST_TIMER, block=False)


def _is_open(host: Host, node: Node) -> bool:
    """Reads the disk again: a message may have opened something while this pass ran."""
    removed = frozenset(node.view.removed)
    try:
        return bootstrap.is_under_way(host, removed) or enrol.retries_fast(State(host, node))
    except KeelError:
        return False  # the steps report the same error, and fast retries would not mend it


STEPS: dict[str, Callable[[Pass], StepResult]] = {
    "signer": lambda this: signer_record.check(this.state),
    "memory": lambda this: signer_catch_up.catch_up(this.state),
    "credentials": lambda this: enrol.get_certificate(this.state),
    "claims": lambda this: revocation.revoke_unconfirmed(this.state),
    "renewal": lambda this: renew.renew(this.state),
    "client-port": lambda this: client_port.renew(this.state),
    "revocation": lambda this: revocation.revoke_removed(this.state),
    "crl": lambda this: revocation.refresh_crl(this.state),
    "reset": lambda this: reset.resume(this.state),
    "birth": lambda this: bootstrap.bootstrap(this.state, lambda: this.run("etcd")),
    "etcd": _reconcile_etcd,
    "roots": lambda this: member.follow(this.state),
    "rotation": lambda this: signer.advance(this.state),
    "served": lambda this: renew.check_served(this.state),
    # Programs know this step, and it clears a failure that the last release kept under its name.
    "superseded": lambda _: nothing("an intermediate that was renewed is left to expire"),
    "relay": lambda this: enrol.relay(this.state),
    "programs": lambda this: credentials.maintain(this.state),
    "expulsion": lambda this: member_removal.take_out_removed(this.state),
    "membership": lambda this: add_learners.add_and_promote(this.state),
    "replacement": lambda this: member_place.resume_replacement(this.state),
    "place": lambda this: member_place.ask_position(this.state),
    "space": lambda this: defragmentation.defragment_own(
        this.host, this.state.node, this.local_status.status
    ),
    "lived": lambda this: disk_age.count_disk_age(this.state),
    "snapshot": lambda this: daily.snapshot_daily(this.state),
    "updates": lambda this: etcd_package.check_for_update(this.state),
    "alerts": lambda this: notify.raise_alerts(this.state, this.failures),
}
"""The steps of a pass in their order: a later one may depend on an earlier one. Their names stand
in JSON and in failures.json."""

SIGNER_STEPS = frozenset({"memory", "claims", "revocation", "birth", "membership"})
RENEWAL_STEPS = frozenset({"renewal", "served"})
