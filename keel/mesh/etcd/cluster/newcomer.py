"""Checks a node's version of etcd, and its quota, before the signer adds the node as a learner.

etcd adds any learner, even one that can never start. Such a learner would block all other nodes for
an hour, because etcd accepts only one learner at a time. A learner whose quota cannot hold the data
would stop the writes of the whole cluster.
"""

import contextlib

from msgspec import Struct

from keel.mesh.channel import rpc
from keel.mesh.channel.handler_types import Request
from keel.mesh.etcd.cluster import member_list, version_policy
from keel.mesh.etcd.local import in_use, quota_policy
from keel.mesh.etcd.local.status import STATUS_SECONDS
from keel.mesh.etcdmsg import Ask
from keel.mesh.etcdmsg.formmessages import REPORT, Measure, Measured
from keel.mesh.membership.members import Member
from keel.mesh.membership.records import QUOTA
from keel.mesh.node import space_sample, spec_file
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.results.errors import EtcdError, PeerError, Refused
from keel.spec.model import MAX_QUOTA_MB, MIN_QUOTA_MB

REPLAY_MARGIN = 1.125
"""With the margin of `quota_policy.holds`, the file may be a quarter larger than the log."""


class QuotaAnswer(Struct, frozen=True, kw_only=True):
    quota_mb: int | None = None  # None if the member takes the cluster's quota.


def answer_quota(request: Request) -> QuotaAnswer:
    """Handle the message `quota`."""
    return QuotaAnswer(quota_mb=request.spec.etcd.stated("quota_mb"))


def refuse_unfit(host: Host, node: Node, new: Member, etcd: member_list.MemberList) -> None:
    """Raise Refused if `new` cannot join the cluster, and PeerError or EtcdError if unknown."""
    _refuse_version(host, node, new, etcd)
    _refuse_quota(host, node, new, etcd)


def refuse_unfit_again(host: Host, node: Node, new: Member, etcd: member_list.MemberList) -> None:
    """Check a member that is recovered. An unknown version does not block that repair, because a
    wrong version harms only this member. An unknown quota does, because it could stop all writes.
    """
    with contextlib.suppress(PeerError, EtcdError):
        _refuse_version(host, node, new, etcd)
    try:
        _refuse_quota(host, node, new, etcd)
    except (PeerError, EtcdError) as error:
        raise Refused(
            "replace-quota-unchecked",
            f"cannot check whether the quota of {new.display} holds the data: {error.summary()}",
            "run this command again. If the error remains, run `keel mesh status` and follow its"
            " hints",
        ) from error


def _refuse_quota(host: Host, node: Node, new: Member, etcd: member_list.MemberList) -> None:
    """A learner gets a copy of the leader's file, including its unused part.

    In a young cluster, the learner instead repeats every write, also of keys that were deleted
    since. Its file then grows for a while, however small the leader's file is.
    """
    with member_list.etcd_of(host, etcd.leader_at) as leader:
        size = leader.status(timeout_seconds=STATUS_SECONDS).db_size_bytes
    log_mb = space_sample.load(host, node.me).replay_mb
    replay = int(log_mb * REPLAY_MARGIN) << 20
    needed = max(size, replay)
    if quota_policy.holds(MIN_QUOTA_MB, needed):  # The usual case needs no request to the node.
        return
    stated = _stated_quota(host, node, new)
    cluster_mb = in_use.quota_mb(host, etcd.leader_at) or 2 * (needed >> 20)
    quota_mb = stated or cluster_mb
    if not quota_policy.holds(quota_mb, replay) and quota_mb < MAX_QUOTA_MB:
        cause = f"a new member repeats {log_mb} MB of earlier writes"
    elif not quota_policy.holds(quota_mb, size) and quota_mb < cluster_mb:
        # With the cluster's own quota, a nearly full cluster can still replace a member.
        cause = f"its database has {size >> 20} MB"
    else:
        return
    has = f"has etcd.quota_mb: {stated}" if stated else f"would have a quota of {quota_mb} MB"
    raise Refused(
        "replace-quota-too-small",
        f"{new.display} {has}, {version_policy.MISMATCH} ({cause})",
        quota_policy.how_to_raise(quota_policy.enough(needed, cluster_mb), new.display),
    )


def _stated_quota(host: Host, node: Node, new: Member) -> int | None:
    """Return the quota of the node, or None if the node takes the cluster's quota.

    The roster's value may be older than an edit that precedes `keel mesh etcd recover`.
    """
    if new.key == node.key:
        return spec_file.load(host).etcd.stated("quota_mb")
    if new.self_record is None:
        raise PeerError(new.display, "no-settings", "its settings have not arrived yet")
    stated = rpc.call(host, node, new, QUOTA, Ask(), QuotaAnswer).body.quota_mb
    return None if stated is None else quota_policy.for_spec(stated)


def _refuse_version(host: Host, node: Node, new: Member, etcd: member_list.MemberList) -> None:
    """Raise Refused if the etcd that is installed on `new` cannot join the cluster.

    Raise PeerError or EtcdError if `new` or the cluster does not report its version.
    """
    if new.key == node.key:
        installed = host.machine.etcd_version() or ""
    else:
        installed = rpc.call(host, node, new, REPORT, Measure(peers=()), Measured).body.etcd or ""
    with member_list.etcd_of(host, etcd.at) as voter:
        running = {voter.status(timeout_seconds=STATUS_SECONDS).version}
    if installed in running:  # The usual case needs no request to the other voters.
        return
    for address in member_list.addresses(etcd.members):
        if address != new.address:
            with contextlib.suppress(EtcdError):  # No learner is added while a voter is down.
                running.add(host.etcd_at(address).status(timeout_seconds=STATUS_SECONDS).version)
    if not version_policy.can_join(installed, running):
        text, remedy = version_policy.mismatch(new.display, installed, running)
        raise Refused("replace-etcd-version", text, remedy)
