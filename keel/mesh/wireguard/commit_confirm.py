"""Changes to the network that are undone unless they are confirmed (keel.mesh.node.pending_change).

The undo timer is started first, then the change is stored, then it is applied: wherever this
process dies, the change is undone. A reboot forgets the timer, so `keel mesh up` and the sync undo
a change that has none. One whose file cannot be read is undone like any other.
"""

import contextlib
from collections.abc import Callable, Iterator

from keel import codec
from keel.errors import KeelError, ProcFailed, Refused, StateCorrupt
from keel.mesh.channel import broadcast, rpc
from keel.mesh.membership.members import list_names
from keel.mesh.membership.trust_store import is_blocked
from keel.mesh.node import net_settings, pending_change, self_record, store
from keel.mesh.node.pending_change import Change, PeerRemoval, PendingChange, SettingsChange
from keel.mesh.node.store import Node
from keel.mesh.wireguard import tunnel
from keel.outcome import Done, Incomplete, Plan
from keel.ports import Deadline, Host
from keel.spec.model import Spec

UNDO_UNIT = "keel-window.service"
LAST_PING_SECONDS = pending_change.WINDOW_SECONDS - rpc.PING_SECONDS
"""A ping that began later might be answered after the timer has undone the change."""


def refuse_pending(host: Host, rule: str = "window-open") -> None:
    pending = store.load_pending_change(host)
    if pending is not None:
        what, ends = pending_change.describe(pending), codec.time_text(pending.ends)
        raise Refused(
            rule,
            f"{what} waits for its confirmation until {ends}",
            "`keel network confirm` or `keel network undo` on the node that made it; then this"
            " again",
        )


@contextlib.contextmanager
def changing(host: Host) -> Iterator[Node]:
    """Take the lock and load the node for a change, which is refused while another is pending."""
    with store.locked(host):
        refuse_pending(host)
        yield store.require(host)


def change(
    host: Host, spec: Spec, wanted: Callable[[Node], Change]
) -> PendingChange | Incomplete[PendingChange]:
    """Apply a change and wait until the members confirm it; the caller then uses `committing`. If
    they do not, undo it and raise Refused. Incomplete: only the operator can confirm it.

    `wanted` may refuse. It is called before the members are pinged, and again afterwards.
    """
    pending = _begin(host, spec, wanted)
    if not pending.why:
        _await_members(host, spec, pending)
        return pending
    return Incomplete(
        value=pending,
        missing=(f"{pending_change.describe(pending)} waits for your confirmation: {pending.why}",),
        remedy=f"`keel network confirm` within {pending_change.WINDOW_SECONDS:.0f} s, or it is"
        " undone; open a new session first to see that you can still get in",
    )


def _begin(host: Host, spec: Spec, change: Callable[[Node], Change]) -> PendingChange:
    """A change that the machine rejects, such as a port that is in use, is undone at once."""
    with changing(host) as node:
        wanted = change(node)
    subject = wanted.subject if isinstance(wanted, PeerRemoval) else None
    others = [member for member in store.others(node) if member.key != subject]
    if others:
        host.console.waiting(f"asking {list_names(others)} for an answer before the change")
    witnesses = broadcast.answered(broadcast.ping(host, node, others, full=True))
    with changing(host) as node:
        pending = pending_change.begin(
            change(node),
            id=host.nonce(),
            now=host.clock.now(),
            witnesses=[member.key for member in witnesses],
            sessions=host.machine.ssh_sessions(),
            prefix=node.prefix,
        )
        if pending.resetting is not None:
            net_settings.save(host, pending.resetting.before)
        host.units.unschedule(UNDO_UNIT)
        host.units.schedule(UNDO_UNIT, seconds=pending_change.WINDOW_SECONDS)
        host.save(host.paths.pending_change, pending)
        try:
            apply_state(host, spec)
        except KeelError:
            with contextlib.suppress(KeelError):  # the timer tries until it can
                _undo(host, spec)
            raise
    return pending


def _await_members(host: Host, spec: Spec, pending: PendingChange) -> None:
    deadline = Deadline.after(host.clock, LAST_PING_SECONDS)
    silent = "nobody"
    while not deadline.passed(host.clock):
        node = store.require(host)
        asked = [member for member in node.view.members if member.key in pending.witnesses]
        answers = broadcast.answered(broadcast.ping(host, node, asked, with_self=True))
        if pending_change.suffices(pending, [member.key for member in answers]):
            return
        require_pending(host, pending)  # the operator may have ended it meanwhile
        silent = list_names(member for member in asked if member not in answers) or "nobody"
        host.console.waiting(
            f"waiting for {silent} to answer: {len(answers)} of {len(asked)} did,"
            f" {deadline.remaining(host.clock):.0f} s left"
        )
        host.clock.sleep(1.0)
    undo(host, spec)
    raise Refused(
        "window-unconfirmed",
        f"{pending_change.describe(pending)} was undone: {silent} did not answer after it",
        "see in `keel mesh status` that the network is as before, and why they did not answer",
    )


