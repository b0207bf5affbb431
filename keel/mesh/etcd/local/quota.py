"""Finds the quotas of this node's etcd, and keeps etcd from running with a quota that is too small.

keel.mesh.etcd.local.quota_policy explains why one member's quota can stop the cluster.

Invariants:
(U1) `keel spec apply` refuses a lower quota that cannot hold the database, and a pass ignores it.
(U2) The start guard refuses a quota that the data of a serving cluster has outgrown. A member with
     the same quota as that cluster may start, and so may a member that a lost quorum needs.
"""

import contextlib
from collections.abc import Collection, Iterable
from ipaddress import IPv6Address

from keel.errors import EtcdError, Refused
from keel.mesh.etcd.local import in_use, quota_policy, status as local_status
from keel.mesh.etcdmsg import savereceived
from keel.mesh.etcdstate import RecordState
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.members import Member, quota_of, stated_quota_of
from keel.mesh.node import space_sample, store, unit_quota, units
from keel.outcome import Waiting
from keel.ports import Host
from keel.ports.etcd import EtcdStatus
from keel.ports.local_etcd import DataState
from keel.record_types import StateRecord

TOO_SMALL = "quota-too-small"
HERE = "this node"
MOST_ASKED = 3


class Outgrown(StateRecord, frozen=True, kw_only=True):
    """/run/keel/etcd-outgrown.json: why the start guard has refused the last start (U2)."""

    quota_mb: int
    cluster_mb: int
    size_mb: int

    @property
    def wanted_mb(self) -> int:
        return quota_policy.enough(self.size_mb << 20, self.cluster_mb)

    def refusal(self) -> Refused:
        return Refused(
            TOO_SMALL,
            f"cannot start etcd: its quota of {self.quota_mb} MB (etcd.quota_mb) cannot hold the"
            f" cluster's database of {self.size_mb} MB, and would stop the writes of all members",
            quota_policy.how_to_raise(self.wanted_mb, HERE),
        )


def for_next_start(state: State, own: EtcdStatus | None) -> int:
    """Return the quota for keel's drop-in. `own` is the status of this node's etcd."""
    host = state.host
    stated = state.spec.etcd.stated("quota_mb")
    return quota_policy.choose(
        stated or max(inherited(state), _for_foreign_data(state)),
        is_stated=stated is not None,
        installed=unit_quota.installed(host) or 0,
        running=space_sample.load(host, state.node.me).quota_mb or 0,
        size_bytes=own.db_size_bytes if own else (None if _has_data(host) else 0),
    )


def inherited(state: State) -> int:
    return quota_policy.inherited(map(stated_quota_of, store.others(state.node)))


def _for_foreign_data(state: State) -> int:
    """Return the least quota for the data that this member has yet to get from the others."""
    if outgrown := store.load_hint(state.host, Outgrown, state.host.paths.etcd_outgrown):
        return quota_policy.for_spec(outgrown.wanted_mb)
    record = savereceived.current_record(state)
    if record is None or record.state is not RecordState.EXISTING or _has_data(state.host):
        return 0
    running = filter(None, map(quota_of, _other_members(state)))
    return quota_policy.for_spec(min(running, default=0))  # Even the smallest holds the data.


def _other_members(state: State) -> list[Member]:
    record = savereceived.current_record(state)
    return [one for one in store.others(state.node) if record and one.address in record.members]


def _has_data(host: Host) -> bool:
    return host.overlay.data_state() is DataState.PRESENT


def unusable(state: State, own: EtcdStatus | None) -> Refused | None:
    """Return why the quota of the spec is not in force, if the database is the reason (U1)."""
    stated = state.spec.etcd.stated("quota_mb")
    if stated is None or own is None or quota_policy.holds(stated, own.db_size_bytes):
        return None
    kept = for_next_start(state, own)
    if kept == stated:
        return None
    return Refused(
        TOO_SMALL,
        f"etcd.quota_mb: {stated} MB is too small for etcd's database of"
        f" {own.db_size_bytes >> 20} MB, so etcd keeps its quota of {kept} MB",
        quota_policy.how_to_raise(kept, HERE),
    )


