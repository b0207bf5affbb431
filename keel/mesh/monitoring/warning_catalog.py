"""Severity, text and remedy of every warning and alert. docs/trouble.md has a chapter for each."""

from collections.abc import Mapping
from datetime import datetime
from enum import StrEnum
from functools import partial

from msgspec import Struct

from keel.mesh.etcd.errors import DISABLE_USERS
from keel.mesh.etcdstate import Failure
from keel.mesh.wireguard.wgconf import FULL_PACKET
from keel.ports import CHANNEL_PORT
from keel.ports.etcd import Alarm
from keel.spec.model import MIN_MTU


class Severity(StrEnum):
    WARNING = "warning"
    CRITICAL = "critical"


class WarningKind(Struct, frozen=True):
    """`text` and `remedy` are templates that take `subject` and `detail`."""

    severity: Severity
    text: str
    remedy: str


class StatusWarning(Struct, frozen=True, kw_only=True):
    code: str
    severity: Severity
    text: str
    remedy: str
    subject: str = ""
    since: datetime | None = None
    """When it began, if that is known. Otherwise its alert counts from the first sighting."""


_critical = partial(WarningKind, Severity.CRITICAL)
_warning = partial(WarningKind, Severity.WARNING)


KINDS: Mapping[str, WarningKind] = {
    "member-down": _critical(
        "{subject} is down: {detail}",
        "see whether {subject} runs and its UDP port can be reached; then `keel mesh status` there",
    ),
    "member-suspect": _warning(
        "{subject} is suspect: {detail}", "look again in half a minute: `keel mesh status`"
    ),
    "path-mtu": _critical(
        "{subject} answers small messages and no full packets: the network between drops them,"
        " and with them rosters, joins and etcd's larger writes",
        f"network.wireguard.mtu: {MIN_MTU} in the spec on both sides, `keel spec apply`; if"
        f" it is so already, the network between has to carry packets of {FULL_PACKET} bytes",
    ),
    "clock-off": _warning(
        "the clock of {subject} differs by {detail}",
        "set the wrong clock right: `timedatectl set-ntp true`",
    ),
    "clone": _critical(
        "{subject} runs twice: {detail}",
        "shut the copy down; this warning ends five minutes later. If etcd on {subject} does not"
        " serve then, run `keel mesh etcd recover --replace` there. Erase /var/lib/keel and"
        " /var/lib/keel-etcd on the copy before it joins as a new member. Do not run `keel mesh"
        " leave`: it would remove both machines",
    ),
    "wireguard-key-twice": _critical(
        "{subject} claims another member's WireGuard key: {detail}",
        "its keys are a copy: `keel mesh leave` on {subject} gives it new ones, then join it again",
    ),
    "name-twice": _warning(
        "two members are called {subject}: {detail}",
        "name them by address in commands; rename one in its spec before it joins again",
    ),
    "endpoint-twice": _warning(
        "{subject} names another member's endpoint as its own: {detail}",
        "correct network.wireguard.endpoints on the copied node, then `keel spec apply` there",
    ),
    "join-unconfirmed": _warning(
        "this node's join is not confirmed by {subject} yet",
        "see whether {subject} can be reached: `keel mesh sync` tries again at once",
    ),
    "window-open": _warning(
        "a change to the network waits: {detail}",
        "`keel network confirm` keeps it, `keel network undo` takes it back at once",
    ),
    "member-blocked": _warning(
        "{subject} is blocked on this node and still a member: {detail}",
        "`keel mesh remove --vote {subject}` on more than half of the members removes it for"
        " all; `keel mesh trust add --root {subject}` lets it in again",
    ),
    "spec-invalid": _critical(
        "the spec cannot be read, and what was applied last holds: {detail}",
        "mend the spec, then run `keel spec check`",
    ),
    "all-silent": _critical(
        "no other member was heard for {detail}: this node is cut off, or was removed while it"
        " could not hear of that",
        "see this node's own network first; then `keel mesh status` on another member: only"
        " where that does not list this node, `keel mesh invite` there and `keel mesh join` here:"
        " it hears then that it was removed, and says what to do",
    ),
    "node-removed": _critical("{detail}", "`keel mesh leave` here; then join with a new invite"),
    "mode-kept": _warning(
        "installation.mode is {detail} in the spec, and etcd still counts this node as its"
        " {subject}: a member does not leave the cluster by its mode",
        "set `installation: {{mode: cloud_advanced}}` back, or nothing renews its"
        " certificates; `keel mesh leave` takes it out",
    ),
    "interface-missing": _critical(
        "the WireGuard interface {subject} does not exist",
        "`keel mesh up`; then `journalctl -u keel-mesh.service`",
    ),
    "interface-changed": _critical(
        "the WireGuard interface {subject} is not as keel raises it: {detail}",
        "`keel mesh up` puts it right, or says what keeps it from that",
    ),
    "channel-down": _critical(
        "the channel does not listen: no member can ask this node anything",
        f"see who has TCP port {CHANNEL_PORT}, `ss -ltnp`; then `keel mesh sync` starts it",
    ),
    "unit-idle": _critical(
        "{subject}, which keel needs, {detail}",
        "`keel spec apply` starts and enables it; `journalctl -u {subject}` says why",
    ),
    "sync-failed": _critical(
        "this node learns and tells nothing new: {detail}", "`keel mesh sync` says what is wrong"
    ),
    "state-damaged": _warning(
        "{subject} could not be read and was set aside: {detail}",
        "see what ails the disk: `dmesg`, `smartctl -a`; once you know it,"
        " `rm -r /var/lib/keel/damaged` ends this warning",
    ),
    "file-exposed": _critical(
        "{subject} is not secret: {detail}",
        "make it its owner's alone, `chmod 700`; who could read it may have",
    ),
    "etcd-down": _critical(
        "etcd on this node does not serve: {detail}",
        "`journalctl -u etcd`; `keel mesh etcd tend` starts it when it may",
    ),
    "etcd-starting": _warning(
        "etcd on this node is starting and does not serve yet",
        "look again in half a minute: `keel mesh status`; if it stays so, `journalctl -u etcd`",
    ),
    "etcd-unguarded": _critical(
        "etcd on this node was started without keel's guard: it may be no member of the"
        " cluster, or run with other settings than the others",
        "`systemctl restart etcd`",
    ),
    "etcd-unit-changed": _critical(
        "somebody changed how etcd is started: {detail}",
        "take it out of etcd.service, then `systemctl daemon-reload`",
    ),
    "etcd-setting-ignored": _warning(
        "{detail} in a drop-in of etcd.service has no effect: keel sets that itself",
        "take it out: `systemctl edit etcd`",
    ),
    "etcd-no-quorum": _critical(
        "etcd has no leader: {detail}",
        "start the members that are off, or mend their network; etcd goes on by itself",
    ),
    "etcd-auth": _critical(
        "etcd's users are enabled, and it refuses keel: whether it serves cannot be seen,"
        " nobody is brought in or taken out, and no snapshot is taken",
        f"{DISABLE_USERS}; docs/trouble.md says what keeps others out",
    ),
    "etcd-full": _critical(
        "etcd's database on {subject} has reached its quota: the cluster takes no more writes",
        "delete keys that nobody needs, then `keel mesh etcd defrag`: it ends the alarm",
    ),
    "etcd-corrupt": _critical(
        "etcd's data on {subject} is corrupt: the cluster takes no writes",
        "`keel mesh etcd recover --replace` on {subject}; the signer ends the alarm then",
    ),
    "etcd-removed": _critical(
        "this node is no member of the cluster any more",
        "its place is gone: if that was wanted, `keel mesh leave`; if not, `keel mesh etcd"
        " recover --replace` brings it in again, with the others' data",
    ),
    "etcd-voter-silent": _warning(
        "etcd on {subject} does not answer this node",
        "`keel mesh etcd status` on {subject}; `journalctl -u etcd` there",
    ),
    "etcd-no-fault-tolerance": _warning(
        "etcd has no fault tolerance: {detail}",
        "invite another capable node, or make a member capable; `keel mesh etcd form` on the"
        " signer brings the ready ones in",
    ),
    "restored": _critical(
        "this disk was put back or copied: its peers know a later state of it",
        "restore the newest disk. If there is none, run `systemctl stop etcd` and then `keel mesh"
        " etcd recover --replace`",
    ),
    "etcd-still-listed": _warning(
        "etcd still counts {subject}, which was removed from the mesh",
        "bring the voters that are down back: any member's timer takes it out then",
    ),
    "etcd-stranger": _warning(
        "etcd lists {subject}, and no member of the mesh knows it: member {detail}",
        "keel did not add this member. If it is not needed, run"
        ' `eval "$(keel mesh etcd env)"; etcdctl member remove {detail}`',
    ),
    "etcd-unknown-here": _warning(
        "etcd lists {subject}, which this node does not know: member {detail} may be new",
        "`keel mesh sync` fetches what is missing, or says what is in the way",
    ),
    "etcd-update": _warning(
        "etcd-server {detail}", "run `keel mesh etcd upgrade` on one member after the other"
    ),
    "etcd-waits": _warning(
        "etcd: {subject} waits for {detail}", "nothing: the timer goes on by itself"
    ),
    "etcd-failed": _critical(
        "etcd: {subject} failed: {detail}",
        "`keel mesh etcd tend` tries again and says what is wrong",
    ),
    "signer-moved": _warning(
        "{subject} signs now, and this node, which did before, still has the root's key",
        "`keel mesh etcd signer move {subject}` here destroys this copy",
    ),
    "signer-unexported": _warning(
        "this node alone has the key that signs etcd's certificates, and nobody a copy of it",
        "`keel mesh etcd signer export FILE`; keep the file anywhere but on the members",
    ),
    "signer-lost": _critical(
        "the signer, {subject}, was removed: nobody can grant, renew or revoke a certificate"
        " any more; {detail}",
        "`keel mesh etcd signer replace --from PATH` here: an export of its keys, or the"
        " /var/lib/keel/etcd of its disk; without either leave --from out: docs/trouble.md",
    ),
    "snapshot-failed": _warning(
        "{detail}", "`keel mesh etcd backup now` tries again and says what is wrong"
    ),
    "snapshot-not-copied": _warning("{detail}", "`keel mesh etcd backup copy` tries again"),
    "snapshot-copy-unencrypted": _warning(
        "{detail}", "`keel mesh etcd backup copy` names the files and checks again"
    ),
    "certificate-ends": _critical(
        "the {subject} certificate ends {detail}", "`keel mesh etcd tend` renews what is due"
    ),
    "credential-ends": _warning(
        "the certificate of {subject}, which is used elsewhere, ends {detail}",
        "`keel mesh etcd credentials {subject} --out DIR` makes the next one; if nobody uses"
        " it any more, `keel mesh etcd credentials {subject} --revoke`",
    ),
    "credential-command": _warning("{detail}", "the timer runs it again every five minutes"),
    "root-not-valid": _critical(
        "etcd's root is not valid: it {detail}",
        "`keel mesh etcd replace-ca-now --confirm {subject}` on the signer, {subject},"
        " makes a new root; programs on other machines then need new certificates",
    ),
    "root-ends": _warning(
        "etcd's root ends {detail}, and every certificate under it",
        "`keel mesh etcd rotate-ca` on the signer shows how it is replaced",
    ),
    "rotation-waits": _warning(
        "the rotation of etcd's root waits for {subject} since {detail}",
        "`keel mesh etcd rotate-ca` says why; `keel mesh remove` a member that is gone for good",
    ),
    "rotation-open": _warning(
        "etcd trusts two roots since {detail}",
        "`keel mesh etcd rotate-ca drop-old` ends the old one, `keel mesh etcd rotate-ca"
        " rollback` the new one",
    ),
    "tend-silent": _critical(
        "nothing tends etcd on {subject} since {detail}",
        "on {subject}: `keel spec apply` starts keel's timers, and `keel mesh etcd tend` runs a"
        " pass now",
    ),
    "crl-old": _warning(
        "the CRL should have been replaced by {detail}",
        "see whether the signer is up: `keel mesh etcd status`",
    ),
}

ALARMS = {Alarm.FULL: "etcd-full", Alarm.CORRUPT: "etcd-corrupt"}


def of_failure(failure: Failure) -> StatusWarning:
    """The warning for a failing step of the tend: `etcd-failed`, unless its code has its own."""
    own = failure.code in KINDS
    code = failure.code if own else "etcd-failed"
    subject = "" if own else failure.subject
    return warn(code, subject=subject, detail=failure.text, remedy=failure.remedy)


def warn(code: str, *, subject: str = "", detail: str = "", remedy: str = "") -> StatusWarning:
    """`remedy` replaces the table's where the cause has a better one."""
    kind = KINDS[code]
    return StatusWarning(
        code=code,
        severity=kind.severity,
        text=kind.text.format(subject=subject, detail=detail),
        remedy=remedy or kind.remedy.format(subject=subject, detail=detail),
        subject=subject,
    )
