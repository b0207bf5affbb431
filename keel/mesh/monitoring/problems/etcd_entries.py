"""The warnings about etcd and its upkeep. docs/trouble.md has a chapter for each. Pure."""

from collections.abc import Mapping
from datetime import timedelta

from keel.mesh.etcd_errors import DISABLE_USERS
from keel.mesh.monitoring.problems.codes import BLOCKED_TRAFFIC, Code
from keel.mesh.monitoring.problems.links import Links, When, always
from keel.mesh.monitoring.problems.problem import AT_ONCE, Entry, Scope, Topic, critical, warning

_NO_VOTERS: Links = {
    Code.SIGNER_MOVED: When.SUCCESSOR_IS_UNVERIFIED,
    Code.ETCD_DOWN: When.LOST_DATA_COSTS_QUORUM,
    Code.ALL_SILENT: When.SILENCE_COSTS_QUORUM,
    Code.MEMBER_DOWN: When.MEMBER_IS_FIRST_MISSING_VOTER,
    Code.MEMBER_SUSPECT: When.MEMBER_IS_FIRST_MISSING_VOTER,
}
"""Why this node may lack a quorum, without which etcd does not even finish its start."""
_WRONG_CLOCK: Links = {Code.CLOCK_OFF: When.OWN_CLOCK_IS_OUTVOTED}
_MORE_MEMORY = (
    "add memory to every voter, and raise any MemoryMax= of etcd.service. Or let the programs write"
    " smaller values, because etcd keeps its recent writes in memory."
    " See etcd-memory-high in docs/trouble.md"
)

