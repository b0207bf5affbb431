"""Signs removals and votes, and says who has the right to remove whom."""

from datetime import datetime
from enum import StrEnum

from keel.mesh.membership import dsse
from keel.mesh.membership.key_pairs import SigningPair
from keel.mesh.membership.records import ADMISSION, REMOVAL, VOTE, Removal, SelfRecord, Vote
from keel.mesh.membership.resolver import resolve
from keel.mesh.membership.roster import Roster
from keel.types import Nonce, RecordHash, SigningKey


class Right(StrEnum):
    """Why a member may remove another from the whole mesh. With NONE it takes votes."""

    SUBJECT = "subject"
    ADMITTER = "admitter"
    MUTUAL_ROOTS = "mutual-roots"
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


def new_vote(
    roster: Roster, pair: SigningPair, subject: SigningKey, *, now: datetime, nonce: Nonce
) -> dsse.Envelope:
    body = Vote(
        mesh=roster.mesh,
        subject=subject,
        standing=_standing_records(roster, subject),
        electorate=_electorate(roster),
        voter=pair.public,
        time=now,
        nonce=nonce,
    )
    return dsse.seal(VOTE, body, pair)


def current_vote(roster: Roster, voter: SigningKey, subject: SigningKey) -> bytes | None:
    """The voter's vote among today's members. One from before others left may never suffice."""
    wanted = (voter, subject, _electorate(roster))
    for entry in roster.entries.values():
        vote = entry.body
        if isinstance(vote, Vote) and (vote.voter, vote.subject, vote.electorate) == wanted:
            return entry.raw
    return None


def _electorate(roster: Roster) -> tuple[RecordHash, ...]:
    resolution = resolve(roster)
    chains = {entry.record for key in resolution.live for entry in resolution.chain(key)}
    return tuple(sorted({roster.founding.record, *chains}))


def _standing_records(roster: Roster, subject: SigningKey) -> tuple[RecordHash, ...]:
    """What stays valid of the subject's records: its admissions, and its removals that count."""
    counting = {record for records in resolve(roster).removed.values() for record in records}
    return tuple(
        record
        for record, entry in sorted(roster.entries.items())
        if entry.signer == subject and (entry.kind == ADMISSION or record in counting)
    )


def _mutual_roots(roster: Roster, author: SigningKey, subject: SigningKey) -> tuple[bytes, ...]:
    """The self records in which the two list each other as trust roots, if both do."""
    trusts = {
        (entry.signer, root): entry.raw
        for entry in roster.entries.values()
        if isinstance(entry.body, SelfRecord)
        for root in entry.body.roots
    }
    ours, theirs = trusts.get((author, subject)), trusts.get((subject, author))
    return (ours, theirs) if ours and theirs else ()
