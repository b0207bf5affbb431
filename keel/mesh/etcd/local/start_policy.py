"""Decides whether etcd may start. Pure; keel.mesh.etcd.local.start_guard collects the facts.

Invariants:
* etcd starts with existing data only if the marker names this member's formation and attempt, and
  the IDs in the data are this member's (keel.mesh.etcd.local.data_identity).
* etcd starts as `new` only without data, and only if no other member of the bootstrap reports that
  it ever had a leader. Otherwise this member may start as `existing`, provided that the running
  cluster lists it as never started. That state joins a cluster, but cannot create one.
* etcd never starts without data once this member has served. Two wiped members of three would
  otherwise form a healthy, empty cluster. A directory without a write-ahead log has no data.
* etcd does not start from a disk that is older than the other members remember, or with data that
  is older than keel's state. Such a member has forgotten writes that it acknowledged
  (keel.mesh.etcd.local.disk_counter).
* etcd does not start with data before another member that can run etcd has replied, unless this
  member is the only voter. There would be no quorum to serve, and the first member that returns may
  know that this disk was restored.
* etcd does not start with data on a node that knows that it was removed, or on a machine that may
  be a copy of a running member (keel.mesh.etcd.local.machine_check).
* etcd does not start with harmful changes to its unit, without its mesh address, or with an invalid
  member certificate. An outdated revocation list does not prevent a start.

A refusal is in the status and in the journal. So each refusal says that etcd cannot start, gives
the reason, and names the next command. systemd retries a refused start every five seconds.
"""

from collections.abc import Mapping
from datetime import datetime
from ipaddress import IPv6Address

from cryptography import x509
from msgspec import Struct, field

from keel.mesh.etcd.local import data_identity
from keel.mesh.etcd.local.plan import DATA_LOST, DATA_MISSING, UNMARKED
from keel.mesh.etcdmsg import ClusterRecord
from keel.mesh.etcdpki import Credential
from keel.mesh.etcdpki.chain import check_credential
from keel.mesh.etcdpki.profile import CertificateKind
from keel.mesh.etcdstate import Cluster, Marker, RecordState, Stage, marker_for, matches
from keel.mesh.node.clock_skew import RESTART_NTP
from keel.ports.local_etcd import DataIdentity, DataState
from keel.results import rule_names
from keel.results.errors import PkiRejected, Refused
from keel.results.outcome import Waiting

RESTORED = (
    "if you have the newer disk, boot from it and run `keel mesh etcd tend`. Otherwise run"
    " `systemctl stop etcd`, then `keel mesh etcd recover` to copy the data from the other members"
)


class StartView(Struct, frozen=True, kw_only=True):
    """The facts on which a start of etcd depends."""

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
    leaders: tuple[IPv6Address, ...] = ()  # the members whose etcd ever had a leader
    awaited: bool = False  # the running cluster is the record's, and this member never started
    served: bool = False  # the cluster lists this member as started, so the member had data
    foreign: str | None = None  # a harmful change to etcd's unit or environment
    restored: bool = False  # the disk is known to be an old copy
    unheard: bool = False  # no other member that can run etcd has replied, and a quorum needs one
    may_serve: tuple[IPv6Address, ...] = ()  # the members to ask for the size of the data
    removed: bool = False  # this node was removed from the mesh
    names: Mapping[IPv6Address, str] = field(default_factory=dict)  # the names of `leaders`


class Allowed(Struct, frozen=True, kw_only=True):
    """etcd may start in `state`. If `marker` is set, it must be written to disk first."""

    state: RecordState
    marker: Marker | None
    why: str
    needs_copy: bool = False  # The caller first saves the data, with the end of the log.


