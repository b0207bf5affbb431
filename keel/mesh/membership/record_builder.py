"""Builds and signs removals and recovery keys, and decides which member may remove which."""

from datetime import datetime
from enum import StrEnum

from keel.mesh.membership import dsse
from keel.mesh.membership.key_pairs import SigningPair
from keel.mesh.membership.records import (
    ADMISSION,
    KEY_REMOVAL,
    RECOVERY_KEY,
    REMOVAL,
    FileRef,
    KeyRemoval,
    RecoveryKey,
    Removal,
    SelfRecord,
)
from keel.mesh.membership.resolver import resolve
from keel.mesh.membership.roster import Roster
from keel.values.types import Nonce, RecordHash, SigningKey, WgKey


class Right(StrEnum):
    """Why a member may remove another member from the mesh."""

    SUBJECT = "subject"
    ADMITTER = "admitter"
    MUTUAL_ROOTS = "mutual-roots"
    RECOVERY_KEY = "recovery-key"
    NONE = "none"


def right_to_remove(roster: Roster, author: SigningKey, subject: SigningKey) -> Right:
    if author == subject:
        return Right.SUBJECT
    resolution = resolve(roster)
    if subject in resolution.live and author == resolution.remover(subject):
        return Right.ADMITTER
    if _mutual_roots(roster, author, subject):
        return Right.MUTUAL_ROOTS
    return Right.NONE


def new_removal(
    roster: Roster, pair: SigningPair, subject: SigningKey, *, now: datetime, nonce: Nonce
) -> dsse.Envelope:
    body = Removal(
        mesh=roster.mesh,
        subject=subject,
        standing=_standing_records(roster, subject),
        grounds=_mutual_roots(roster, pair.public, subject),
        removed_by=pair.public,
        time=now,
        nonce=nonce,
    )
    return dsse.seal(REMOVAL, body, pair)


def new_key_removal(
    roster: Roster, pair: SigningPair, recovery: SigningPair, subject: SigningKey, *, now: datetime
) -> dsse.Envelope:
    body = KeyRemoval(
        mesh=roster.mesh,
        ed25519=pair.public,
        key=recovery.public,
        subject=subject,
        standing=_standing_records(roster, subject),
        time=now,
    )
    return dsse.seal(KEY_REMOVAL, body, pair, recovery)


def new_recovery_key(
    roster: Roster,
    pair: SigningPair,
    previous: SigningPair | None,
    *,
    key: SigningKey,
    sealing: WgKey,
    recipient: str,
    seed: FileRef,
    now: datetime,
) -> dsse.Envelope:
    """Without the `previous` key's signature, the record counts only if `pair` is the senior's."""
    resolution = resolve(roster)
    keys = resolution.recovery.keys
    counting = {record for records in resolution.removed.values() for record in records}
    body = RecoveryKey(
        mesh=roster.mesh,
        ed25519=pair.public,
        key=key,
        sealing=sealing,
        recipient=recipient,
        seed=seed,
        previous=keys[-1].key if keys else None,
        handed_over=previous is not None,
        settled=() if keys else tuple(sorted(counting)),
        time=now,
    )
    return dsse.seal(RECOVERY_KEY, body, *filter(None, (pair, previous)))


def senior_member(roster: Roster) -> SigningKey:
    """Return the member that may create a recovery key without the previous one."""
    resolution = resolve(roster)
    return min(resolution.live, key=resolution.seniority)


def _standing_records(roster: Roster, subject: SigningKey) -> tuple[RecordHash, ...]:
    """Return the subject's records that stay valid: its admissions, and whatever counts now."""
    resolution = resolve(roster)
    counting = {record for records in resolution.removed.values() for record in records}
    counting |= {
        record for record, entry in roster.entries.items() if entry.body in resolution.recovery.keys
    }
    return tuple(
        record
        for record, entry in sorted(roster.entries.items())
        if entry.signer == subject and (entry.kind == ADMISSION or record in counting)
    )


def _mutual_roots(roster: Roster, author: SigningKey, subject: SigningKey) -> tuple[bytes, ...]:
    """Return the two self records in which each lists the other as a trust root, or nothing."""
    trusts = {
        (entry.signer, root): entry.raw
        for entry in roster.entries.values()
        if isinstance(entry.body, SelfRecord)
        for root in entry.body.roots
    }
    ours = trusts.get((author, subject))
    theirs = trusts.get((subject, author))
    return (ours, theirs) if ours and theirs else ()
