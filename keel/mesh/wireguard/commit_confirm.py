"""Makes network changes that are undone unless they are confirmed (keel.mesh.node.pending_change).

Invariants:
* (N1) The undo timer is started first, then the change is stored, and then it is applied. So an
  unconfirmed change is undone wherever this process dies.
* (N2) A reboot loses the timer. So `keel mesh up` and the sync undo a change that has no timer,
  before they set any peer.
* A change whose file cannot be read is undone like any other.
* (N3) A confirmation writes its result into the state before it deletes the file. The confirmation
  and the undo both hold the lock, so the first of them decides.
* At most one change is pending. The lock is never held while members are pinged.
"""

import contextlib
from collections.abc import Callable, Iterator

from keel.formats import codec
from keel.mesh.channel import broadcast, rpc
from keel.mesh.membership import ipv4_addresses
from keel.mesh.membership.members import short_list
from keel.mesh.membership.trust_store import is_blocked
from keel.mesh.node import net_settings, pending_change, self_record, store
from keel.mesh.node.pending_change import Change, PeerRemoval, PendingChange, SettingsChange
from keel.mesh.node.store import Node
from keel.mesh.wireguard import tunnel
from keel.ports import Deadline, Host
from keel.results import rule_names
from keel.results.errors import KeelError, ProcFailed, Refused, StateCorrupt, taking_back
from keel.results.outcome import Done, Incomplete, Plan
from keel.spec.model import Spec

UNDO_UNIT = "keel-window.service"
LAST_PING_SECONDS = pending_change.WINDOW_SECONDS - rpc.PING_SECONDS
"""A later ping might be answered after the timer has undone the change."""


def refuse_pending(host: Host, rule: str = "window-open") -> None:
    pending = store.load_pending_change(host)
    if pending is None:
        return
    what = pending_change.describe(pending)
    node = store.load(host)
    where = node.name if node else "this node"  # Another member may read this refusal.
    raise Refused(
        rule,
        f"{what} is waiting for confirmation until {codec.time_text(pending.ends)}",
        f"run `keel network confirm` or `keel network undo` on {where}, then retry",
    )


@contextlib.contextmanager
def changing(host: Host) -> Iterator[Node]:
    """Take the lock and load the node for a change. Refused while another change is pending."""
    with store.locked(host):
        refuse_pending(host)
        yield store.require(host)


def change(
    host: Host, spec: Spec, wanted: Callable[[Node], Change]
) -> PendingChange | Incomplete[PendingChange]:
    """Apply a change, and wait until the members confirm it. The caller then uses `committing`.

    If the members do not confirm the change, it is undone and Refused is raised. The result is
    Incomplete if only the operator can confirm the change.

    `wanted` may refuse. It is called before the members are pinged, and again afterwards.
    """
    with taking_back():
        pending = _begin(host, spec, wanted)
        if not pending.why:
            _await_members(host, spec, pending)
            return pending
    what = pending_change.describe(pending)
    return Incomplete(
        value=pending,
        missing=(f"{what} is waiting for your confirmation: {pending.why}",),
        remedy="open a new session to check that you can still log in. Then run"
        f" `keel network confirm` within {pending_change.WINDOW_SECONDS:.0f} seconds, or the change"
        " is undone",
    )


