"""The severity, text and remedy of every warning. docs/trouble.md has a chapter for each code."""

from collections.abc import Mapping
from datetime import datetime
from enum import StrEnum
from functools import partial

from msgspec import Struct

from keel.errors import DeadlinePassed, EtcdError, LockHeld, PeerError
from keel.mesh.etcd.errors import DISABLE_USERS
from keel.mesh.etcdstate import Failure
from keel.mesh.membership.records import LOWEST_VERSION
from keel.mesh.node.step_titles import title_of
from keel.mesh.wireguard.wgconf import FULL_PACKET
from keel.ports import CHANNEL_PORT
from keel.ports.etcd import Alarm
from keel.record_types import replace
from keel.remedy import NextCommand, Remedy
from keel.spec.model import MIN_MTU


class Severity(StrEnum):
    WARNING = "warning"
    CRITICAL = "critical"


class WarningKind(Struct, frozen=True):
    """`text` and `remedy` are templates with the fields `subject`, `detail` and `title`.

    `title` is for a subject that names a step of `keel mesh etcd tend`. A kind has no remedy here
    if its remedy always comes from keel.mesh.monitoring.disaster_advice, or from its detector.
    """

    severity: Severity
    text: str
    remedy: str = ""


class StatusWarning(Struct, frozen=True, kw_only=True):
    code: str
    severity: Severity
    text: str
    remedy: str
    next: tuple[NextCommand, ...] = ()
    """The commands from which `remedy` was rendered. Empty if the remedy is only text."""
    subject: str = ""
    reason: str = ""
    """Which of the code's causes this is, usually as the rule of a refusal."""
    since: datetime | None = None
    """When the problem began. If that is unknown, the alert counts from the first detection."""
    at_once: bool | None = None
    """Whether the alert is raised immediately. None leaves that to the warning's code."""
    caused_by: str | None = None
    """The code of the warning that explains this warning."""


class Note(Struct, frozen=True, kw_only=True):
    """Advice, or a problem that raises no alert on this node (keel.mesh.monitoring.notes)."""

    code: str
    text: str
    remedy: str
    next: tuple[NextCommand, ...] = ()


_critical = partial(WarningKind, Severity.CRITICAL)
_warning = partial(WarningKind, Severity.WARNING)


