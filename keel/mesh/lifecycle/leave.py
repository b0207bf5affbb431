"""`keel mesh leave`: a node's own removal, and everything of the mesh moved aside.

Owns the order: the removal is signed and on disk, then told, then the machine goes quiet, then the
state is moved. Nothing is deleted; run again after a crash it goes on.
"""

from __future__ import annotations

from pathlib import Path

from msgspec import Struct

from keel.errors import Refused
from keel.mesh.channel import broadcast
from keel.mesh.etcdca import credentials
from keel.mesh.etcdcluster import memberremoval, quorumpolicy
from keel.mesh.etcdcluster.quorumpolicy import Override
from keel.mesh.etcdstate.state import State
from keel.mesh.lifecycle import joiner, removalpolicy
from keel.mesh.membership import recordbuilder
from keel.mesh.membership.members import Member
from keel.mesh.node import specfile, store
from keel.mesh.node.store import Node
from keel.mesh.node.units import stop_units
from keel.mesh.wireguard import commitconfirm, firewall
from keel.outcome import Done, Plan
from keel.ports import Host
from keel.spec.model import Spec

TELL_SECONDS = 30.0


class Left(Struct, frozen=True, kw_only=True):
    """Which members know of it, and which learn it only from them; `root`: where the key of etcd's
    root lies now, if this node had it."""

    told: tuple[str, ...]
    not_told: tuple[str, ...]
    root: Path | None


def own_name(host: Host) -> str:
    """What this node is called, for the operator to type before it leaves. Refused (no-mesh,
    window-open, leave-holder): nobody is asked about what cannot be."""
    return _allowed(host).name


def leave(
    host: Host, spec: Spec, *, typed: str | None = None, consent: Override | None = None
) -> Done[Left]:
    """This node in no mesh any more, its keys and state below /var/lib/keel/left. A voter passes
    etcd's gates first; the others' tends take it out of etcd's list, because they hold its word.
    `typed`: its own name, which a consent needs. LockHeld while a join of this node runs, or a
    pass of the tend for long."""
    with joiner.locked(host):
        node = _allowed(host)
        _pass_gates(host, node, typed, consent)
        me, others = node.view.by_key(node.key), _to_tell(node)
        names, in_cluster = ", ".join(one.display for one in others), _is_in_cluster(host)
        host.begin(
            Plan.of(
                (me is not None, "sign-removal", "this node", "its own word, which counts for all"),
                (bool(others), "tell-members", names, "sync the rest"),
                (in_cluster, "stop-etcd", "etcd", "the others take it out of their list"),
                (True, "lower", "interface, firewall, units", "nobody reaches or hears this node"),
                (True, "move-aside", str(host.paths.left), "keys and state are kept, not deleted"),
            )
        )
        with store.between_passes(host):
            return _go(host, spec)


def _go(host: Host, spec: Spec) -> Done[Left]:
    with commitconfirm.changing(host) as before:
        others = _to_tell(before)
        node, removal = store.sign(host, before, recordbuilder.new_removal, before.key)
    told, not_told = broadcast.push_records(
        host, node, others, removal, timeout_seconds=TELL_SECONDS
    )
    memberremoval.leave_last_of_two(host, before)
    with store.locked(host, "the mesh"):
        _end_etcd(host)
        credentials.drop(host)
        stop_units(host)
        host.wireguard.drop_interface(spec.network.wireguard.interface)
        host.proc.run(("nft", "-f", "-"), stdin=firewall.GONE.encode())
        host.machine.unbound_tcp()
        host.files.remove(host.paths.textfile)
        specfile.forget_known(host)
        _move_aside(host, node)
        host.installation.clear()
    left = Left(told=told, not_told=not_told, root=_kept_root(host, node))
    return Done(value=left, changed=(f"member/{node.address} left",))


def _allowed(host: Host) -> Node:
    """The node, when nothing of its own stands against its leaving."""
    with commitconfirm.changing(host) as node:
        if not node.is_removed:
            _refuse_holder(host, store.others(node))
    return node


def _to_tell(node: Node) -> tuple[Member, ...]:
    """The others; nobody when it was one of them who told this node of its removal."""
    return () if node.told_removed else store.others(node)


def _pass_gates(host: Host, node: Node, typed: str | None, consent: Override | None) -> None:
    """Refused (removal-no-quorum, removal-ends-cluster, removal-one-voter, name-not-typed). A node
    that is removed already, or alone, has nothing to ask."""
    me = node.view.by_key(node.key)
    if me is None or node.is_removed or not (_is_in_cluster(host) and store.others(node)):
        return
    if consent is not None and not host.dry_run:
        removalpolicy.refuse_slip(me.display, typed)
    for said in memberremoval.check_removal(host, node, me, consent, command=quorumpolicy.LEAVE):
        host.console.say(said)


def _is_in_cluster(host: Host) -> bool:
    return host.files.exists(host.paths.etcd_cluster)


def _end_etcd(host: Host) -> None:
    """Its etcd stands still before its overlay goes; its data is moved aside, never deleted."""
    if not _is_in_cluster(host):
        return
    host.overlay.stop()
    host.overlay.set_data_aside(host.clock.now().strftime("left-%Y%m%dT%H%M%SZ"))
    host.overlay.lay({})


def _refuse_holder(host: Host, others: tuple[Member, ...]) -> None:
    """The root's key would go with it, and nobody could be granted or revoked any more."""
    if others and State(host).authority is not None:
        raise Refused(
            "leave-holder",
            "this node is the signer, which the other members need",
            "`keel mesh etcd signer move` has another member sign. Only where"
            " `keel mesh status` on another member does not list this node: `keel mesh invite`"
            " there and `keel mesh join` here, then it may leave",
        )


def _move_aside(host: Host, node: Node) -> None:
    """Etcd's state first: with the mesh's gone, a second run would not find this node in a mesh."""
    stamp = host.clock.now().strftime("%Y%m%dT%H%M%SZ")
    place = host.paths.left / f"{node.mesh}-{stamp}"
    host.files.make_dir(place)
    for source in (host.paths.etcd, host.paths.mesh):
        if host.files.exists(source):
            host.files.rename(source, place / source.name)


def _kept_root(host: Host, node: Node) -> Path | None:
    """Also when it was moved by an earlier run, which was cut off."""
    below = (host.paths.left / name for name in host.files.names(host.paths.left))
    found = (one / host.paths.etcd.name / host.paths.roots.name for one in below)
    return next((one for one in found if node.mesh in str(one) and host.files.names(one)), None)
