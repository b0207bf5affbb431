"""Whom this member takes etcd's first root from while a cluster is formed by hand (forming.json).

(V1) A reservation is for ten minutes and for one key; asked again by the same key it begins anew.
(V2) It is on disk before it is answered, and holds across restarts.
"""

from __future__ import annotations

from datetime import timedelta

from keel import codec
from keel.errors import Refused
from keel.mesh.etcdstate import Reservation, Stage, files
from keel.mesh.etcdstate.signer import signer_of
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.truststore import may_ask
from keel.mesh.node import selfrecord, store
from keel.mesh.node.clockcheck import refuse_wrong_clock
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.spec.model import Spec
from keel.types import Capability, SigningKey

RESERVED_FOR = timedelta(minutes=10)


def load(host: Host) -> Reservation | None:
    """forming.json, lapsed or not; None when there is none."""
    return codec.read_state(Reservation, host.paths.forming, host.files.read(host.paths.forming))


def held(host: Host) -> Reservation | None:
    """The reservation that holds now; one that a clock made which ran ahead never does."""
    found, now = load(host), host.clock.now()
    if found is None or not now < found.until <= now + 2 * RESERVED_FOR:
        return None
    return found


def reserve(host: Host, spec: Spec, node: Node, by: SigningKey) -> Reservation:
    """This node reserved for `by`, on disk; Refused by: reserve-not-trusted, reserve-window,
    reserve-in-cluster, reserve-root-known, reserve-taken. Hold the lock."""
    refuse_wrong_clock(host)
    capable = selfrecord.own_capability(host, spec) is Capability.ETCD
    if capable and by != node.key and not may_ask(node.trust, by):
        raise Refused(
            "reserve-not-trusted",
            "the node that forms is no trust root of this capable member",
            "`keel mesh trust add --root` on that member, naming the node that forms",
        )
    if store.change_is_pending(host):
        raise Refused(
            "reserve-window",
            "a change to the network waits for its confirmation there",
            "wait until it is confirmed or undone, then form again",
        )
    if files.load_cluster(host).stage is not Stage.IDLE:
        raise Refused(
            "reserve-in-cluster", "it is in a cluster already", "look at `keel mesh etcd status`"
        )
    has_root = State(host).authority is not None
    if (has_root and by != node.key) or signer_of(State(host, node)) not in (None, by):
        raise Refused(
            "reserve-root-known",
            "it knows of an etcd root already",
            "`keel mesh etcd status` names the signer: form on that node",
        )
    before, now = held(host), host.clock.now()
    if before is not None and before.by != by:
        other = node.view.by_key(before.by)
        raise Refused(
            "reserve-taken",
            f"it is reserved for {other.display if other else 'a node that is gone'}, who forms the"
            " cluster",
            "nothing: that one goes on; if it was cut off, form again in ten minutes",
        )
    found = Reservation(by=by, since=now, until=now + RESERVED_FOR)
    files.prepare(host)
    host.files.write(host.paths.forming, codec.dumps(found))
    return found


def release(host: Host, by: SigningKey) -> None:
    """Forget the reservation for `by`; none, or another's, is left as it is. Hold the lock."""
    found = load(host)
    if found is not None and found.by == by:
        host.files.remove(host.paths.forming)