KINDS: Mapping[str, WarningKind] = {
    "member-down": _critical("{subject} is down: {detail}"),
    "member-suspect": _warning(
        "{subject} may be down: {detail}", "run `keel mesh status` again in 30 seconds"
    ),
    "member-too-old": _warning(
        f"keel on {{subject}} is older than {LOWEST_VERSION}, and may not work with this release",
        "upgrade keel on {subject}, then run `keel mesh sync` there",
    ),
    "path-mtu": _critical(
        "{detail} drops full-size packets. Small messages arrive, but joins, membership updates and"
        " large etcd writes fail on this path",
        f"set network.wireguard.mtu: {MIN_MTU} in the spec on both members, and run `keel spec"
        f" apply` on each. If the MTU is already {MIN_MTU}, fix the network so that it carries"
        f" packets of {FULL_PACKET} bytes",
    ),
    "clock-off": _warning(
        "the clock of {subject} is {detail} this node's clock",
        "run `timedatectl set-ntp true` on the machine whose clock is wrong",
    ),
    "clone": _critical(
        "two machines are running with the keys of {subject}",
        "do not run `keel mesh leave`: it would remove both machines. Shut down the copy. This"
        " warning clears five minutes later. If etcd on {subject} is not serving by then, run"
        " `keel mesh etcd recover` on the original. Erase /var/lib/keel and"
        " /var/lib/keel-etcd on the copy before it joins as a new member",
    ),
    "wireguard-key-twice": _critical("{subject} cannot connect to the mesh: {detail}"),
    "name-twice": _warning("{detail}"),
    "endpoint-twice": _warning(
        "{subject} has a duplicate endpoint: {detail}",
        "correct network.wireguard.endpoints in the spec of the member whose endpoint is wrong."
        " Then run `keel spec apply` on that member",
    ),
    "ipv4-twice": _warning(
        "{detail} have no IPv4 address, because their names give the same address, {subject}",
        "set another network.ipv4_range in the spec of every member, and run `keel spec apply` on"
        " each. All IPv4 addresses change with the range",
    ),
    "ipv4-range-differs": _warning(
        "{subject} is not reachable over IPv4: it has the range {detail}",
        "set the same network.ipv4_range in the spec of both members, and run `keel spec apply`"
        " where you changed it",
    ),
    "join-unconfirmed": _warning(
        "{subject} has not confirmed this node's join yet",
        "if the join was interrupted, run `keel mesh join` again with the same token. Otherwise"
        " check that {subject} is reachable, then run `keel mesh sync` to retry",
    ),
    "window-open": _warning(
        "a network change is pending: {detail}",
        "run `keel network confirm` to keep the change, or `keel network undo` to undo it now",
    ),
    "key-rotation-open": _warning(
        "the rotation of this node's WireGuard key is not finished: {detail}",
        "run `keel mesh rotate-key` to finish the rotation, or to see what it is waiting for",
    ),
    "member-blocked": _warning(
        "{subject} is blocked on this node, but is still a member of the mesh: {detail}"
    ),
    "spec-invalid": _critical(
        "the spec is invalid, so keel keeps the settings that were applied last: {detail}",
        "fix /etc/keel/spec.yaml, then run `keel spec check`",
    ),
    "all-silent": _critical(
        "no packet has arrived from any other member {detail}. This node may be cut off, it may"
        " have been removed while it was offline, or all other members may be down"
    ),
    "node-removed": _critical("{detail}"),
    "mode-kept": _warning(
        "installation.mode is {detail} in the spec, but this node is still a {subject} in the etcd"
        " cluster. Its certificates are not renewed in this mode",
        "restore `installation: {{mode: cloud_advanced}}` in the spec. To take this node out of"
        " etcd and out of the mesh instead, run `keel mesh leave`",
    ),
    "interface-missing": _critical(
        "the WireGuard interface {subject} does not exist",
        "run `keel mesh up` to create the interface. `journalctl -u keel-mesh.service` shows"
        " earlier errors",
    ),
    "interface-changed": _critical(
        "the WireGuard interface {subject} has wrong settings: {detail}",
        "run `keel mesh up` to restore the settings",
    ),
    "channel-down": _critical(
        "keel-channel.socket is not listening, so other members cannot send requests to this node",
        "run `keel mesh sync` to start the socket. If that fails, run `ss -ltnp` to find the"
        f" program that uses TCP port {CHANNEL_PORT}, and stop that program",
    ),
    "unit-idle": _critical(
        "the unit {subject} {detail}",
        "run `keel spec apply` to enable and start keel's units. `journalctl -u {subject}` shows"
        " the unit's errors",
    ),
    "sync-failed": _critical(
        "the last `keel mesh sync` failed, so this node may miss new and removed members: {detail}",
        "run `keel mesh sync` to retry",
    ),
    "firewall-saved": _warning(
        "/etc/nftables.conf contains keel's table `netdev keel`. At the next boot, nftables may"
        " reject the whole file, and this server would have no firewall",
        "remove the tables `netdev keel` and `inet keel` from /etc/nftables.conf. keel loads its"
        " tables itself",
    ),
    "firewall-unloaded": _warning(
        "nftables lacks {detail}. keel needs its tables to relay packets, and to keep"
        " forged packets out",
        "run `keel mesh up` to load the tables",
    ),
    "hosts-outdated": _warning(
        "keel cannot update the members' names in /etc/hosts: {detail}",
        "fix that problem, then run `keel mesh sync`. If keel must not change the file, set"
        " network.hosts_file: off in /etc/keel/spec.yaml, and run `keel spec apply`",
    ),
    "check-failed": _critical(  # The check's state sets the severity.
        "the check {subject} has the state {detail}",
        "fix the cause, then run `keel mesh checks`. The checks are in /etc/keel/checks.d",
    ),
    "heartbeat-failed": _warning(
        "the last request to monitor.heartbeat failed: {detail}",
        "fix the cause, then run `keel mesh etcd alert --test`",
    ),
    "disk-space": _warning(
        "the disk that holds {subject} is full or almost full",
        "run `df -h {subject}` to find the file system, and free some space on it",
    ),
    "state-damaged": _warning(
        "the state file {subject} was damaged: {detail}",
        "check the disk with `dmesg` and `smartctl -a DEVICE`. keel keeps damaged files in"
        " /var/lib/keel/damaged. When you know the cause, run `rm -r /var/lib/keel/damaged` to"
        " clear this warning",
    ),
    "file-exposed": _critical(
        "the directory {subject} is not private: {detail}",
        "run `chmod 700 {subject}`. Anyone who could read the directory may have copied its files",
    ),
    "etcd-down": _critical(
        "etcd on this node is not serving: {detail}",
        "run `keel mesh etcd tend` to start etcd. If etcd does not start, `journalctl -u etcd`"
        " shows the reason",
    ),
    "etcd-disk-slow": _warning(
        "etcd's writes wait for the disk of {subject}, where most syncs take more than 0.5 s",
        "run `keel mesh doctor` on {subject} to test the disk",
    ),
    "etcd-starting": _warning(
        "etcd on this node is starting, and is not serving yet",
        "run `keel mesh status` again in 30 seconds. If etcd is still starting, fix the error that"
        " `journalctl -u etcd` shows",
    ),
    "etcd-unguarded": _critical(
        "etcd on this node was started without keel's safety checks. It may be running outside the"
        " cluster, or with wrong settings",
        "run `systemctl restart etcd`",
    ),
    "etcd-unit-changed": _critical(
        "etcd's configuration is unsafe: {detail}",
        "remove the change from the file that contains it, then run `systemctl daemon-reload`",
    ),
    "etcd-setting-ignored": _warning(
        "the setting {detail} in etcd.service has no effect, because keel overrides it",
        "run `systemctl edit etcd` and remove the setting",
    ),
    "etcd-no-quorum": _critical(
        "this node sees no etcd leader: {detail}",
        "start the voters that are offline, or repair their network. etcd then recovers"
        " automatically",
    ),
    "etcd-auth": _critical(
        "user authentication is enabled in etcd, so etcd rejects keel's requests. keel cannot check"
        " the cluster, add or remove etcd members, or take snapshots",
        f"run {DISABLE_USERS}. See etcd-auth in docs/trouble.md for how access is controlled",
    ),
    "etcd-full": _critical(
        "the etcd database on {subject} has reached its quota, so the cluster accepts only reads"
        " and deletions",
        "delete keys that are not needed. Then run `keel mesh etcd defrag` to free the space and"
        " clear the alarm",
    ),
    "etcd-corrupt": _critical(
        "the etcd data on {subject} is corrupt, so the cluster accepts no writes"
    ),
    "etcd-removed": _critical("this node was removed from the etcd cluster"),
    "etcd-voter-silent": _warning(
        "etcd on {subject} {detail}",
        "run `keel mesh status` on {subject}, and follow its hints. `journalctl -u etcd` on"
        " {subject} shows etcd's errors",
    ),
    "etcd-voters-apart": _warning(
        "etcd's voters do not all reach each other: there is no path {detail}",
        "wait a minute, while keel searches for a path. If the warning remains, run `keel mesh"
        " status` on these voters",
    ),
    "etcd-no-fault-tolerance": _warning(
        "the etcd cluster has no fault tolerance: {detail}",
        "run `keel mesh invite` to add nodes that can run etcd, until there are three voters. If"
        " the mesh already has such members, run `keel mesh etcd form` on the signer",
    ),
    "restored": _critical(
        "this node's disk was restored from a backup or copied. Other members remember a later"
        " state of the disk"
    ),
    "etcd-still-listed": _warning(
        "{subject} was removed from the mesh, but is still a member of the etcd cluster"
    ),
    "etcd-stranger": _warning(
        "etcd has a member that is not in the mesh: {subject}",
        "keel did not add this member. If it is not needed, run"
        ' `eval "$(keel mesh etcd env)"; etcdctl member remove {detail}`',
    ),
    "etcd-unknown-here": _warning(
        "etcd has a member that this node does not know: {subject}. It may have joined recently",
        "run `keel mesh sync` to update this node's list of members",
    ),
    "etcd-update": _warning(
        "etcd-server {detail}", "run `keel mesh etcd upgrade` on each member, one at a time"
    ),
    "etcd-waits": _warning(
        "{subject} is waiting for {detail}",
        "keel continues automatically when the wait is over. To check again now, run `keel mesh"
        " etcd tend`",
    ),
    "etcd-failed": _critical(
        'the task "{title}" failed: {detail}', "run `keel mesh etcd tend` to retry"
    ),
    "signer-moved": _warning(
        "{subject} has replaced this node as the signer, but this node still has a copy of the root"
        " key",
        "run `keel mesh etcd signer move {subject}` on this node to destroy the copy",
    ),
    "signer-unexported": _warning(
        "this node is the signer, and has the only copy of the root certificate's key. The mesh has"
        " no recovery key, and no export has the current root",
        "run `keel mesh recovery-key FILE`, and store FILE outside the mesh",
    ),
    "recovery-outdated": _warning(
        "the recovery key could not replace a dead member on this node: {detail}",
        "run `keel mesh etcd tend`",
    ),
    "copies-ended": _warning(
        "no member has copied etcd's snapshots since the removal of {detail}",
        "set backup.copies in the spec on a member that runs etcd, then run `keel mesh sync` there",
    ),
    "alerts-ended": _warning(
        "no member has sent alerts since the removal of {detail}",
        "set monitor.channels in the spec on at least two members, then run `keel mesh sync` there",
    ),
    "signer-lost": _critical(
        "the signer, {subject}, was removed from the mesh. Until it is replaced, no node can join"
        " etcd, and the certificates that it issued cannot be renewed or revoked. {detail}"
    ),
    "snapshot-failed": _warning("{detail}", "run `keel mesh etcd backup now` to retry"),
    "restore-unfinished": _warning(
        "a restore has not finished, so etcd may have a mixture of old and new data. {detail}"
    ),
    "snapshot-unreadable": _warning("{detail}", "run `keel mesh etcd backup now` to retry"),
    "snapshot-not-copied": _warning("{detail}", "run `keel mesh etcd backup copy` to retry"),
    "snapshot-copy-unencrypted": _warning(
        "{detail}", "run `keel mesh etcd backup copy` to list the files and check again"
    ),
    "certificate-ends": _critical(
        "this node's {subject} certificate {detail}",
        "run `keel mesh etcd tend` to renew the certificate",
    ),
    "credential-ends": _warning(
        "the exported certificate of {subject} {detail}",
        "run `keel mesh etcd credentials {subject} --out DIR`, and install the new files where"
        " {subject} runs. If the certificate is not used anymore, run `keel mesh etcd credentials"
        " {subject} --revoke`",
    ),
    "credential-command": _warning(
        "{detail}", "fix the command. keel retries it every five minutes"
    ),
    "root-not-valid": _critical("etcd's root certificate {detail}"),
    "root-ends": _warning(
        "etcd's root certificate expires at {detail}. No other certificate is valid after that",
        "run `keel mesh etcd rotate-ca` on the signer to see the steps that replace the root",
    ),
    "rotation-waits": _warning(
        "the root rotation is waiting for {subject}. Its current phase began at {detail}",
        "run `keel mesh etcd rotate-ca` to see the reason, and bring offline members online",
    ),
    "rotation-open": _warning(
        "the root rotation is not finished. The new root has been in use since {detail}, and etcd"
        " still trusts the old root",
        "check that all programs work, then run `keel mesh etcd rotate-ca drop-old`. If a program"
        " fails with the new root, run `keel mesh etcd rotate-ca` to see the possible steps",
    ),
    "tend-silent": _critical(
        "the etcd timer has not completed a run on {subject} since {detail}. {subject} renews no"
        " certificates and sends no alerts",
        "on {subject}, run `keel spec apply` to start keel's timers, and then `keel mesh etcd"
        " tend`",
    ),
    "crl-old": _warning(
        "this node's certificate revocation list is out of date. An update was due at {detail}",
        "run `keel mesh etcd signer` to check that the signer responds. Then run `keel mesh etcd"
        " tend` on the signer, and on this node",
    ),
}

