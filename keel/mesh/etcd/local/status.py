"""Queries the status of this node's etcd, and provides the settings with which etcdctl connects."""

from ipaddress import IPv6Address

from msgspec import Struct

from keel.mesh import etcd_ids
from keel.mesh.etcd.local import data_hash, work
from keel.mesh.etcd_errors import NAMELESS, Cause, GrpcCode, cause_of, corrupt_members
from keel.mesh.etcdstate import files, numbered
from keel.mesh.etcdstate.learner_log import EtcdHealth
from keel.mesh.node import self_record, spec_file, store
from keel.places.unit_names import ETCD_UNIT
from keel.ports import Host, attempts
from keel.ports.etcd import EtcdStatus
from keel.results import rule_names
from keel.results.errors import EtcdError, Refused
from keel.values.record_types import replace
from keel.values.types import LOCALHOST, EtcdMemberId, parse_version

STATUS_SECONDS = 5.0
LIST_SECONDS = 6.0
"""Reading the member list takes two more round trips, and fails on a member without a quorum."""
SILENCE_SECONDS = 30.0
"""How long a running etcd may fail to respond. A stalled disk or a busy machine can cause that."""


class LocalStatus(Struct, frozen=True, kw_only=True):
    """The result of a query to this node's etcd.

    `status` is None if etcd does not respond, or if it rejects keel. `requires_auth` means that
    etcd's authentication of users is enabled. `timed_out` means that etcd neither responded nor
    refused the connection. In both cases etcd may be serving.

    `stalled` means that etcd does no work (keel.mesh.etcd.local.work). Its status then has no
    leader, whatever etcd claims.
    """

    status: EtcdStatus | None = None
    requires_auth: bool = False
    timed_out: bool = False
    stalled: bool = False


def ask_local(
    host: Host, *, listing: bool = False, test_seconds: float = work.TEST_SECONDS
) -> LocalStatus:
    """Query this node's etcd. With `listing`, also read the member list through the leader."""
    if not numbered.newest_complete(host, "leaf"):
        return LocalStatus()
    etcd = host.etcd_at(LOCALHOST)
    try:
        if listing:
            own = etcd.look(timeout_seconds=LIST_SECONDS)
        else:
            own = etcd.status(timeout_seconds=STATUS_SECONDS)
    except EtcdError as error:
        timed_out = error.grpc_code == GrpcCode.DEADLINE
        return LocalStatus(
            requires_auth=cause_of(error) is Cause.AUTH_REQUIRED, timed_out=timed_out
        )
    if work.is_stalled(host, own, test_seconds):
        return LocalStatus(status=replace(own, leader=0, members=None), stalled=True)
    return LocalStatus(status=own)


def ask_patiently(host: Host, *, listing: bool = False) -> LocalStatus:
    """Query this node's etcd before a step that would harm an etcd that is serving.

    One failed request proves nothing, so the request is repeated while the unit is active. The unit
    becomes active when etcd begins to serve. In any other state etcd is down, even if the request
    has timed out.
    """
    for _ in attempts(host.clock, SILENCE_SECONDS, pause=1.0):
        local = ask_local(host, listing=listing, test_seconds=work.PATIENT_SECONDS)
        if local.status is not None or local.requires_auth:
            break
        if host.units.state(ETCD_UNIT).active != "active":
            return LocalStatus()
        host.console.waiting("Waiting for this node's etcd to respond")
    return local


def status(host: Host) -> EtcdStatus | None:
    return ask_local(host).status


def health(host: Host) -> EtcdHealth | None:
    """Return the status for other members. A corrupt member cannot serve, so it names no leader."""
    local = status(host)
    if local is None:
        return None
    corrupt = local.member_id in corrupt_ids(host, local)
    return EtcdHealth(
        member_id=EtcdMemberId(local.member_id),
        leader=EtcdMemberId(0 if corrupt else local.leader),
        commit=local.raft_index,
        applied=local.applied_index,
        learner=local.learner,
    )


def retested(host: Host, own: EtcdHealth | None) -> EtcdHealth | None:
    """Return `own` for a step that will rely on this voter. It names a leader only if etcd does
    work at this moment."""
    if own is None or not own.leader or own.learner:
        return own
    if not work.has_worked_recently(host):  # `health` has just made the test.
        return own
    if work.is_working(host.etcd_at(LOCALHOST), own.applied):
        return own
    return replace(own, leader=EtcdMemberId(0))


def corrupt_ids(host: Host, local: EtcdStatus) -> frozenset[int]:
    """Return the IDs of corrupt members. Compare hashes if one of etcd's alarms names no member."""
    named = corrupt_members(local)
    if NAMELESS not in named:
        return named
    return named - {NAMELESS} | data_hash.find_differing(host)


def serves(host: Host, *, patiently: bool = False) -> bool:
    """Whether etcd has a leader, does work, and is not corrupt. See also `ask_patiently`."""
    local = ask_patiently(host).status if patiently else status(host)
    if local is None or not local.leader:
        return False
    return local.member_id not in corrupt_ids(host, local)


def sees_leader(host: Host, *, patiently: bool = False) -> bool:
    local = ask_patiently(host).status if patiently else status(host)
    return local is not None and local.leader != 0


def had_leader(host: Host, address: IPv6Address) -> bool:
    """Whether the etcd at this node's `address` ever had a leader. False if it is down.

    Raise EtcdError after a timeout, because that etcd runs and may have had a leader.
    """
    if sees_leader(host):
        return True
    try:
        return host.etcd_at(address).had_leader(timeout_seconds=STATUS_SECONDS)
    except EtcdError as error:
        if error.grpc_code == GrpcCode.DEADLINE:
            raise
        return False


def etcdctl_environment(host: Host) -> dict[str, str]:
    """Return the environment variables with which etcdctl connects to this node's etcd."""
    store.require(host)
    leaves = files.load_leaves(host)
    if leaves is None and not self_record.is_capable(host, spec_file.load(host)):
        raise Refused(
            rule_names.NO_CERTIFICATE,
            "this node cannot run etcd, so it has no certificate for etcdctl",
            "run this command on a member that runs etcd. To use etcd from this node, run `keel"
            " mesh etcd credentials NAME --out DIR` on such a member, with a NAME of your choice,"
            " and copy DIR to this node",
        )
    if leaves is None:
        raise Refused(
            rule_names.NO_CERTIFICATE,
            "this node has no certificate for etcd yet",
            "run `keel mesh etcd tend`, which gets the certificate or shows what it is waiting for."
            " Then run this command again",
        )
    credential = str(host.paths.client_credential(leaves.number))  # certificate and key in one file
    # etcdctl 3.6 has only one API, and warns about the variable at every call.
    has_two_apis = parse_version(host.machine.etcd_version() or "") < (3, 6)
    return {
        **({"ETCDCTL_API": "3"} if has_two_apis else {}),
        "ETCDCTL_ENDPOINTS": etcd_ids.client_url(LOCALHOST),
        "ETCDCTL_CACERT": str(host.paths.etcd_trust),
        "ETCDCTL_CERT": credential,
        "ETCDCTL_KEY": credential,
    }
