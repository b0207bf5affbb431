"""`keel network confirm` and `keel mesh up`."""

import math

from keel.mesh.channel import catch_up
from keel.mesh.invite.files import load_invites
from keel.mesh.lifecycle import remove
from keel.mesh.node import last_pass, net_settings, pending_change, self_record, store
from keel.mesh.wireguard import commit_confirm, tunnel
from keel.outcome import Done, Plan
from keel.ports import Host
from keel.spec.model import Spec


def confirm(host: Host, spec: Spec) -> Done[remove.Removed | None]:
    """Make the pending change permanent. The value is None for a change of settings."""
    pending = commit_confirm.require_pending(host)
    change, what = pending.change, pending_change.describe(pending)
    confirms = (pending.stage != "confirmed", "confirm", what, "no timer undoes it any more")
    if isinstance(change, pending_change.PeerRemoval):
        host.begin(confirms, remove.plan_confirmed(host, change))
        done = remove.carry_out(host, spec, pending, change)
        return Done(value=done.value, changed=done.changed)
    names = pending_change.differences(change.before, change.after)
    host.begin(confirms, (True, "keep-settings", ", ".join(names), "they hold from here on"))
    with commit_confirm.committing(host, spec, pending):
        net_settings.save(host, change.after)
    return Done(value=None, changed=tuple(f"network/{name} changed" for name in names))


def mesh_up(host: Host, spec: Spec) -> None:
    """`keel mesh up`. A change that lost its timer in a reboot is undone before any peer is set."""
    undone = commit_confirm.undo_abandoned(host, spec)
    if undone is not None:
        host.console.say(f"{undone} was undone")
    if host.dry_run:
        host.begin(_plan_mesh_up(host, spec))
    with store.locked(host):
        if host.wireguard.show(spec.network.wireguard.interface) is None:
            catch_up.mark_behind(host)
        commit_confirm.apply_state(host, spec)
        if last_pass.age(host, host.paths.tended) == math.inf:
            last_pass.note_tend(host)  # a container's monotonic clock does not start at zero


def _plan_mesh_up(host: Host, spec: Spec) -> Plan:
    node = store.require(host)
    was_down = host.wireguard.show(spec.network.wireguard.interface) is None
    signs = not was_down and bool(self_record.due(host, net_settings.in_force(host, spec), node))
    return Plan.of(
        (was_down, "ask-first", "this node", "it was away: it obeys nobody before it heard others"),
        tunnel.plan(host, spec, node, load_invites(host)),
        (signs, "sign-self", "this node", "its own record says how it is now"),
    )
