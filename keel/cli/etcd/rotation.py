"""`keel mesh etcd rotate-ca` and `replace-ca-now`: a new root for etcd's certificates."""

from contextlib import suppress
from typing import Any

from keel import codec
from keel.cli import render
from keel.cli.command_types import Report, argument, changes, flag, report
from keel.errors import LockHeld, UsageError
from keel.mesh.etcd.rotation import signer
from keel.mesh.etcd.rotation.phases import RotationPhase, RotationStatus
from keel.mesh.etcdpki import certs
from keel.mesh.membership import records
from keel.mesh.node import store
from keel.mesh.reconcile import tend
from keel.outcome import Plan, Planned
from keel.ports import Host
from keel.record_types import replace

START, DROP_OLD, ROLLBACK = "start", "drop-old", "rollback"
FOLLOW = flag("--follow", "stay until it is a person's turn, or over")


@changes(
    "keel mesh etcd rotate-ca start --follow",
    argument(
        "step",
        None,
        "begin; end the old root's life; or go back to it. Without it: where it stands",
        nargs="?",
        choices=(START, DROP_OLD, ROLLBACK),
    ),
    argument(
        "--algorithm",
        None,
        "start with keys of this kind, from the root to the programs' certificates;"
        " without it they stay of the kind that they are",
        choices=("p256", "rsa4096"),
    ),
    FOLLOW,
    flag("--two-voters", "start with two voters: each restart stops writing for seconds"),
    read_only=lambda options: options["step"] is None,
)
def rotate_ca(
    host: Host,
    *,
    step: str | None,
    algorithm: str | None,
    follow: bool,
    two_voters: bool,
    dry_run: bool,
) -> Report:
    """On the signer. Every member first trusts a new root beside the old one, then the new one
    signs, and at last the old one goes, when you say so. etcd serves all the while: its members
    restart one at a time. Until the old root goes, `rollback` leads back."""
    if algorithm is not None and step not in (None, START):
        raise UsageError(f"--algorithm goes with `{START}`")
    node, kind = store.require(host), None if algorithm is None else certs.Algorithm(algorithm)
    acting, plan = replace(host, dry_run=dry_run), None
    try:
        if step == START:
            signer.start(acting, node, algorithm=kind, two_voters=two_voters)
        elif step == DROP_OLD:
            signer.drop_old(acting, node)
        elif step == ROLLBACK:
            signer.roll_back(acting, node)
    except Planned as stop:  # caught here, to show the plan below the rotation's status
        plan = stop.plan
    rotation = _status(host, follow=follow and not dry_run)
    if step is None and rotation.phase is RotationPhase.IDLE:
        plan = signer.preview(host, store.require(host), kind)
    return _report(rotation, plan, step or START)


@changes(
    "keel mesh etcd replace-ca-now --confirm a --follow",
    argument("--confirm", "NODE", "this node's name, to show that the outage is fine now"),
    FOLLOW,
)
def replace_ca_now(host: Host, *, confirm: str | None, follow: bool) -> Report:
    """On the signer. A new root signs, and nobody trusts the old one any more, in whatever phase a
    rotation is, and also without a leader. All members restart at once: nobody can write for some
    seconds. Programs elsewhere need new certificates afterwards. Typed again it goes on. For a
    stolen member, `keel mesh remove` it."""
    signer.replace_now(host, store.require(host), typed=confirm)
    return _report(_status(host, follow=follow))


def _status(host: Host, *, follow: bool) -> RotationStatus:
    """With `follow`, run tend passes until the rotation is over or needs the operator."""
    while True:
        rotation = signer.fetch_status(host, store.require(host))
        manual = rotation.waiting and all(wait.remedy for wait in rotation.waiting)
        if not follow or manual or rotation.phase in (RotationPhase.IDLE, RotationPhase.SWITCHED):
            host.console.end()
            return rotation
        left = "; ".join(wait.text for wait in rotation.waiting)
        host.console.waiting(f"{rotation.phase.value}{left and ': '}{left}")
        with suppress(LockHeld):  # another pass is at work with it already
            tend.tend(host)
        host.clock.sleep(0.5)


def _report(rotation: RotationStatus, plan: Plan | None = None, step: str = START) -> Report:
    """Where the rotation stands, and the `plan` of what `step` would do."""
    record, waiting = rotation.record, rotation.waiting
    since, signs = (None, 1) if record is None else (record.time, record.signs)
    commands = [{"command": wait.remedy or None} for wait in waiting]
    rows = [a | b for a, b in zip(render.waiting_rows(waiting), commands, strict=True)]
    fields: dict[str, Any] = {"since": since, "signs": signs, "waiting": rows}
    text, notes = _text(rotation), [f"hint: {signer.NEXT[rotation.phase]}"]
    if plan is not None:
        if rotation.phase is RotationPhase.IDLE:
            again = record is not None and record.direction is records.Direction.BACK
            suffix = " again, as before the last rotation" if again else ""
            text, notes = f"no rotation is open: root g{signs} signs{suffix}", []
        text += f"\n`keel mesh etcd rotate-ca {step}` would do this:\n{render.plan_text(plan)}"
        fields["steps"] = render.plan_fields(plan)["steps"]
    return report("keel.rotation/1", text, phase=rotation.phase, **fields, notes=notes)


def _text(rotation: RotationStatus) -> str:
    lines = [f"phase: {rotation.phase.value}"]
    if rotation.record is not None:
        lines.append(f"since: {codec.time_text(rotation.record.time)}")
    for wait in rotation.waiting:
        lines.append(wait.text)
        if wait.remedy:
            lines.append(f"  {wait.waiting_for}# {wait.remedy}")
    return "\n".join(lines)
