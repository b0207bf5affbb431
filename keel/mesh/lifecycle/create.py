"""`keel mesh create`: the first node makes the mesh."""

from keel.errors import Refused
from keel.mesh.membership import dsse
from keel.mesh.membership.records import GENESIS, Genesis
from keel.mesh.membership.trust_store import TrustStore
from keel.mesh.node import clock_check, last_pass, removed, self_record, store, units
from keel.mesh.node.store import Node
from keel.mesh.wireguard import tunnel
from keel.outcome import Done, Row
from keel.ports import Host
from keel.spec.model import Spec
from keel.types import NodeName, parse_name


def install_units_step(host: Host) -> Row:
    """The plan's step for a keel that was not installed from its package."""
    packaged = host.files.exists(host.paths.packaged)
    return not packaged, "lay-units", "/usr/local", "no package of keel's brought them"


def create(host: Host, spec: Spec) -> Done[Node]:
    """Found a mesh, or finish an interrupted `create`."""
    with store.locked(host):
        refuse_pending(host)
        before = store.load(host)
        etcd = self_record.is_capable(host, spec)
        if before is None:
            own_name(host, spec)  # these three may refuse, before anything is made
            host.wireguard.show(spec.network.wireguard.interface)
            clock_check.refuse_wrong_clock(host)  # etcd's root would expire by it
            host.begin(
                install_units_step(host),
                (True, "make-keys", "this node", "a signing and a WireGuard key"),
                (True, "found-mesh", "genesis", "the founder admits itself"),
                (True, "raise", "interface", "the overlay address and the channel"),
                (etcd, "make-root", "etcd", "a capable founder holds etcd's root"),
            )
        else:
            removed.refuse_removed(host, before)
            host.begin()
        host.installation.complete(etcd=etcd)
        node = before or _found_mesh(host, spec)
        node = self_record.refresh(host, spec, node)
        tunnel.bring_up(host, spec, node)
    units.start_units(host)
    changed = () if before else (f"mesh/{node.mesh} created",)
    return Done(value=node, changed=changed)


def refuse_pending(host: Host) -> None:
    pending = host.files.names(host.paths.pending_joins)
    if pending:
        raise Refused(
            "pending-join",
            f"a join of mesh {pending[0]} was begun here and not finished",
            "finish it with `keel mesh join` and the same token, or a new one of that mesh; or give"
            " it up with `keel mesh join --discard-pending`",
        )


def own_name(host: Host, spec: Spec) -> NodeName:
    if spec.node.name is not None:
        return spec.node.name
    try:
        return parse_name(host.machine.hostname().partition(".")[0].lower())
    except ValueError as error:
        raise Refused(
            "no-name",
            f"this host's name cannot be a node's name: {error}",
            f"set node.name in {host.paths.spec}",
        ) from error


def _found_mesh(host: Host, spec: Spec) -> Node:
    identity = store.make_identity(host, host.paths.signing_key, host.paths.wireguard_key)
    genesis = Genesis(
        name=own_name(host, spec),
        ed25519=identity.signing.public,
        wireguard=identity.wireguard.public,
        capability=self_record.own_capability(host, spec),
        time=host.clock.now(),
        nonce=host.nonce(),
    )
    store.save_trust(host, TrustStore())
    last_pass.note_tend(host)
    store.save_genesis(host, dsse.encode(dsse.seal(GENESIS, genesis, identity.signing)))
    return store.require(host)
