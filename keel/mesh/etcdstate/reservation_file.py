"""Reserves this member for a node that runs `keel mesh etcd form`, so that two nodes cannot race.

Invariants:
* The reservation is on disk before the request is answered, so it survives a restart.
* While a reservation is in force, only the same node can renew or release it.
* A member is reserved only while it is in no cluster, knows no other signer, and has no pending
  network change. A member that can run etcd is reserved only for itself or for a trust root.
* A reservation expires after ten minutes, so an interrupted command blocks no member for longer.

The refusals are also read on the node that sent the request. So they name this member.
"""

from datetime import timedelta

from keel.mesh.etcdstate import Reservation, Stage, files
from keel.mesh.etcdstate.signer import signer_of
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.trust_store import may_ask
from keel.mesh.node import clock_check, self_record
from keel.mesh.node.store import Node
from keel.mesh.wireguard import commit_confirm
from keel.ports import Host
from keel.results.errors import Refused
from keel.spec.model import Spec
from keel.values.types import SigningKey

RESERVED_FOR = timedelta(minutes=10)


def load(host: Host) -> Reservation | None:
    return host.load(Reservation, host.paths.forming)


def in_force(host: Host) -> Reservation | None:
    """Return the unexpired reservation. One that was made with a clock far ahead is ignored."""
    reservation = load(host)
    now = host.clock.now()
    if reservation is None or not now < reservation.until <= now + 2 * RESERVED_FOR:
        return None
    return reservation


def reserve(host: Host, spec: Spec, node: Node, by: SigningKey) -> Reservation:
    """Create or renew the reservation for `by`. The caller must hold the lock."""
    clock_check.refuse_wrong_clock(host)
    capable = self_record.is_capable(host, spec)
    if capable and by != node.key and not may_ask(node.trust, by):
        raise Refused(
            "reserve-not-trusted",
            f"{node.name_of(by)} is not a trust root of {node.name}",
            f"run `keel mesh trust add --root {node.name_of(by)}` on {node.name}",
        )
    commit_confirm.refuse_pending(host, "reserve-window")
    state = State(host, node)
    if state.cluster.stage is not Stage.IDLE:
        raise Refused(
            "reserve-in-cluster",
            f"{node.name} is already in an etcd cluster",
            f"run `keel mesh etcd status` on {node.name} to see that cluster. If that cluster is"
            " in use, do not form another one",
        )
    if (state.authority is not None and by != node.key) or signer_of(state) not in (None, by):
        raise Refused(
            "reserve-root-known",
            f"{node.name} already knows the signer of another etcd root",
            f"run `keel mesh etcd status` on {node.name} to find the signer, then run"
            " `keel mesh etcd form` on the signer",
        )
    existing = in_force(host)
    now = host.clock.now()
    if existing is not None and existing.by != by:
        other = node.name_of(existing.by)
        raise Refused(
            "reserve-taken",
            f"{other} is already forming the cluster with {node.name}",
            f"wait for the command on {other} to finish. If that command was interrupted, run it"
            " there again, or run this command again in ten minutes",
        )
    reservation = Reservation(by=by, since=now, until=now + RESERVED_FOR)
    files.prepare(host)
    host.save(host.paths.forming, reservation)
    return reservation


def release(host: Host, by: SigningKey) -> None:
    """Remove the reservation if `by` made it. The caller must hold the lock."""
    reservation = load(host)
    if reservation is not None and reservation.by == by:
        host.files.remove(host.paths.forming)
