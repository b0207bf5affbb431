"""Reserves this member for the node that runs `keel mesh etcd form`, so that two cannot race."""

from datetime import timedelta

from keel.errors import Refused
from keel.mesh.etcdstate import Reservation, Stage, files
from keel.mesh.etcdstate.signer import signer_of
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.trust_store import may_ask
from keel.mesh.node import clock_check, self_record
from keel.mesh.node.store import Node
from keel.mesh.wireguard import commit_confirm
from keel.ports import Host
from keel.spec.model import Spec
from keel.types import SigningKey

RESERVED_FOR = timedelta(minutes=10)


def load(host: Host) -> Reservation | None:
    return host.load(Reservation, host.paths.forming)


def in_force(host: Host) -> Reservation | None:
    """The reservation in force. One that a fast clock made is ignored."""
    reservation, now = load(host), host.clock.now()
    if reservation is None or not now < reservation.until <= now + 2 * RESERVED_FOR:
        return None
    return reservation


def reserve(host: Host, spec: Spec, node: Node, by: SigningKey) -> Reservation:
    """Make or renew the reservation for `by`. Hold the lock."""
    clock_check.refuse_wrong_clock(host)
    capable = self_record.is_capable(host, spec)
    if capable and by != node.key and not may_ask(node.trust, by):
        raise Refused(
            "reserve-not-trusted",
            "the node that forms is no trust root of this capable member",
            "`keel mesh trust add --root` on that member, naming the node that forms",
        )
    commit_confirm.refuse_pending(host, "reserve-window")
    state = State(host, node)
    if state.cluster.stage is not Stage.IDLE:
        raise Refused(
            "reserve-in-cluster", "it is in a cluster already", "look at `keel mesh etcd status`"
        )
    if (state.authority is not None and by != node.key) or signer_of(state) not in (None, by):
        raise Refused(
            "reserve-root-known",
            "it knows of an etcd root already",
            "`keel mesh etcd status` names the signer: form on that node",
        )
    existing, now = in_force(host), host.clock.now()
    if existing is not None and existing.by != by:
        raise Refused(
            "reserve-taken",
            f"it is reserved for {node.name_of(existing.by)}, who forms the cluster",
            "nothing: that one goes on; if it was cut off, form again in ten minutes",
        )
    reservation = Reservation(by=by, since=now, until=now + RESERVED_FOR)
    files.prepare(host)
    host.save(host.paths.forming, reservation)
    return reservation


def release(host: Host, by: SigningKey) -> None:
    """Hold the lock."""
    reservation = load(host)
    if reservation is not None and reservation.by == by:
        host.files.remove(host.paths.forming)