ENTRIES: Mapping[Code, Entry] = {
    Code.ETCD_DOWN: critical(
        "etcd on this node is not serving: {detail}",
        "run `keel mesh etcd tend` to start etcd. If etcd does not start, `journalctl -u etcd`"
        " shows the reason",
        explained_by={
            Code.SIGNER_MOVED: When.SUCCESSOR_IS_UNVERIFIED,
            **always(*BLOCKED_TRAFFIC, Code.FIREWALL_LOOPBACK),
            Code.DISK_UNUSABLE: When.ALWAYS,
            Code.DISK_SPACE: When.CAUSE_IS_FINDING,
            Code.ETCD_NO_QUORUM: When.START_AWAITS_MEMBER,
        },
    ),
    Code.ETCD_DISK_SLOW: warning(
        "etcd's writes wait for the disk of {subject}, where most syncs take more than 0.5 s",
        "run `keel mesh doctor` on {subject} to test the disk",
    ),
    Code.ETCD_MEMORY_HIGH: warning(
        "etcd uses most of this node's memory ({detail}), so the kernel may kill it",
        _MORE_MEMORY,
        topic=Topic.MEMORY,
    ),
    Code.ETCD_MEMORY_KILLED: warning(
        "the kernel killed etcd for lack of memory within the last hour (the limit is {detail})",
        _MORE_MEMORY,
        topic=Topic.MEMORY,
        delay=AT_ONCE,
    ),
    Code.ETCD_STARTING: warning(
        "etcd on this node is starting, and is not serving yet",
        "run `keel mesh status` again in 30 seconds. If etcd is still starting, fix the error that"
        " `journalctl -u etcd` shows",
        explained_by=_NO_VOTERS,
    ),
    Code.ETCD_UNGUARDED: critical(
        "etcd on this node was started without keel's safety checks, or while /run was full. etcd"
        " may be running outside the cluster, or with wrong settings",
        "free some space if /run is full, then run `systemctl restart etcd`",
    ),
    Code.ETCD_UNIT_CHANGED: critical(
        "etcd's configuration is unsafe: {detail}",
        "remove the change from the file that contains it, then run `systemctl daemon-reload`",
    ),
    Code.ETCD_SETTING_IGNORED: warning(
        "the setting {detail} in etcd.service has no effect, because keel overrides it",
        "run `systemctl edit etcd` and remove the setting",
    ),
    Code.ETCD_NO_QUORUM: critical(
        "this node sees no etcd leader: {detail}",
        "start the voters that are offline, or repair their network. etcd then recovers"
        " automatically",
        explained_by={**_NO_VOTERS, **always(*BLOCKED_TRAFFIC, Code.FIREWALL_LOOPBACK)},
        scope=Scope.OUTAGE,
    ),
    Code.ETCD_AUTH: critical(
        "user authentication is enabled in etcd, so etcd rejects keel's requests. keel cannot check"
        " the cluster, add or remove etcd members, or take snapshots",
        f"run {DISABLE_USERS}. See etcd-auth in docs/trouble.md for how access is controlled",
        scope=Scope.MESH,
    ),
    Code.ETCD_FILLS: warning(
        "etcd's database has reached {detail}. At 100 %, the cluster rejects writes",
        "delete keys that are not needed, then run `keel mesh etcd defrag`. Or raise etcd.quota_mb"
        " in /etc/keel/spec.yaml, and run `keel spec apply` on each member, one at a time",
        delay=timedelta(minutes=75),  # etcd compacts once an hour.
        scope=Scope.MESH,
    ),
    Code.ETCD_FULL: critical(
        "the etcd database on {subject} has reached its quota, so the cluster accepts only reads"
        " and deletions",
        "delete keys that are not needed. Then run `keel mesh etcd defrag` to free the space and"
        " clear the alarm",
        delay=AT_ONCE,
        scope=Scope.MESH,
    ),
    Code.ETCD_CORRUPT: critical(
        "the etcd data on {subject} is corrupt, so the cluster accepts no writes",
        delay=AT_ONCE,
        scope=Scope.MESH,
    ),
    Code.ETCD_DIVERGED: critical(
        "etcd's members had different data: the other voters went back to an older state, and lack"
        " writes that this member had committed. {detail}",
        delay=AT_ONCE,
    ),
    Code.ETCD_REMOVED: critical("this node was removed from the etcd cluster"),
    Code.ETCD_VOTER_SILENT: warning(
        "etcd on {subject} {detail}",
        "run `keel mesh status` on {subject}, and follow its hints. If it shows no cause, run"
        " `journalctl -u etcd` there. If those commands hang, check the disk of {subject}",
        explained_by={Code.SIGNER_MOVED: When.SUCCESSOR_IS_UNVERIFIED},
    ),
    Code.ETCD_VOTERS_APART: warning(
        "etcd's voters do not all reach each other: there is no path {detail}",
        "wait a minute, while keel searches for a path. If the warning remains, run `keel mesh"
        " status` on these voters",
    ),
    Code.ETCD_NO_FAULT_TOLERANCE: warning(
        "the etcd cluster has no fault tolerance: {detail}",
        "run `keel mesh invite` to add nodes that can run etcd, until there are three voters. If"
        " the mesh already has such members, run `keel mesh etcd form` on the signer",
        explained_by={Code.SIGNER_LOST: When.ALWAYS},
    ),
    Code.RESTORED: critical(
        "this node's disk was restored from a backup or copied. keel knows of a later state of"
        " the disk"
    ),
    Code.ETCD_STILL_LISTED: warning(
        "{subject} was removed from the mesh, but is still a member of the etcd cluster"
    ),
    Code.ETCD_STRANGER: warning(
        "etcd has a member that is not in the mesh: {subject}",
        "keel did not add this member. If it is not needed, run"
        ' `eval "$(keel mesh etcd env)"; etcdctl member remove {detail}`',
    ),
    Code.ETCD_UNKNOWN_HERE: warning(
        "etcd has a member that this node does not know: {subject}. It may have joined recently",
        "run `keel mesh sync` to update this node's list of members",
    ),
    Code.ETCD_UPDATE: warning(
        "etcd-server {detail}", "run `keel mesh etcd upgrade` on each member, one at a time"
    ),
    Code.ETCD_NO_UPDATES: warning(
        "etcd-server {subject} gets no updates: apt offers {detail}, which keel's pin holds back",
        "run `keel mesh etcd upgrade etcd-server={detail} etcd-client={detail}` on each member, one"
        " at a time",
    ),
    Code.ETCD_WAITS: warning(
        "{subject} is waiting for {detail}",
        "keel continues automatically when the wait is over. To check again now, run `keel mesh"
        " etcd tend`",
        explained_by={Code.MEMBER_DOWN: When.MEMBER_IS_AWAITED},
    ),
    Code.ETCD_FAILED: critical(
        'the task "{title}" failed: {detail}',
        "run `keel mesh etcd tend` to retry",
        delay=AT_ONCE,
        explained_by={
            Code.SIGNER_MOVED: When.SUCCESSOR_IS_UNVERIFIED,
            Code.CLOCK_OFF: When.OWN_CLOCK_STOPS_TASK,
            Code.SITE_CUT_OFF: When.ERROR_IS_FROM_NETWORK,
            Code.MEMBER_DOWN: When.ERROR_IS_FROM_NETWORK_AND_ALL_ARE_DOWN,
        },
    ),
    Code.SIGNER_MOVED: warning(
        "{subject} has replaced this node as the signer, but this node still has a copy of the root"
        " key",
        "run `keel mesh etcd signer move {subject}` on this node to destroy the copy",
    ),
    Code.SIGNER_UNEXPORTED: warning(
        "recovery is not ready, because {detail}",
        "run `keel mesh recovery-key FILE`, and store FILE outside the mesh",
        topic=Topic.RECOVERY_KEY,
        scope=Scope.MESH,
    ),
    Code.RECOVERY_OUTDATED: warning(
        "the recovery key could not replace a dead member on this node: {detail}",
        "run `keel mesh etcd tend`",
        topic=Topic.RECOVERY_KEY,
    ),
    Code.COPIES_ENDED: warning(
        "no member has copied etcd's snapshots since the removal of {detail}",
        "set backup.copies in the spec on a member that runs etcd, then run `keel mesh sync` there",
        topic=Topic.COPIES,
    ),
    Code.ALERTS_ENDED: warning(
        "no member has sent alerts since the removal of {detail}",
        "set monitor.channels in the spec on at least two members, then run `keel mesh sync` there",
    ),
    Code.SIGNER_LOST: critical(
        "the signer, {subject}, was removed from the mesh. Until it is replaced, no node can join"
        " etcd, and the certificates that it issued cannot be renewed or revoked. {detail}",
        scope=Scope.MESH,
    ),
    Code.SNAPSHOT_FAILED: warning("{detail}", "run `keel mesh etcd backup now` to retry"),
    Code.RESTORE_UNFINISHED: warning(
        "a restore has not finished, so etcd may have a mixture of old and new data. {detail}"
    ),
    Code.SNAPSHOT_UNREADABLE: warning(
        "{detail}", "run `keel mesh etcd backup now` to retry", topic=Topic.COPIES
    ),
    Code.SNAPSHOT_NOT_COPIED: warning(
        "{detail}", "run `keel mesh etcd backup copy` to retry", topic=Topic.COPIES
    ),
    Code.SNAPSHOT_COPY_UNENCRYPTED: warning(
        "{detail}",
        "run `keel mesh etcd backup copy` to list the files and check again",
        topic=Topic.COPIES,
    ),
    Code.CERTIFICATE_ENDS: critical(
        "this node's {subject} certificate {detail}",
        "run `keel mesh etcd tend` to renew the certificate",
        explained_by=_WRONG_CLOCK,
        delay=AT_ONCE,
    ),
    Code.CREDENTIAL_ENDS: warning(
        "the exported certificate of {subject} {detail}",
        "run `keel mesh etcd credentials {subject} --out DIR`, and install the new files where"
        " {subject} runs. If the certificate is not used anymore, run `keel mesh etcd credentials"
        " {subject} --revoke`",
        explained_by=_WRONG_CLOCK,
    ),
    Code.CREDENTIAL_COMMAND: warning(
        "{detail}", "fix the command. keel retries it every five minutes"
    ),
    Code.CLIENT_REFUSED: warning(
        "this node's etcd keeps refusing a client on {subject}, {detail}",
        "restart the program on {subject} that still uses old certificate files."
        " `keel mesh etcd credentials` there lists the programs. To have keel restart one after"
        " each renewal, run `keel mesh etcd credentials NAME --run COMMAND`",
        explained_by=_WRONG_CLOCK,
    ),
    Code.ROOT_NOT_VALID: critical(
        "etcd's root certificate {detail}",
        explained_by=_WRONG_CLOCK,
        delay=AT_ONCE,
        scope=Scope.MESH,
    ),
    Code.ROOT_ENDS: warning(
        "etcd's root certificate expires at {detail}. No other certificate is valid after that",
        "run `keel mesh etcd rotate-ca` on the signer to see the steps that replace the root",
        explained_by=_WRONG_CLOCK,
    ),
    Code.ROTATION_WAITS: warning(
        "the root rotation is waiting for {subject}. Its current phase began at {detail}",
        "run `keel mesh etcd rotate-ca` to see the reason, and bring offline members online",
    ),
    Code.ROTATION_OPEN: warning(
        "the root rotation is not finished. The new root has been in use since {detail}, and etcd"
        " still trusts the old root",
        "check that all programs work, then run `keel mesh etcd rotate-ca drop-old`. If a program"
        " fails with the new root, run `keel mesh etcd rotate-ca` to see the possible steps",
    ),
    Code.TEND_SILENT: critical(
        "the etcd timer has not completed a run on {subject} since {detail}. {subject} renews no"
        " certificates and sends no alerts",
        "on {subject}, run `keel spec apply` to start keel's timers, and then `keel mesh etcd"
        " tend`",
        delay=AT_ONCE,
        scope=Scope.MESH,
    ),
    Code.CRL_OLD: warning(
        "this node's certificate revocation list is out of date. An update was due at {detail}",
        "run `keel mesh etcd signer` to check that the signer responds. Then run `keel mesh etcd"
        " tend` on the signer, and on this node",
        delay=AT_ONCE,
        explained_by={Code.SIGNER_MOVED: When.SUCCESSOR_IS_UNVERIFIED, **_WRONG_CLOCK},
    ),
}
