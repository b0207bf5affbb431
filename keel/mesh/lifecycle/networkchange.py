"""`keel network confirm` and `keel mesh up`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from keel.mesh.channel import catchup
from keel.mesh.invite.files import load_invites
from keel.mesh.node import lastpass, netsettings, pendingchange, selfrecord, store
from keel.mesh.node.pendingchange import PeerRemoval, SettingsChange
from keel.mesh.wireguard import commitconfirm, tunnel
from keel.outcome import Done, Plan
from keel.ports import Host
from keel.spec.model import Spec

if TYPE_CHECKING:
    from keel.mesh.lifecycle.remove import Removed


def confirm(host: Host, spec: Spec) -> Done[Removed | None]:
    """The change that waits holds for good, and what follows from it is done; the removal, when it
    is one. Refused (window-none)."""
    found = commitconfirm.require_pending(host)
    confirms = (True, "confirm", pendingchange.describe(found), "no timer undoes it any more")
    match found.change:
        case PeerRemoval() as change:
            from keel.mesh.lifecycle import remove  # here: it takes all of the etcd cluster's part

            host.begin(Plan.of(confirms).then(remove.plan_confirmed(host, change)))
            done = remove.carry_out(host, spec, found, change)
            return Done(value=done.value, changed=done.changed)
        case SettingsChange() as change:
            names = pendingchange.differences(change.before, change.after)
            keeps = (True, "keep-settings", ", ".join(names), "they hold from here on")
            host.begin(Plan.of(confirms, keeps))
            with commitconfirm.committing(host, spec, found):
                netsettings.save(host, change.after)
            return Done(value=None, changed=tuple(f"network/{name} changed" for name in names))


def raise_all(host: Host, spec: Spec) -> None:
    """`keel mesh up`: the machine as its state says. A window whose timer a reboot forgot is undone
    before any peer is raised; after one this node asks the others before it obeys anybody."""
    undone = commitconfirm.undo_abandoned(host, spec)
    if undone is not None:
        host.console.say(f"{undone} was undone")
    with store.locked(host, "the mesh"):
        if host.wireguard.show(spec.network.wireguard.interface) is None:
            catchup.mark(host)
        commitconfirm.put_right(host, spec)
        lastpass.note_boot(host)


def plan_raise(host: Host, spec: Spec) -> Plan:
    """What `raise_all` would do now. Behind a change that is undone first nothing else is shown: it
    may be one that cannot be read."""
    undone = commitconfirm.plan_undo_abandoned(host)
    if undone:
        return undone
    node = store.require(host)
    rises = host.wireguard.show(spec.network.wireguard.interface) is None
    signs = not rises and selfrecord.due(host, netsettings.in_force(host, spec), node) is not None
    return Plan.of(
        (rises, "ask-first", "this node", "it was away: it obeys nobody before it heard others"),
    ).then(
        tunnel.plan(host, spec, node, load_invites(host)),
        Plan.of((signs, "sign-self", "this node", "its own record says how it is now")),
    )
