"""The notes of the status, which raise no alert on this node. Pure."""

from collections.abc import Mapping

from keel.mesh.monitoring.problems.codes import Code
from keel.mesh.monitoring.problems.links import ANY_CODE, When
from keel.mesh.monitoring.problems.problem import Entry, Topic, advice, critical, warning

_SEE_THERE = "run `keel mesh status` on {subject}, and follow its hints"

ENTRIES: Mapping[Code, Entry] = {
    Code.MEMBER_CRITICAL: critical("{subject} reports: {detail}", _SEE_THERE),
    Code.MEMBERS_APART: warning("{subject} has no path to {detail}", _SEE_THERE),
    Code.ETCD_NOT_SERVING: warning(
        "etcd is not serving on {detail}",
        _SEE_THERE,
        # Only the cluster's members warn about its voters.
        implied_by={ANY_CODE: When.CAUSE_IS_WARNING_BUT_NO_WAIT},
    ),
    Code.ROOT_KEY_EXPOSED: advice(
        "{subject} was removed, and had the key of etcd's root certificate"
    ),
    Code.REVOCATION_INCOMPLETE: advice(
        "the signer's list of certificates may be incomplete since a restore, a copy or a takeover."
        " A certificate that is not in that list stays valid after a removal"
    ),
    Code.PATH_RELAYED: advice(
        "the paths limit the fault tolerance: {detail}",
        "make the UDP port of one more member reachable. See docs/network.md, or"
        " docs/install.md if the members meet inside another WireGuard network",
        topic=Topic.NAT,
        # The doctor's finding concerns this node's own paths.
        implied_by={Code.ETCD_VOTERS_APART: When.PROBLEM_IS_NOTE},
    ),
    Code.MEMBER_WITHOUT_ALERTS: advice("alerts are set up on {detail}, but not on {subject}"),
    Code.MEMBER_WITHOUT_COPIES: advice(
        "copies of snapshots are set up on {detail}, but not on {subject}"
    ),
    Code.MEMBER_WITHOUT_IPV4: advice(
        "network.ipv4_range is set on {detail}, but no IPv4 packet of the mesh reaches {subject}"
    ),
    Code.MEMBER_WITHOUT_NAMES: advice(
        "the services have no names on {subject}, whose keel is of an earlier release",
        "upgrade keel on {subject}",
    ),
    Code.SERVICE_ENDED: advice(
        "only a removed member has declared {detail}",
        "install the program on another member, and run `keel spec copy {subject}` there. This"
        " advice ends 30 days after the removal",
    ),
    Code.ETCD_ELECTIONS: advice(
        "etcd has elected {detail} leaders in the last hour, and each election pauses the writes",
        "run `keel mesh log` to see the times, and `keel mesh doctor` to test links and disk",
    ),
    Code.ETCD_DISK_STALLS: advice(
        "for ten minutes, more than 1 % of etcd's syncs on this node have taken more than 0.5 s",
        "run `cat /proc/pressure/io` to see whether the disk is overloaded",
        implied_by={Code.ETCD_DISK_SLOW: When.ALWAYS},
    ),
    Code.QUOTA_DIFFERS: advice(
        "the smallest of etcd's quotas limits the whole cluster, and the quotas differ: {detail}"
    ),
    Code.JOURNAL_UNREADABLE: advice(
        "keel cannot tell whether etcd refuses a client, because etcd's journal could not be read"
        " in time",
        "run `journalctl -u etcd -n 5`, and fix the error that it shows",
    ),
    Code.SPEC_NOT_APPLIED: advice(
        "a change is not in force on this node: {detail}",
        "run `keel diff` to see the change, and `keel spec apply` to apply it",
    ),
    Code.SITE_STOPS_ETCD: advice("{detail}"),
}
