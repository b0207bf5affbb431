"""Detects a signer that was restored from a backup: its members hold more than it has on disk.

It then signs nothing until keel.mesh.etcd.signer.catch_up has recovered the difference. A
member that cannot prove its claim is ignored for an hour, so a liar costs one pass an hour.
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
from keel.types import SigningKey

TELL = "tell"
TELL_SECONDS = 8.0
IGNORED_SECONDS = 3600.0


class UnprovenClaims(Struct, frozen=True, kw_only=True):
    """/run/keel/doubted.json. The times are monotonic."""

    since: Mapping[SigningKey, float]


def detect(state: State, answers: Mapping[Member, ProbeAnswer]) -> None:
    """Stop signing if a member claims to hold more than this signer. Takes the lock."""
    if not claimants(state, answers):
        return
    with state.locked() as current:  # it may have signed that since `state` was read
        doubted = load_claims(state.host)
        if any(member.key not in doubted for member in claimants(current, answers)):
            suspend_signing(state.host)


def claimants(state: State, answers: Mapping[Member, ProbeAnswer]) -> list[Member]:
    """The members that report something this signer does not remember signing."""
    authority = state.authority
    if authority is None:
        return []
    roots = bundle.fingerprints(state.roots or (authority.certificate,))
    epoch, crl = state.bootstrap_log.epoch, state.crl
    number = math.inf if crl is None else crl.number  # a missing CRL proves nothing
    serials = {None, *(line.serial for line in state.ledger.lines)}
    return [
        member
        for member, reply in answers.items()
        if reply.root in roots
        and (reply.epoch > epoch or reply.crl_number > number or reply.intermediate not in serials)
    ]


def suspend_signing(host: Host, *, giver: SigningKey | None = None) -> None:
    """Stop signing until the members were asked. Hold the lock."""
    if files.load_restored(host) is None:
        host.save(host.paths.signer_restored, Restored(since=host.clock.now(), giver=giver))


def load_claims(host: Host) -> dict[SigningKey, float]:
    """The members whose claims are ignored now, and since when."""
    hint = store.load_hint(host, UnprovenClaims, host.paths.unproven_claims)
    since, now = hint.since if hint else {}, host.clock.monotonic()
    return {key: then for key, then in since.items() if 0 <= now - then < IGNORED_SECONDS}


def ignore_claims(host: Host, members: Iterable[Member]) -> None:
    if claims := {member.key: host.clock.monotonic() for member in members}:
        hint = UnprovenClaims(since=load_claims(host) | claims)
        store.save_hint(host, host.paths.unproven_claims, hint)
