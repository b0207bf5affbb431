"""Decides whether etcd may start, for the start guard. Pure.

* Never over data that keel's marker does not claim for this formation and attempt.
* Never over data whose own IDs are not this member's (keel.mesh.etcd.local.data_identity).
* Never on a machine that may be a copy of a running member (keel.mesh.etcd.local.machine_check).
* Never over an empty directory once the cluster was formed: two wiped members of three would be a
  healthy, empty cluster. A directory without a write-ahead log counts as empty.
* As `new` only while no member ever had a leader. A latecomer to a bootstrap starts as `existing`,
  which can join the cluster but cannot begin another.
"""

from datetime import datetime
from ipaddress import IPv6Address

from cryptography import x509
from msgspec import Struct

from keel.errors import PkiRejected, Refused
from keel.mesh.etcd.local import data_identity
from keel.mesh.etcd.local.plan import DATA_LOST, UNMARKED
from keel.mesh.etcdmsg import ClusterRecord
from keel.mesh.etcdpki import Credential
from keel.mesh.etcdpki.chain import check_credential
from keel.mesh.etcdpki.profile import CertificateKind
from keel.mesh.etcdstate import Cluster, Marker, RecordState, Stage, marker_for, matches
from keel.outcome import Waiting
from keel.ports.local_etcd import DataIdentity, DataState

RESTORED = (
    "put the newest disk back and `keel mesh etcd tend`; if there is none,"
    " `keel mesh etcd recover --replace`"
)


class StartView(Struct, frozen=True, kw_only=True):
    address: IPv6Address
    address_present: bool
    cluster: Cluster
    record: ClusterRecord | None
    roots: tuple[x509.Certificate, ...]
    own: Credential  # this member's newest certificate
    data: DataState
    marker: Marker | None
    identity: DataIdentity | None = None
    clone_check: Waiting | None = None  # why this machine may be a copy
    leaders: tuple[IPv6Address, ...] = ()  # members whose etcd ever had a leader
    awaited: bool = False  # their cluster is the record's, and lists this member as never started
    served: bool = False  # the cluster lists this member as started, so it had data
    foreign: str | None = None  # what somebody else's settings change about the start
    disk_age: int = 0
    remembered_age: int | None = None  # the highest disk age that a peer remembers
    removed: bool = False  # from the mesh


class Allowed(Struct, frozen=True, kw_only=True):
    """Start in `state`. A `marker` has to be on disk before that."""

    state: RecordState
    marker: Marker | None
    why: str


def judge_start(view: StartView, now: datetime) -> Allowed:
    if view.cluster.stage is Stage.IDLE:
        raise Refused(
            "start-no-cluster",
            "this node is in no cluster, so keel starts no etcd here",
            "nothing, unless etcd is wanted beside keel: it needs a unit of its own then",
        )
    if view.removed:
        raise Refused(
            "start-removed",
            "this node was removed from the mesh, and its etcd from the cluster",
            "`keel mesh leave` here moves its keys and state aside; then join with a new invite",
        )
    if view.foreign is not None:
        raise Refused(
            "start-settings-foreign",
            f"etcd.service would start etcd with {view.foreign}",
            "`systemctl cat etcd` shows where it stands; take it out, then"
            " `systemctl daemon-reload`: etcd is started again by itself",
        )
    if not view.address_present:
        raise Refused(
            "start-no-address",
            f"{view.address} is not on this machine",
            "run `keel mesh up` and see what it says; etcd is started again by itself",
        )
    try:  # etcd would start with a bad certificate, and every peer would refuse it
        check_credential(
            view.own, view.roots, kind=CertificateKind.MEMBER, now=now, address=view.address
        )
    except PkiRejected as error:
        raise Refused(
            "start-chain",
            f"this member's certificate: {error.summary()}",
            "run `keel mesh etcd tend`, which renews it; a wrong clock looks like this as well",
        ) from error
    if (wait := view.clone_check) is not None:
        raise Refused("start-clone-check", wait.why, wait.remedy)
    if view.remembered_age is not None and view.remembered_age > view.disk_age:
        raise Refused(
            "start-restored",
            "peers remember a later state of this disk: it was restored or copied",
            RESTORED,
        )
    ours = matches(view.marker, view.cluster)
    if view.data is DataState.PRESENT or (view.data is DataState.NO_LOG and not ours):
        return _over_data(view)
    return _over_nothing(view)


def _over_data(view: StartView) -> Allowed:
    if view.marker is None:
        raise Refused(
            "start-data-unmarked", "there is etcd data here that keel did not begin", UNMARKED
        )
    if not matches(view.marker, view.cluster):
        raise Refused(
            "start-data-foreign",
            f"the etcd data here belongs to formation {view.marker.formation},"
            f" attempt {view.marker.attempt}",
            "run `keel mesh etcd tend`; it moves data of a formation that was given up aside",
        )
    if why := data_identity.why_foreign(view.identity, view.cluster):
        raise Refused("start-data-replaced", why, data_identity.REPLACED)
    # etcd ignores the initial state when it has data
    return Allowed(state=RecordState.EXISTING, marker=None, why="its own data of this formation")


def _over_nothing(view: StartView) -> Allowed:
    record = view.record
    if view.cluster.stage is Stage.FORMED:
        raise Refused(
            "start-data-missing", "the cluster was formed, and its data is gone", DATA_LOST
        )
    if record is None:
        raise Refused(
            "start-no-record",
            "there is no cluster record of this formation",
            "run `keel mesh etcd tend`; the signer signs it again",
        )
    if view.served:
        raise Refused(
            "start-data-missing", "this member served before, and its data is gone", DATA_LOST
        )
    if record.state is RecordState.NEW and view.leaders and not view.awaited:
        peers = ", ".join(address.compressed for address in view.leaders)
        raise Refused(
            "start-cluster-exists",
            f"the cluster was started already, as {peers} says, and does not wait for this member",
            "nothing: the signer's timer signs the record to join it; `keel mesh etcd tend` there",
        )
    state = RecordState.EXISTING if view.leaders else record.state
    return Allowed(
        state=state,
        marker=None if matches(view.marker, view.cluster) else marker_for(view.cluster),
        why="a bootstrap" if state is RecordState.NEW else "a new member of the cluster",
    )
