"""`keel mesh etcd rotate-ca` and `replace-ca-now` replace the root of etcd's certificates."""

from contextlib import suppress
from functools import partial
from typing import Any

from keel.cli import prompt, render
from keel.cli.command_types import Report, argument, changes, flag, report
from keel.cli.spec_copy import may_ask
from keel.formats import codec
from keel.mesh.etcd.credentials import refused_clients, restarts
from keel.mesh.etcd.rotation import (
    fixed_progress,
    kept_connections,
    progress,
    root_escrow,
    signer,
)
from keel.mesh.etcd.rotation.phases import RotationPhase, RotationStatus
from keel.mesh.etcdpki import certs
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.records import Direction
from keel.mesh.node import store
from keel.mesh.reconcile import tend
from keel.mesh.recovery import rollout
from keel.ports import Host
from keel.results.errors import LockHeld, Refused, UsageError
from keel.results.outcome import Plan, Planned
from keel.values.record_types import fields_of, replace
from keel.values.types import LOCALHOST

START = "start"
DROP_OLD = "drop-old"
ROLLBACK = "rollback"
COPY_REMEDY = (
    "Until then, that key is lost if this machine dies. Bring another member online, then run"
    " `keel mesh etcd tend`"
)
FOLLOW = flag("--follow", "show the progress until the work is complete or needs your action")


@changes(
    "keel mesh etcd rotate-ca start --follow",
    argument(
        "step",
        None,
        "start a rotation, stop trusting the old root, or return to the old root",
        nargs="?",
        choices=(START, DROP_OLD, ROLLBACK),
    ),
    argument(
        "--algorithm",
        None,
        "with start: use this key type for the new root and all certificates"
        " (default: the current key type)",
        choices=("p256", "rsa4096"),
    ),
    FOLLOW,
    flag(
        "--two-voters",
        "with start: accept that each restart blocks writes for some seconds, because etcd has"
        " only two members",
    ),
    flag("--yes", "with drop-old: continue although etcd is refusing a client"),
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
    yes: bool = False,
    as_json: bool = False,
) -> Report:
    """Replace the root certificate of etcd, one member at a time.

    Run this command on the signer, the member that has the root's key. Without a step, the command
    shows the state of the rotation and changes nothing.

    etcd keeps its quorum, but single writes can fail during a restart, so programs must retry.

    `start` creates a new root. etcd restarts on one member at a time to trust both roots, and then
    the new root signs all certificates. You are asked to replace the certificates that you created
    with `keel mesh etcd credentials NAME --out DIR`.

    When your programs work with the new root, run `drop-old`. etcd restarts once more on each
    member, and the old root's key is deleted. Until you run `drop-old`, `rollback` returns to the
    old root, if the signer still has the old root's key. So if etcd is refusing a client,
    `drop-old` names the client, and asks on a terminal. Elsewhere it needs --yes.
    """
    if algorithm is not None and step not in (None, START):
        raise UsageError(f"--algorithm can only be used with `{START}`")
    node = store.require(host)
    key_type = None if algorithm is None else certs.Algorithm(algorithm)
    acting = replace(host, dry_run=dry_run)
    plan = None
    try:
        if step == START:
            signer.start(acting, node, algorithm=key_type, two_voters=two_voters)
        elif step == DROP_OLD:
            signer.drop_old(acting, node, partial(_confirm_drop, acting, yes, may_ask(as_json)))
        elif step == ROLLBACK:
            signer.roll_back(acting, node)
    except Planned as stop:  # caught here, to show the plan below the rotation's status
        plan = stop.plan
    rotation = _status(host, follow=follow and not dry_run)
    if step is None and rotation.phase is RotationPhase.IDLE:
        plan = signer.preview(host, store.require(host))
    return _report(host, rotation, plan, dry_run=step is not None)