def judge_start(view: StartView, now: datetime) -> Allowed:
    """Return how etcd may start, or raise Refused."""
    if view.cluster.stage is Stage.IDLE:
        raise Refused(
            "start-no-cluster",
            "cannot start etcd: this node is not in an etcd cluster",
            "run `systemctl stop etcd`. keel starts etcd when this node is added to the cluster. An"
            " etcd that keel does not manage needs a separate systemd unit",
        )
    if view.removed:
        raise Refused(
            "start-removed",
            "cannot start etcd: this node was removed from the mesh",
            "run `keel mesh leave`, which moves this node's keys and state aside. Then the node can"
            " join again with a new invite",
        )
    if view.foreign is not None:
        raise Refused(
            "start-settings-foreign",
            f"cannot start etcd: etcd.service would run etcd with {view.foreign}",
            "find the change with `systemctl cat etcd`, or in a file that EnvironmentFile= names"
            " there. Undo the change, then run `systemctl daemon-reload`. systemd retries a failed"
            " start automatically",
        )
    if not view.address_present:
        raise Refused(
            "start-no-address",
            f"cannot start etcd: this node's mesh address {view.address} is not available",
            "run `keel mesh up` to bring up the WireGuard interface. systemd retries a failed start"
            " automatically",
        )
    try:  # etcd would start with an invalid certificate, but every other member would reject it
        check_credential(
            view.own, view.roots, kind=CertificateKind.MEMBER, now=now, address=view.address
        )
    except PkiRejected as error:
        raise Refused(
            "start-chain",
            f"cannot start etcd: this node's member certificate is not valid ({error.summary()})",
            f"if `date` shows a wrong time, {RESTART_NTP}. Otherwise run `keel mesh etcd tend`"
            " to renew the certificate",
        ) from error
    if (wait := view.clone_check) is not None:
        raise Refused(rule_names.START_CLONE_CHECK, f"cannot start etcd: {wait.why}", wait.remedy)
    if view.restored:
        raise restored_refusal()
    is_marked = matches(view.marker, view.cluster)
    if view.data is DataState.PRESENT or (view.data is DataState.NO_LOG and not is_marked):
        return _start_with_data(view)
    return _start_without_data(view)


def restored_refusal() -> Refused:
    return Refused(
        "start-restored",
        "cannot start etcd: this disk was restored or copied. keel knows of a later state of"
        " the disk",
        RESTORED,
    )


def _start_with_data(view: StartView) -> Allowed:
    if view.marker is None:
        raise Refused(
            "start-data-unmarked",
            "cannot start etcd: /var/lib/keel-etcd has data but no marker.json, so keel cannot"
            " verify that the data belongs to this member",
            UNMARKED,
        )
    if not matches(view.marker, view.cluster):
        raise Refused(
            "start-data-foreign",
            "cannot start etcd: the data in /var/lib/keel-etcd belongs to another cluster, or to"
            " another attempt to join this cluster. Its marker.json names cluster"
            f" {view.marker.formation}, attempt {view.marker.attempt}",
            "run `keel mesh etcd tend`. That command moves abandoned data aside, and otherwise"
            " shows what to do",
        )
    if why := data_identity.why_foreign(view.identity, view.cluster):
        raise Refused("start-data-replaced", f"cannot start etcd: {why}", data_identity.REPLACED)
    if view.unheard:
        raise Refused(
            rule_names.START_ALONE,
            "cannot start etcd: no other member of the cluster responds, so there is no quorum",
            "start the other members. etcd starts automatically when one of them responds. If they"
            " are permanently lost, run `keel mesh status`, and follow its hints",
        )
    # etcd ignores the initial cluster state when it has data.
    return Allowed(state=RecordState.EXISTING, marker=None, why="the data belongs to this member")


def _start_without_data(view: StartView) -> Allowed:
    record = view.record
    if view.cluster.stage is Stage.FORMED:
        raise Refused("start-data-missing", f"cannot start etcd: {DATA_MISSING}", DATA_LOST)
    if record is None:
        raise Refused(
            "start-no-record",
            "cannot start etcd: this node has no valid list of etcd members from the signer",
            "run `keel mesh etcd tend` on the signer, which sends the list again",
        )
    if view.served:
        raise Refused("start-data-missing", f"cannot start etcd: {DATA_MISSING}", DATA_LOST)
    if record.state is RecordState.NEW and view.leaders and not view.awaited:
        running = ", ".join(sorted(view.names.get(peer, peer.compressed) for peer in view.leaders))
        raise Refused(
            "start-cluster-exists",
            f"cannot start etcd: a cluster has already started on {running}, and this node's list"
            " of etcd members is not sufficient to join it",
            "run `keel mesh etcd tend` on the signer, which sends a current list",
        )
    state = RecordState.EXISTING if view.leaders else record.state
    return Allowed(
        state=state,
        marker=None if matches(view.marker, view.cluster) else marker_for(view.cluster),
        why=f"this node {'bootstraps' if state is RecordState.NEW else 'joins'} the cluster",
    )