def unusable_for_recovery(state: State, voters: Iterable[IPv6Address]) -> Refused | None:
    """Return why the signer would refuse this member, which has lost its data, a new copy."""
    stated = state.spec.etcd.stated("quota_mb")
    if stated is None or _has_data(state.host):
        return None
    outgrown = _find_outgrown(state.host, stated, voters)
    return outgrown.refusal() if outgrown else None


def unusable_in_cluster(state: State, own: EtcdStatus | None) -> Refused | None:
    """Like `unusable`, but the other members' databases count too."""
    stated = state.spec.etcd.stated("quota_mb")
    if stated is None:
        return None
    others = (member.address for member in _other_members(state))
    return unusable(state, own) or unusable(state, _largest(state.host, stated, own, others))


def _largest(
    host: Host, quota_mb: int, own: EtcdStatus | None, others: Iterable[IPv6Address]
) -> EtcdStatus | None:
    """Return the status of the largest database, or None if this node's etcd does not respond.

    This member may lag. So the other members are asked too, but only if the quota is lowered.
    """
    present_mb = max(unit_quota.installed(host) or 0, space_sample.load(host, None).quota_mb or 0)
    if own is None or quota_mb >= present_mb:
        return own
    found = [own]
    for address in others:
        with contextlib.suppress(EtcdError):
            found.append(host.etcd_at(address).status(timeout_seconds=in_use.ASK_SECONDS))
    return max(found, key=lambda status: status.db_size_bytes)


def refuse_start(host: Host, quota_mb: int | None, others: Iterable[IPv6Address]) -> None:
    """For the start guard (U2). A refusal starts a pass, which may install the cluster's quota."""
    path = host.paths.etcd_outgrown
    outgrown = _find_outgrown(host, quota_mb, others) if quota_mb else None
    if outgrown is None:
        if host.files.exists(path):
            host.files.remove(path)
        return
    is_new = not host.files.exists(path)
    store.save_hint(host, path, outgrown)
    if is_new:
        units.kick_tend(host)
    raise outgrown.refusal()


def refuse_restart(host: Host, quota_mb: int | None, others: Collection[IPv6Address]) -> None:
    """Make the start guard's check before etcd is stopped. This changes nothing."""
    if quota_mb is None:
        return
    largest = _largest(host, quota_mb, local_status.status(host), others)
    if largest is None or quota_policy.holds(quota_mb, largest.db_size_bytes):
        return
    if outgrown := _find_outgrown(host, quota_mb, others):
        raise outgrown.refusal()


def _find_outgrown(host: Host, quota_mb: int, others: Iterable[IPv6Address]) -> Outgrown | None:
    """Compare the quota with the databases of other members. A follower's database may lag."""
    for address in list(others)[:MOST_ASKED]:
        try:
            status = host.etcd_at(address).status(timeout_seconds=in_use.ASK_SECONDS)
        except EtcdError:
            continue
        size = status.db_size_bytes  # A member that lags gets the whole file, with its unused part.
        if not status.leader:
            return None
        if quota_policy.holds(quota_mb, size):
            if status.member_id == status.leader:
                return None
            continue
        theirs = in_use.quota_mb(host, address) or 0
        if theirs > quota_mb:
            return Outgrown(quota_mb=quota_mb, cluster_mb=theirs, size_mb=size >> 20)
    return None


def wait_before_start(host: Host) -> Waiting | None:
    """Return the start guard's refusal, unless a larger quota has been installed since."""
    outgrown = store.load_hint(host, Outgrown, host.paths.etcd_outgrown)
    if outgrown is None or (unit_quota.installed(host) or 0) > outgrown.quota_mb:
        return None
    refusal = outgrown.refusal()
    why = refusal.summary().removeprefix("cannot start etcd: ")
    return Waiting(
        what="the start of etcd", waiting_for="the operator", why=why, remedy=refusal.remedy()
    )