@changes(
    "keel mesh etcd replace-ca-now --confirm berlin --follow",
    argument("--confirm", "NODE", "give this node's name to confirm the outage"),
    FOLLOW,
)
def replace_ca_now(host: Host, *, confirm: str | None, follow: bool) -> Report:
    """Replace the root certificate of etcd at once, and stop trusting the old root.

    Use this command if the root's key was stolen, or if the certificates have expired. Run it on
    the signer, the member that has the root's key. It also works during a rotation, and while etcd
    has no leader.

    etcd restarts on all members at the same time, so writes fail for some seconds. Certificates
    that were created with `keel mesh etcd credentials NAME --out DIR` stop working, and you must
    create them again. The command lists them first, also with --dry-run. There is no rollback. If
    the command is interrupted, the timer continues the work.

    In a mesh with a recovery key, the command first waits up to ten seconds for another member to
    store the new root's encrypted key. If no member does, the command continues with a warning.

    This command does not lock out a stolen member. Use `keel mesh remove` with the recovery key for
    that.
    """
    copy_key = partial(rollout.copy_new_root, host)
    ended = signer.replace_now(host, store.require(host), typed=confirm, copy_key=copy_key)
    result = _report(host, _status(host, follow=follow))
    return replace(result, notes=(*result.notes, *(one.hint for one in ended)))


def _confirm_drop(host: Host, yes: bool, can_ask: bool) -> None:
    """A program that lacks the new root works again after a rollback, which this step ends."""
    clients = refused_clients.describe_current(host, store.require(host))
    for client in clients:
        host.console.say(render.harmless(f"warning: etcd is refusing {client}"))
    question = "Drop the old root anyway? No rollback is possible afterwards."
    if not clients or yes or host.dry_run or (can_ask and prompt.agrees(host.console, question)):
        return
    raise Refused(
        "rotation-refuses-client",
        f"the old root was not dropped, because etcd is refusing {clients[0]}",
        "restart that program, and run the command again after three minutes. To return to the old"
        " root, run `keel mesh etcd rotate-ca rollback`. To drop it anyway, add --yes",
    )


def _status(host: Host, *, follow: bool) -> RotationStatus:
    """Return the status. With `follow`, first run passes until no automatic step is left."""
    while True:
        rotation = signer.fetch_status(host, store.require(host))
        needs_operator = rotation.waiting and all(wait.remedy for wait in rotation.waiting)
        at_rest = rotation.phase in (RotationPhase.IDLE, RotationPhase.SWITCHED)
        if not follow or needs_operator or at_rest:
            return rotation
        line = progress.line(rotation, restarts.running(host, store.require(host)))
        host.console.waiting(line)
        with suppress(LockHeld):  # another pass is already doing the same work
            tend.tend(fixed_progress.showing(host, line))
        host.clock.sleep(0.5)


def _report(
    host: Host, rotation: RotationStatus, plan: Plan | None = None, *, dry_run: bool = False
) -> Report:
    """Report the state of the rotation, and the `plan` of a dry run or of the next rotation."""
    record = rotation.record
    rows = [
        row | {"command": wait.remedy or None}
        for row, wait in zip(render.waiting_rows(rotation.waiting), rotation.waiting, strict=True)
    ]
    fields: dict[str, Any] = {
        "since": None if record is None else record.time,
        "signs": 1 if record is None else record.signs,
        "waiting": rows,
    }
    if rotation.phase is RotationPhase.IDLE:
        text, hint = _describe_idle(rotation, just_finished=plan is None), ""
    else:
        text, hint = _describe_open(rotation), _hint(host, rotation)
    if rotation.phase is RotationPhase.SWITCHED and plan is None:
        lines, refused = _refused_clients(host)
        text += f"\n{lines}"
        fields |= refused
    if plan is not None:
        preview = f"`keel mesh etcd rotate-ca start` would:\n{render.plan_list(plan)}"
        text += f"\n{render.plan_text(plan) if dry_run else preview}"
        fields["steps"] = render.plan_fields(plan)["steps"]
    notes = [f"hint: {hint}"] if hint else []
    if record is not None and record.direction is Direction.NOW:
        notes[:0] = (
            f"warning: {w.why}. {COPY_REMEDY}" for w in root_escrow.until_copied(State(host))
        )
    return report("keel.rotation/1", text, phase=rotation.phase, **fields, notes=notes)


