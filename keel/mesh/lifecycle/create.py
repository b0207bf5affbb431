"""`keel mesh create`: creates a mesh with this node as its first member.

Invariants:
* A node is in at most one mesh. `create` on a member creates nothing, and it is refused while a
  join is unfinished.
* The genesis is stored after the keys and the trust store. A node counts as a member only once it
  has the genesis, so an interrupted `create` can be run again. It keeps its keys only on the
  machine that has made them.
* (C1) The genesis is stored only after the interface has bound its port. So a port that is in use
  leaves no member behind, and the next `create` takes the port from the spec.
* A new mesh gets no second member before its recovery key, even if `create` is interrupted.
"""

from keel.mesh.etcd.local import series
from keel.mesh.membership import dsse
from keel.mesh.membership.records import GENESIS, Admission, Genesis
from keel.mesh.membership.trust_store import TrustStore
from keel.mesh.node import clock_check, last_pass, own_machine, removed, self_record, store, units
from keel.mesh.node.store import Identity, Node
from keel.mesh.wireguard import access_checks, tunnel
from keel.ports import Host
from keel.results.errors import KeelError, Refused
from keel.results.outcome import Done, Plan, Row
from keel.spec.model import Spec
from keel.values.types import NodeName, parse_name

MAKE_KEYS = "create this node's signing key and WireGuard key"


def install_units_step(host: Host) -> Row:
    """Return the step that installs the units, which is needed without the Debian package."""
    packaged = host.files.exists(host.paths.packaged)
    return not packaged, "lay-units", "/usr/local", "install keel's systemd units in /usr/local"


def bring_up_step(spec: Spec) -> Row:
    interface = spec.network.wireguard.interface
    why = f"bring up the WireGuard interface {interface} and start keel's services"
    return True, "raise", "interface", why


def create(host: Host, spec: Spec, *key_steps: Plan) -> Done[Node]:
    """Create a mesh, or finish an interrupted `create`. A dry run also shows the steps for the
    recovery key, which the caller takes."""
    with store.locked(host):
        refuse_pending(host)
        before = store.load(host)
        etcd = self_record.is_capable(host, spec)
        if before is None:
            # Each of these calls may refuse, before anything is created.
            name = own_name(host, spec)
            host.wireguard.show(spec.network.wireguard.interface)
            host.wireguard.check_support(spec.network.wireguard.interface)
            access_checks.refuse_unsuitable(host, spec)
            clock_check.refuse_wrong_clock(host)  # the clock sets the dates of etcd's root
            if etcd:
                series.refuse_unsupported(host.machine.etcd_version())
            host.begin(
                install_units_step(host),
                (True, "make-keys", "this node", MAKE_KEYS),
                (True, "found-mesh", "genesis", f"create a mesh with {name} as its first member"),
                bring_up_step(spec),
                (etcd, "make-root", "etcd", f"create etcd's root certificate on {name}"),
                *key_steps,
            )
        else:
            removed.refuse_removed(host, before)
            host.begin(*key_steps)
        host.installation.complete(etcd=etcd)
        node = before or _found_mesh(host, spec, is_key_due=any(key_steps))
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
            f"this node has an unfinished join to mesh {pending[0]}",
            "to join that mesh, run `keel mesh join` again, with a new token if the last one was"
            " refused. Otherwise run `keel mesh join --discard-pending`",
        )


def refuse_unfinished(host: Host) -> None:
    """Refuse if `create` was interrupted between the mesh and its recovery key."""
    if not host.files.exists(host.paths.key_due):
        return
    node = store.require(host)
    if node.view.recovery_key is None and not any(node.roster.bodies(Admission)):
        raise Refused(
            "create-unfinished",
            "`keel mesh create` was interrupted before it had made the mesh's recovery key",
            "run `keel mesh create` again, with the same options",
        )


def own_name(host: Host, spec: Spec) -> NodeName:
    """Return the name from the spec, or else the first label of the host name."""
    if spec.node.name is not None:
        return spec.node.name
    try:
        return parse_name(host.machine.hostname().partition(".")[0].lower())
    except ValueError as error:
        raise Refused(
            "no-name",
            f"the host name is not valid as a node name: {error}",
            f"set node.name in {host.paths.spec}",
        ) from error


def _found_mesh(host: Host, spec: Spec, *, is_key_due: bool) -> Node:
    if own_machine.is_foreign(host):
        host.files.remove(host.paths.signing_key)
        host.files.remove(host.paths.wireguard_key)
    own_machine.remember(host)
    identity = store.make_identity(host, host.paths.signing_key, host.paths.wireguard_key)
    _bind_port(host, spec, identity)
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
    if is_key_due:
        host.files.write(host.paths.key_due, b"")
    store.save_genesis(host, dsse.encode(dsse.seal(GENESIS, genesis, identity.signing)))
    return store.require(host)


def _bind_port(host: Host, spec: Spec, identity: Identity) -> None:
    """Bring up the interface (C1). After a failure, remove the interface and the units."""
    wanted = spec.network.wireguard
    try:
        host.wireguard.raise_interface(
            wanted.interface, port=wanted.port, mtu=wanted.mtu, private=identity.wireguard.private
        )
    except KeelError:
        host.wireguard.drop_interface(wanted.interface)
        host.installation.clear()
        raise