SILENT_MEMBER = frozenset({"member-down", "member-suspect"})
ALARMS = {Alarm.FULL: "etcd-full", Alarm.CORRUPT: "etcd-corrupt"}
TEMPORARY_ERRORS = frozenset({DeadlinePassed.code, LockHeld.code, EtcdError.code, PeerError.code})
"""A slow machine or an election can cause these errors, and the next attempt may succeed."""


def of_failure(failure: Failure) -> StatusWarning:
    """Return the warning for a failed step of `keel mesh etcd tend`.

    A failure whose code is also a warning's code becomes that warning, with the failure's text.
    """
    if failure.code in KINDS:
        return replace(warn(failure.code, remedy=failure.remedy), text=failure.text)
    return task_failed(failure.subject, failure.code, failure.text, failure.remedy)


def task_failed(task: str, error_code: str, text: str, remedy: str) -> StatusWarning:
    warning = warn("etcd-failed", subject=task, detail=text, remedy=remedy, reason=error_code)
    return replace(warning, at_once=False) if error_code in TEMPORARY_ERRORS else warning


def warn(
    code: str, *, subject: str = "", detail: str = "", remedy: str = "", reason: str = ""
) -> StatusWarning:
    """Fill in the templates of a warning. `remedy` replaces the default for a specific cause."""
    kind = KINDS[code]
    fields = {"subject": subject, "detail": detail, "title": title_of(subject)}
    return StatusWarning(
        code=code,
        severity=kind.severity,
        text=kind.text.format_map(fields),
        remedy=remedy or kind.remedy.format_map(fields),
        subject=subject,
        reason=reason,
    )


def with_remedy(warning: StatusWarning, remedy: Remedy) -> StatusWarning:
    return replace(warning, remedy=str(remedy), next=remedy.commands)
