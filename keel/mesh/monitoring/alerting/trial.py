"""`keel mesh etcd alert --test`: has the unit that sends the real alerts send the test alert.

The operator's shell has other rights and another environment than that unit. A test from the shell
could therefore succeed although no real alert arrives.

Invariants:
* Only keel-mesh-alert.service reports that a channel has accepted the test.
* The command withdraws its request when it ends, so that no test alert follows later.
"""

from contextlib import suppress

from keel.mesh.monitoring.alerting import notify
from keel.mesh.node import spec_file, store
from keel.places.unit_names import ALERT_UNIT
from keel.ports import Host
from keel.results.errors import DeadlinePassed, ProcFailed
from keel.results.outcome import Done, Incomplete, Plan, Planned
from keel.spec.model import Spec
from keel.values.record_types import StateRecord, replace

STARTS = 2
"""A start only waits for a run that has already begun, and that run may have missed the request."""
LOCK_SECONDS = 120.0
NOT_SENT = (
    f"{ALERT_UNIT} did not send the test, so it cannot send real alerts either. To find the"
    f" cause, run `systemctl status {ALERT_UNIT}`"
)


class Trial(StateRecord, frozen=True, kw_only=True):
    """The request for a test alert, and later its result."""

    is_done: bool = False
    accepted: tuple[str, ...] = ()
    missing: tuple[str, ...] = ()


def request(host: Host, spec: Spec) -> Done[tuple[str, ...]] | Incomplete[tuple[str, ...]]:
    """Start the unit, and return who has accepted its test alert."""
    plan = _plan(host, spec)
    host.begin(plan)
    if not plan:
        return Done(value=())
    host.console.waiting("Sending a test alert")
    spec_file.update_cache(host)  # The unit reads the cache if the spec is a user's private file.
    with host.locks.hold(host.paths.trial_lock, what="the test alert", wait_seconds=LOCK_SECONDS):
        try:
            host.save(host.paths.trial, Trial())
            trial = _run_unit(host)
        finally:
            # No test alert may follow after the command has ended.
            host.files.remove(host.paths.trial)
    if trial is None:
        return Incomplete(value=(), missing=(NOT_SENT,), remedy=notify.REMEDY)
    if trial.missing:
        return Incomplete(value=trial.accepted, missing=trial.missing, remedy=notify.REMEDY)
    return Done(value=trial.accepted)


def answer(host: Host, spec: Spec) -> None:
    """In the unit: send the test alert, if one is requested."""
    if store.load_optional(host, Trial, host.paths.trial) == Trial():
        sent = notify.deliver(host, spec, is_trial=True)
        host.save(host.paths.trial, Trial(is_done=True, accepted=sent.value, missing=sent.missing))


def _plan(host: Host, spec: Spec) -> Plan:
    try:
        notify.deliver(replace(host, dry_run=True), spec, is_trial=True)
    except Planned as stop:
        return stop.plan
    return Plan()


def _run_unit(host: Host) -> Trial | None:
    for _ in range(STARTS):
        with suppress(ProcFailed, DeadlinePassed):  # The unit may have failed after the test.
            host.units.start(ALERT_UNIT)
        trial = store.load_optional(host, Trial, host.paths.trial)
        if trial is not None and trial.is_done:
            return trial
    return None