def _refused_clients(host: Host) -> tuple[str, dict[str, Any]]:
    """Return the text and the JSON fields about the clients that etcd has refused."""
    node = store.require(host)
    lists = refused_clients.gather(host, node)
    names = {member.address: member.display for member in node.view.members}
    lines = []
    rows = []
    for member, clients in lists.items():
        for client in clients or ():
            source = member if client.address == LOCALHOST else names.get(client.address)
            times = "once" if client.count == 1 else f"{client.count} times"
            lines.append(
                f"  {member} refused a client on {source or client.address} {times}, last at"
                f" {codec.time_text(client.last)}: {client.error}"
            )
            rows.append({"member": member, "from": source, **fields_of(client)})
    unknown = [member for member, clients in lists.items() if clients is None]
    none_found = " none found, but the list is incomplete" if unknown else " none found"
    heading = "refused clients since the switch:" + ("" if lines else none_found)
    lines += [
        f"  {member} sent only its newest entries. `journalctl -u etcd` there has the others"
        for member, clients in lists.items()
        if refused_clients.is_cut_short(clients or ())
    ]
    lines += [
        f"  {member} sent no list: it did not respond, or its journal lacks etcd's warnings\n"
        f"    hint: check `journalctl -u etcd` on {member}. If `systemctl cat etcd` there shows a"
        " log level or a log file, remove that setting, and run `keel mesh etcd restart`"
        for member in unknown
    ]
    can_close = kept_connections.gather(host, node)
    kept = [member for member, can in can_close.items() if can is False]
    lines += [
        f"  {member} cannot close connections, so its connected programs were not tested\n"
        f"    hint: run `keel mesh etcd restart` once on {member}. Then check this list again"
        for member in kept
    ]
    lines += [
        f"  {member} has not said whether it can close connections, which tests its programs"
        for member, can in can_close.items()
        if can is None and member not in unknown
    ]
    fields = {"refused_clients": rows, "not_checked": sorted({*unknown, *kept})}
    return "\n".join([heading, *lines]), fields


def _describe_idle(rotation: RotationStatus, *, just_finished: bool) -> str:
    record = rotation.record
    signs = f"Root g{1 if record is None else record.signs} signs all certificates."
    if record is not None and record.direction is Direction.BACK:
        if just_finished:
            return f"Rolled back the rotation. {signs}"
        return f"No rotation is in progress. The last rotation was rolled back. {signs}"
    if just_finished:
        return f"Replaced the root certificate. {signs}"
    return f"No rotation is in progress. {signs}"


def _describe_open(rotation: RotationStatus) -> str:
    lines = [f"phase: {rotation.phase.value}"]
    if (record := rotation.record) is not None:
        lines.append(f"since: {codec.time_text(record.time)}")
        if record.direction is Direction.NOW:
            lines.insert(0, f"Root g{record.signs} is in force. The members are switching to it.")
    if rotation.members.total:
        lines.append(f"members: {rotation.members.done} of {rotation.members.total} done")
    for wait in rotation.waiting:
        if wait.remedy:
            lines.append(f"waiting for you: {wait.why}")
            lines.append(f"  {wait.waiting_for}# {wait.remedy}")
        else:
            lines.append(f"waiting for {wait.waiting_for}: {wait.why}")
    return "\n".join(lines)


def _hint(host: Host, rotation: RotationStatus) -> str:
    """Return what the operator should do next. Only steps that would be accepted are named."""
    if any(wait.remedy for wait in rotation.waiting):
        return 'run each command below "waiting for you", then `keel mesh etcd rotate-ca --follow`'
    if rotation.phase is not RotationPhase.SWITCHED:
        return "keel continues in the background. To watch, run `keel mesh etcd rotate-ca --follow`"
    if rotation.waiting:
        return "wait for the programs above, then run `keel mesh etcd rotate-ca` again"
    state = State(host)
    try:
        signer.require_ready(state)
    except Refused as refusal:
        return f"{refusal.remedy()}. No step is possible now, because {refusal.summary()}"
    finish = "check that your programs work, then run `keel mesh etcd rotate-ca drop-old`"
    if signer.can_roll_back(host, state.node):
        return f"{finish}. To return to the old root, run `keel mesh etcd rotate-ca rollback`"
    return f"{finish}. A rollback is not possible, because the old root's key is lost or damaged"