def _begin(host: Host, spec: Spec, change: Callable[[Node], Change]) -> PendingChange:
    """Store and apply a change (N1). If that fails, as for a port in use, undo it at once."""
    with changing(host) as node:
        wanted = change(node)
    subject = wanted.subject if isinstance(wanted, PeerRemoval) else None
    others = [member for member in store.others(node) if member.key != subject]
    if others:
        host.console.waiting(f"Checking the connection to {short_list(others)} before the change")
    witnesses = broadcast.answered(broadcast.ping(host, node, others, full=True))
    with changing(host) as node:
        pending = pending_change.begin(
            change(node),
            id=host.nonce(),
            now=host.clock.now(),
            witnesses=[member.key for member in witnesses],
            sessions=_ssh_sessions(host, node),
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
            with contextlib.suppress(KeelError):  # If this fails too, the timer retries.
                _undo(host, spec)
            raise
    return pending


def _ssh_sessions(host: Host, node: Node) -> pending_change.Sessions:
    """A session from a member's IPv4 address also counts as one from its IPv6 address."""
    remotes = host.machine.ssh_sessions()
    ipv4 = ipv4_addresses.announced(node.mesh, node.view, node.key)
    members = (member for member in node.view.members if ipv4.get(member.key) in remotes)
    return (*remotes, *(member.address for member in members))


def _await_members(host: Host, spec: Spec, pending: PendingChange) -> None:
    deadline = Deadline.after(host.clock, LAST_PING_SECONDS)
    silent = ""
    while not deadline.passed(host.clock):
        node = store.require(host)
        asked = [member for member in node.view.members if member.key in pending.witnesses]
        answers = broadcast.answered(broadcast.ping(host, node, asked, with_self=True))
        if pending_change.suffices(pending, [member.key for member in answers]):
            return
        require_pending(host, pending)  # The operator may have confirmed or undone the change.
        silent = short_list(member for member in asked if member not in answers)
        host.console.waiting(
            f"Confirming: {len(answers)} of {len(asked)} responded, waiting for"
            f" {silent or 'more members'} ({deadline.remaining(host.clock):.0f} s left)"
        )
        host.clock.sleep(1.0)
    undo(host, spec)
    why = f"{silent} did not respond" if silent else "too few members responded"
    raise Refused(
        rule_names.WINDOW_UNCONFIRMED,
        f"{pending_change.describe(pending)} was undone because {why} after the change",
        _remedy_after_undo(store.require(host), pending),
    )


def _remedy_after_undo(node: Node, pending: PendingChange) -> str:
    remedy = "run `keel mesh status` to check that the members are reachable again"
    change = pending.resetting
    if change is None or change.before.port == change.after.port:
        return remedy
    return (
        f"{remedy}. A member behind NAT may not receive packets from the new port. In that case,"
        " run `keel spec apply` again, and while it waits, run"
        f" `keel mesh sync --at {node.name}=ADDRESS:{change.after.port}` on that member"
    )


@contextlib.contextmanager
def committing(host: Host, spec: Spec, pending: PendingChange) -> Iterator[Node]:
    """Hold the lock while the body makes the change permanent, and then stop the timer (N3).

    Raises Refused if the change was undone first.
    """
    with store.locked(host):
        with taking_back():
            require_pending(host, pending)
        yield store.require(host)
        host.files.remove(host.paths.pending_change)
        host.units.unschedule(UNDO_UNIT)
        try:
            apply_state(host, spec)
        except ProcFailed as error:  # The change is permanent, and the caller must announce it.
            host.console.say(
                f"Could not update the interface: {error.summary()}. The next sync retries."
            )


def require_pending(host: Host, expected: PendingChange | None = None) -> PendingChange:
    pending = store.load_pending_change(host)
    if pending is None or (expected is not None and pending.id != expected.id):
        store.require(host)  # A node without a mesh gets the more useful error.
        raise Refused(
            "window-none",
            "no network change is pending"
            if expected is None
            else f"{pending_change.describe(expected)} was already confirmed or undone",
            "run `keel mesh status` to see the current state. A change that is not confirmed in"
            " time is undone",
        )
    return pending


def undo(host: Host, spec: Spec) -> Done[None]:
    with store.locked(host):
        host.begin(_plan_undo(host))
        what = _undo(host, spec)
    return Done(value=None, changed=() if what is None else (f"{what} undone",))


def _plan_undo(host: Host) -> Plan:
    what = _describe_pending(host) or ""
    return Plan.of((bool(what), "undo-change", what, f"undo {what}"))


def undo_abandoned(host: Host, spec: Spec) -> str | None:
    """Undo a change that has lost its timer (N2), and return its description.

    A dry run ends here and shows no further steps, because the change's file may be unreadable.
    """
    with store.locked(host):
        if store.change_is_pending(host) and not host.units.scheduled(UNDO_UNIT):
            why = "restore the WireGuard interface, its peers and the firewall"
            host.begin(_plan_undo(host), (True, "raise", "interface", why))
            return _undo(host, spec)
    return None


def apply_state(host: Host, spec: Spec) -> Node:
    """Apply the state and any pending change to the machine and to the self record.

    The caller holds the lock.
    """
    node = store.require(host)
    tunnel.bring_up(host, spec, node)
    return self_record.refresh(host, net_settings.in_force(host, spec), node)


def change_settings(host: Host, spec: Spec) -> Incomplete[PendingChange] | None:
    """Apply the spec's network settings. Incomplete if the operator must confirm them."""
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
    """Return None if no change is pending, or if only the cleanup after a change is left."""
    try:
        pending = store.load_pending_change(host)
    except StateCorrupt:
        return "a network change whose file is damaged"
    if pending is None or _is_committed(host, pending.change):
        return None
    return pending_change.describe(pending)


def _is_committed(host: Host, change: Change) -> bool:
    if isinstance(change, SettingsChange):
        return net_settings.load(host) == change.after
    node = store.require(host)
    return node.view.by_key(change.subject) is None or is_blocked(node.trust, change.subject)
