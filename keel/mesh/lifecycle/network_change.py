"""`keel network confirm` and `keel mesh up`: put the stored network state into effect."""

import math

from keel.mesh.invite.files import load_invites
from keel.mesh.lifecycle import remove
from keel.mesh.node import (
    catch_up,
    clone_watch,
    hosts_file,
    last_pass,
    net_settings,
    own_machine,
    pending_change,
    self_record,
    store,
    units,
)
from keel.mesh.services import units as service_units
from keel.mesh.wireguard import commit_confirm, tunnel
from keel.ports import Host
from keel.results.errors import Refused
from keel.results.outcome import Done, Plan
from keel.spec.model import Spec


def confirm(host: Host, spec: Spec) -> Done[remove.Removed | None]:
    """Make the pending change permanent. For a change of settings, the value is None."""
    pending = commit_confirm.require_pending(host)
    change = pending.change
    what = pending_change.describe(pending)
    why = f"confirm {what}, and stop the timer that would undo it"
    confirms = (True, "confirm", what, why)
    if isinstance(change, pending_change.PeerRemoval):
        host.begin(confirms, remove.plan_confirmed(host, change))
        done = remove.carry_out(host, spec, pending, change)
        return Done(value=done.value, changed=done.changed)
    names = pending_change.differences(change.before, change.after)
    keep = f"keep the new {' and '.join(names)} permanently"
    host.begin(confirms, (True, "keep-settings", ", ".join(names), keep))
    with commit_confirm.committing(host, spec, pending):
        net_settings.save(host, change.after)
    return Done(value=None, changed=tuple(f"network/{name} changed" for name in names))


def mesh_up(host: Host, spec: Spec) -> None:
    """Bring up the interface. First undo a pending change that lost its timer in a reboot."""
    undone = commit_confirm.undo_abandoned(host, spec)
    if undone is not None:
        host.console.say(f"{undone} was undone, because it was not confirmed")
    if host.dry_run:
        host.begin(_plan_mesh_up(host, spec))
    # cloud-init may have rewritten the file during the boot. The names come first, because a web
    # server that lacks one name serves none of its sites, and the interface may fail to come up.
    hosts_file.update(host, spec, store.require(host))
    with store.locked_node(host) as node:
        if host.wireguard.show(spec.network.wireguard.interface) is None:
            catch_up.mark_behind(host)
        own_machine.remember_unless_in_doubt(host, node)
        commit_confirm.apply_state(host, spec)
        service_units.maintain(host, spec, node)
        if last_pass.age(host, host.paths.tended) == math.inf:
            last_pass.note_tend(host)  # a container's monotonic clock does not start at zero
            last_pass.stamp(host, host.paths.booted)


def accept_move(host: Host) -> None:
    """End the check for a cloned machine, because the operator knows that the original is off."""
    with store.locked_node(host) as node:
        if not own_machine.is_foreign(host):
            return
        if clone_watch.is_cloned(host, node):
            raise Refused(
                "machine-copied",
                "another machine has run with this node's keys in the last five minutes",
                "shut down the other machine. This machine then takes over after five minutes",
            )
        host.begin((True, "accept-machine", "this node", f"accept this machine as {node.name}"))
        own_machine.remember(host)
    units.trigger_tend(host)


def _plan_mesh_up(host: Host, spec: Spec) -> Plan:
    node = store.require(host)
    was_down = host.wireguard.show(spec.network.wireguard.interface) is None
    signs = not was_down and bool(self_record.due(host, net_settings.in_force(host, spec), node))
    catch_up_first = "refuse requests about etcd until this node has synced with another member"
    return Plan.of(
        hosts_file.plan(host, spec, node),
        (was_down, "ask-first", "this node", catch_up_first),
        tunnel.plan(host, spec, node, load_invites(host)),
        (
            signs,
            "sign-self",
            "this node",
            "update the record that this node publishes about itself",
        ),
    )
