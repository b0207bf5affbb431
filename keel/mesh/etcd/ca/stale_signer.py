"""Detects that the signer's disk is out of date, for example after a restore from a backup.

Invariants:
(M1) The signer stores what it signs before sending it. So a member that has a higher epoch, a
     higher CRL number or an unknown intermediate certificate shows that the signer's disk is old.
(M2) Such a report suspends signing until keel.mesh.etcd.signer.catch_up has finished. The
     suspension is stored on disk, so it survives a reboot.
(M3) A member that could not prove its report is ignored for an hour, or until the next boot. So a
     member that lies suspends signing for one pass per hour.
"""

import math
from collections.abc import Iterable, Mapping

from msgspec import Struct

from keel.mesh.etcdmsg import ProbeAnswer
from keel.mesh.etcdpki import bundle
from keel.mesh.etcdstate import Restored, files
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.members import Member
from keel.mesh.node import store
from keel.ports import Host
from keel.values.types import SigningKey

TELL = "tell"
TELL_SECONDS = 8.0
IGNORED_SECONDS = 3600.0


class UnprovenClaims(Struct, frozen=True, kw_only=True):
    """The content of /run/keel/doubted.json. The times are from the monotonic clock."""

    since: Mapping[SigningKey, float]


def detect(state: State, answers: Mapping[Member, ProbeAnswer]) -> None:
    """Suspend signing if a member reports something that the signer lacks. Takes the lock."""
    if not claimants(state, answers):
        return
    with state.locked() as current:  # The signer may have signed since `state` was read.
        ignored = load_claims(state.host)
        if any(member.key not in ignored for member in claimants(current, answers)):
            suspend_signing(state.host)


def claimants(state: State, answers: Mapping[Member, ProbeAnswer]) -> list[Member]:
    """Return the members that report something that is not on this signer's disk (M1)."""
    authority = state.authority
    if authority is None:
        return []
    roots = bundle.fingerprints(state.roots or (authority.certificate,))
    epoch = state.bootstrap_log.epoch
    crl = state.crl
    number = math.inf if crl is None else crl.number  # a missing CRL proves nothing
    serials = {None, *(line.serial for line in state.ledger.lines)}
    return [
        member
        for member, reply in answers.items()
        if reply.root in roots
        and (reply.epoch > epoch or reply.crl_number > number or reply.intermediate not in serials)
    ]


def suspend_signing(host: Host, *, giver: SigningKey | None = None) -> None:
    """Suspend signing until the signer has caught up (M2). The caller holds the lock.

    `giver` is the previous signer, if that member handed over its files.
    """
    if files.load_restored(host) is None:
        host.save(host.paths.signer_restored, Restored(since=host.clock.now(), giver=giver))


def load_claims(host: Host) -> dict[SigningKey, float]:
    """Return the members whose reports are ignored, each with the start of that period (M3)."""
    unproven = store.load_optional(host, UnprovenClaims, host.paths.unproven_claims)
    since = unproven.since if unproven else {}
    now = host.clock.monotonic()
    return {key: then for key, then in since.items() if 0 <= now - then < IGNORED_SECONDS}


def ignore_claims(host: Host, members: Iterable[Member]) -> None:
    if claims := {member.key: host.clock.monotonic() for member in members}:
        unproven = UnprovenClaims(since=load_claims(host) | claims)
        store.save_optional(host, host.paths.unproven_claims, unproven)
