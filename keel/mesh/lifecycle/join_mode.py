"""A join without etcd. The choice is `installation.mode` in the spec, and has no state of its own.

Invariants:
(M1) A new node that was admitted without etcd has that mode on disk before it is a member. So no
     pass offers the node to etcd, even if the join is interrupted.
(M2) A join never takes etcd from a node that was admitted with it. The cluster may count on that
     node's vote, and only `keel mesh leave` checks the quorum.
"""

from keel.mesh.invite.messages import Admitted
from keel.mesh.membership import dsse
from keel.mesh.membership.records import Admission
from keel.mesh.node import self_record, spec_file
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.results.errors import Refused
from keel.results.outcome import Row
from keel.spec.model import Installation, Overlay, Overlays, Spec
from keel.values.record_types import replace
from keel.values.types import Capability, Mode

JOIN_AGAIN = "run `keel mesh leave`, and then `keel mesh join --no-etcd` with a new invite"


def without_etcd(spec: Spec) -> Spec:
    """Return the spec as it is after a join without etcd."""
    mode = Mode.LOCAL if spec.installation.mode is Mode.LOCAL else Mode.CLOUD
    return replace(spec, installation=Installation(mode=mode, stated=True), overlays=Overlays())


def check(host: Host, node: Node | None, admitted: Admitted | None) -> Row:
    """Refuse --no-etcd if it comes too late (M2). Return its step of the plan."""
    if node is not None and self_record.is_capable(host, spec_file.load(host)):
        raise Refused(
            "join-runs-etcd",
            "cannot use --no-etcd: this node has already joined as a member that runs etcd",
            JOIN_AGAIN,
        )
    if node is None and admitted is not None and _has_etcd(admitted):
        raise Refused(
            "join-runs-etcd",
            "cannot use --no-etcd: an interrupted join has already announced etcd on this node",
            f"run the same command without --no-etcd to finish that join. After that, {JOIN_AGAIN}",
        )
    changes = node is None and _edited(host) != spec_file.read_for_edit(host)
    return changes, "write", str(host.paths.spec), f"turn etcd off in {host.paths.spec}"


def follow_admission(host: Host, spec: Spec, admitted: Admitted, *, no_etcd: bool) -> Spec:
    """Turn etcd off on a new node if the operator or the inviter wants that (M1).

    An inviter admits a node without etcd if that node replaces a member without etcd.
    """
    if no_etcd:
        check(host, None, admitted)
    elif not self_record.is_capable(host, spec) or _has_etcd(admitted):
        return spec
    spec_file.write(host, _edited(host))
    return without_etcd(spec)


def _has_etcd(admitted: Admitted) -> bool:
    return dsse.reopen(Admission, admitted.admission).capability is Capability.ETCD


def _edited(host: Host) -> bytes:
    """The spec of a former voter still has overlays.etcd enabled."""
    from keel.spec import edit  # Slow to import.

    mode = without_etcd(spec_file.read_strict(host)).installation.mode
    raw = edit.set_value(spec_file.read_for_edit(host), "installation.mode", mode.value)
    return edit.set_etcd_overlay(raw, Overlay.DISABLED)
