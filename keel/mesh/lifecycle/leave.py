"""`keel mesh leave`: sign this node's removal, send it, stop everything, move the state aside.

Nothing is deleted. The other members' tends take this node out of the etcd cluster.
"""

from pathlib import Path

from msgspec import Struct

from keel.errors import Refused
from keel.mesh.channel import broadcast
from keel.mesh.etcd.cluster import member_removal, quorum_policy
from keel.mesh.etcd.cluster.quorum_policy import Override
from keel.mesh.etcdstate.state import State
from keel.mesh.lifecycle import joiner, removal_policy
from keel.mesh.membership import record_builder
from keel.mesh.membership.members import Member
from keel.mesh.node import store, units
from keel.mesh.node.store import Node
from keel.mesh.wireguard import commit_confirm, firewall
from keel.outcome import Done
from keel.ports import Host
from keel.spec.model import Spec


class Left(Struct, frozen=True, kw_only=True):
    """The members that were reached and not reached, and where the key of etcd's root is now."""

    told: tuple[str, ...]
    not_told: tuple[str, ...]
    root: Path | None


def leave(
    host: Host, spec: Spec, *, typed: str | None = None, consent: Override | None = None
) -> Done[Left]:
    """A `consent` needs this node's name in `typed`."""
    with joiner.locked(host):
        node = check_may_leave(host)
        _check_quorum(host, node, typed, consent)
        me, others = node.me, _to_tell(node)
        names, in_cluster = ", ".join(peer.display for peer in others), _is_in_cluster(host)
        host.begin(
            (me is not None, "sign-removal", "this node", "its own removal counts for all"),
            (bool(others), "tell-members", names, "sync the rest"),
            (in_cluster, "stop-etcd", "etcd", "the others take it out of their list"),
            (True, "lower", "interface, firewall, units", "nobody reaches or hears this node"),
            (True, "move-aside", str(host.paths.left), "keys and state are kept, not deleted"),
        )
        with store.between_passes(host):
            return _leave(host, spec)


def _leave(host: Host, spec: Spec) -> Done[Left]:
    with commit_confirm.changing(host) as before:
        others = _to_tell(before)
        node, removal = store.sign(host, before, record_builder.new_removal, before.key)
    told, not_told = broadcast.push_records(host, node, others, removal, timeout_seconds=30.0)
    member_removal.leave_last_of_two(host, before)
    with store.locked(host):
        if _is_in_cluster(host):  # etcd stops before its network goes
            host.overlay.stop()
            host.overlay.set_data_aside(host.clock.now().strftime("left-%Y%m%dT%H%M%SZ"))
            host.overlay.lay({})
        host.files.remove(host.paths.installed_credentials)
        units.stop_units(host)
        host.wireguard.drop_interface(spec.network.wireguard.interface)
        host.proc.run(("nft", "-f", "-"), stdin=firewall.DELETE_TABLE.encode())
        host.machine.unbound_tcp()
        host.files.remove(host.paths.textfile)
        host.files.remove(host.paths.spec_cache)
        _move_aside(host, node)
        host.installation.clear()
    left = Left(told=told, not_told=not_told, root=_find_root_keys(host, node))
    return Done(value=left, changed=(f"member/{node.address} left",))


def check_may_leave(host: Host) -> Node:
    with commit_confirm.changing(host) as node:
        if not node.is_removed and store.others(node) and State(host).authority is not None:
            raise Refused(
                "leave-holder",
                "this node is the signer, which the other members need",
                "`keel mesh etcd signer move` has another member sign. Only where `keel mesh"
                " status` on another member does not list this node: `keel mesh invite` there and"
                " `keel mesh join` here, then it may leave",
            )
    return node


def _to_tell(node: Node) -> tuple[Member, ...]:
    return () if node.told_removed else store.others(node)


def _check_quorum(host: Host, node: Node, typed: str | None, consent: Override | None) -> None:
    me = node.me
    if me is None or node.is_removed or not (_is_in_cluster(host) and store.others(node)):
        return
    if consent is not None and not host.dry_run:
        removal_policy.require_typed_name(me.display, typed)
    for warning in member_removal.check_removal(
        host, node, me, consent, command=quorum_policy.LEAVE
    ):
        host.console.say(warning)


def _is_in_cluster(host: Host) -> bool:
    return host.files.exists(host.paths.etcd_cluster)


def _move_aside(host: Host, node: Node) -> None:
    """The mesh's state goes last: without it, a second run could not finish the work."""
    stamp = host.clock.now().strftime("%Y%m%dT%H%M%SZ")
    target = host.paths.left / f"{node.mesh}-{stamp}"
    host.files.make_dir(target)
    for source in (host.paths.etcd, host.paths.mesh):
        if host.files.exists(source):
            host.files.rename(source, target / source.name)


def _find_root_keys(host: Host, node: Node) -> Path | None:
    """Search for it, since an earlier, interrupted run may have moved it."""
    moved = (host.paths.left / name for name in host.files.names(host.paths.left))
    roots = (path / host.paths.etcd.name / host.paths.roots.name for path in moved)
    return next((path for path in roots if node.mesh in str(path) and host.files.names(path)), None)
