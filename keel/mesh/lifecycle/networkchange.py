"""`keel network confirm` and `keel mesh up`."""

import math

from keel.mesh.channel import catchup
from keel.mesh.invite.files import load_invites
from keel.mesh.lifecycle import remove
from keel.mesh.node import lastpass, netsettings, pendingchange, selfrecord, store
from keel.mesh.wireguard import commitconfirm, tunnel
from keel.outcome import Done, Plan
from keel.ports import Host
from keel.spec.model import Spec


def confirm(host: Host, spec: Spec) -> Done[remove.Removed | None]:
    """Make the pending change permanent. The value is None for a change of settings."""
    pending = commitconfirm.require_pending(host)
    change, what = pending.change, pendingchange.describe(pending)
    confirms = (pending.stage != "confirmed", "confirm", what, "no timer undoes it any more")
    if isinstance(change, pendingchange.PeerRemoval):
        host.begin(confirms, remove.plan_confirmed(host, change))
        done = remove.carry_out(host, spec, pending, change)
        return Done(value=done.value, changed=done.changed)
    names = pendingchange.differences(change.before, change.after)
    host.begin(confirms, (True, "keep-settings", ", ".join(names), "they hold from here on"))
    with commitconfirm.committing(host, spec, pending):
        netsettings.save(host, change.after)
    return Done(value=None, changed=tuple(f"network/{name} changed" for name in names))


def mesh_up(host: Host, spec: Spec) -> None:
    """`keel mesh up`. A change that lost its timer in a reboot is undone before any peer is set."""
    undone = commitconfirm.undo_abandoned(host, spec)
    if undone is not None:
        host.console.say(f"{undone} was undone")
    if host.dry_run:
        host.begin(_plan_mesh_up(host, spec))
    with store.locked(host):
        if host.wireguard.show(spec.network.wireguard.interface) is None:
            catchup.mark_behind(host)
        commitconfirm.apply_state(host, spec)
        if lastpass.age(host, host.paths.tended) == math.inf:
            lastpass.note_tend(host)  # a container's monotonic clock does not start at zero


def _plan_mesh_up(host: Host, spec: Spec) -> Plan:
    node = store.require(host)
    was_down = host.wireguard.show(spec.network.wireguard.interface) is None
    signs = not was_down and bool(selfrecord.due(host, netsettings.in_force(host, spec), node))
    return Plan.of(
        (was_down, "ask-first", "this node", "it was away: it obeys nobody before it heard others"),
        tunnel.plan(host, spec, node, load_invites(host)),
        (signs, "sign-self", "this node", "its own record says how it is now"),
    )
