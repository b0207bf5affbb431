"""`keel mesh etcd rotate-ca` and `replace-ca-now`: a new root for etcd's certificates."""

from contextlib import suppress
from typing import Any

from keel import codec
from keel.cli import render
from keel.cli.commandtypes import Report, argument, changes, flag, report
from keel.errors import LockHeld, UsageError
from keel.mesh.etcdpki import certs
from keel.mesh.membership import records
from keel.mesh.node import store
from keel.mesh.reconcile import tend
from keel.mesh.rotation import signer
from keel.mesh.rotation.phases import Phase, RotationStatus
from keel.outcome import Plan
from keel.ports import Host

COMMAND = "keel mesh etcd rotate-ca"
START, DROP_OLD, ROLLBACK = "start", "drop-old", "rollback"
SCHEMA = "keel.rotation/1"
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
    if step == START:
        signer.start(host, node, algorithm=kind, two_voters=two_voters, dry_run=dry_run)
    elif step == DROP_OLD:
        signer.drop_old(host, node, dry_run=dry_run)
    elif step == ROLLBACK:
        signer.roll_back(host, node, dry_run=dry_run)
    rotation = (
        _follow(host) if follow and not dry_run else signer.fetch_status(host, store.require(host))
    )
    if rotation.phase is Phase.IDLE and (step is None or dry_run):
        plan = signer.preview(host, store.require(host), kind)
        again = rotation.record is not None and rotation.record.direction is records.Direction.BACK
        suffix = " again, as before the last rotation" if again else ""
        text = f"no rotation is open: root g{_generation(rotation)} signs{suffix}"
        return _with_plan(rotation, text, START, plan)
    if dry_run and step is not None:
        hint = f"hint: {signer.NEXT[rotation.phase]}"
        return _with_plan(rotation, _text(rotation), step, signer.ENDS[step], hint)
    return _report(rotation)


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
    return _report(_follow(host) if follow else signer.fetch_status(host, store.require(host)))


def _follow(host: Host) -> RotationStatus:
    """Run tend passes until the rotation is over or needs the operator."""
    while True:
        rotation = signer.fetch_status(host, store.require(host))
        manual = rotation.waiting and all(wait.remedy for wait in rotation.waiting)
        if manual or rotation.phase in (Phase.IDLE, Phase.SWITCHED):
            host.console.end()
            return rotation
        left = "; ".join(wait.text for wait in rotation.waiting)
        host.console.waiting(f"{rotation.phase.value}{left and ': '}{left}")
        with suppress(LockHeld):  # another pass is at work with it already
            tend.tend(host)
        host.clock.sleep(0.5)


def _with_plan(rotation: RotationStatus, text: str, step: str, plan: Plan, *notes: str) -> Report:
    text += f"\n`{COMMAND} {step}` would do this:\n{render.plan_text(plan)}"
    steps = render.plan_fields(plan)["steps"]
    return report(SCHEMA, text, **_fields(rotation), steps=steps, notes=notes)


def _report(rotation: RotationStatus) -> Report:
    return report(
        SCHEMA,
        _text(rotation),
        **_fields(rotation),
        notes=(f"hint: {signer.NEXT[rotation.phase]}",),
    )


def _text(rotation: RotationStatus) -> str:
    lines = [f"phase: {rotation.phase.value}"]
    if rotation.record is not None:
        lines.append(f"since: {codec.time_text(rotation.record.time)}")
    for wait in rotation.waiting:
        lines.append(wait.text)
        if wait.remedy:
            lines.append(f"  {wait.waiting_for}# {wait.remedy}")
    return "\n".join(lines)


def _generation(rotation: RotationStatus) -> int:
    return 1 if rotation.record is None else rotation.record.signs


def _fields(rotation: RotationStatus) -> dict[str, Any]:
    waiting = rotation.waiting
    commands = [{"command": wait.remedy or None} for wait in waiting]
    return {
        "phase": rotation.phase,
        "since": None if rotation.record is None else rotation.record.time,
        "signs": _generation(rotation),
        "waiting": [a | b for a, b in zip(render.waiting_rows(waiting), commands, strict=True)],
    }