@contextlib.contextmanager
def committing(host: Host, spec: Spec, pending: PendingChange) -> Iterator[Node]:
    """The body makes the change permanent, under the lock; then the timer is stopped. Refused if
    the change was undone first."""
    with store.locked(host):
        require_pending(host, pending)
        yield store.require(host)
        host.files.remove(host.paths.pending_change)
        host.units.unschedule(UNDO_UNIT)
        try:
            apply_state(host, spec)
        except ProcFailed as error:  # the change stands, and the caller has yet to announce it
            host.console.say(f"{error.summary()}; the next sync sets the interface")


def require_pending(host: Host, expected: PendingChange | None = None) -> PendingChange:
    pending = store.load_pending_change(host)
    if pending is not None and pending.stage == "undoing":
        text = f"{pending_change.describe(pending)} was not confirmed in time and is being undone"
        raise Refused("window-undone", text, "`keel mesh sync`, then give the command again")
    if pending is None or (expected is not None and pending.id != expected.id):
        store.require(host)  # where no mesh is, it was never there
        raise Refused(
            "window-none",
            "no change to the network waits: it was undone, or confirmed already",
            "`keel mesh status` shows what holds now",
        )
    return pending


def undo(host: Host, spec: Spec) -> Done[None]:
    with store.locked(host):
        if stage_of(host) == "confirmed":
            text = "the change is confirmed, and what follows from it is under way"
            raise Refused("window-confirmed", text, "`keel network confirm`, then change it back")
        host.begin(_plan_undo(host))
        what = _undo(host, spec)
    return Done(value=None, changed=() if what is None else (f"{what} undone",))


def _plan_undo(host: Host) -> Plan:
    what = _describe_pending(host) or ""
    return Plan.of((bool(what), "undo-change", what, "all as it was before"))


def undo_abandoned(host: Host, spec: Spec) -> str | None:
    """Undo a change that has lost its timer, and return its description. That is the whole plan of
    a dry run: its file may be unreadable."""
    with store.locked(host):
        stage = stage_of(host)
        if stage == "undoing" or (stage == "armed" and not host.units.scheduled(UNDO_UNIT)):
            why = "interface, peers and firewall by the state below it"
            host.begin(_plan_undo(host), (True, "raise", "interface", why))
            return _undo(host, spec)
    return None


def apply_state(host: Host, spec: Spec) -> Node:
    """Apply the state and any pending change to the machine and the self record. Hold the lock."""
    node = store.require(host)
    tunnel.bring_up(host, spec, node)
    return self_record.refresh(host, net_settings.in_force(host, spec), node)


def change_settings(host: Host, spec: Spec) -> Incomplete[PendingChange] | None:
    """Change to the spec's port, MTU and endpoints. Incomplete if the operator has to confirm."""
    before = pending_change.settings_of(net_settings.in_force(host, spec))
    after = pending_change.settings_of(spec)
    pending = change(host, spec, lambda _: SettingsChange(before=before, after=after))
    if isinstance(pending, Incomplete):
        return pending
    with committing(host, spec, pending):
        net_settings.save(host, after)
    return None


def _undo(host: Host, spec: Spec) -> str | None:
    what = _describe_pending(host)
    if store.change_is_pending(host):
        host.files.remove(host.paths.pending_change)
        apply_state(host, spec)
        host.units.unschedule(UNDO_UNIT)
    return what


def _describe_pending(host: Host) -> str | None:
    """None also if the change was made permanent, and only its cleanup was interrupted."""
    try:
        pending = store.load_pending_change(host)
    except StateCorrupt:
        return "a change whose record cannot be read"
    if pending is None or _is_committed(host, pending.change):
        return None
    return pending_change.describe(pending)


def _is_committed(host: Host, change: Change) -> bool:
    if isinstance(change, SettingsChange):
        return net_settings.load(host) == change.after
    node = store.require(host)
    return node.view.by_key(change.subject) is None or is_blocked(node.trust, change.subject)


def stage_of(host: Host) -> str | None:
    """None without a change. One is past `armed` only where the last release was interrupted."""
    if not store.change_is_pending(host):
        return None
    pending = store.load_hint(host, PendingChange, host.paths.pending_change)
    return (pending and pending.stage) or "armed"
