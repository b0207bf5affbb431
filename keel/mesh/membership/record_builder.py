"""Builds and signs removals and votes, and decides which member may remove which."""

from datetime import datetime
from enum import StrEnum

from keel.mesh.membership import dsse
from keel.mesh.membership.key_pairs import SigningPair
from keel.mesh.membership.records import ADMISSION, REMOVAL, VOTE, Removal, SelfRecord, Vote
from keel.mesh.membership.resolver import resolve
from keel.mesh.membership.roster import Roster
from keel.types import Nonce, RecordHash, SigningKey


class Right(StrEnum):
    """Why a member may remove another member from the mesh. With NONE, votes are needed."""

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
    """Return the voter's vote on the subject, if it was cast among the current members.

    An earlier vote is ignored. If members have left since, it may never become part of a majority.
    """
    wanted = (voter, subject, _electorate(roster))
    for entry in roster.entries.values():
        vote = entry.body
        if isinstance(vote, Vote) and (vote.voter, vote.subject, vote.electorate) == wanted:
            return entry.raw
    return None


def majority_is_possible(roster: Roster, subject: SigningKey) -> bool:
    """Return whether the subject would be removed if all other members voted.

    The electorate includes the subject, and removed members that admitted a current member.
    """
    voted = {vote.voter for vote in roster.bodies(Vote) if vote.subject == subject}
    voters = (resolve(roster).live | voted) - {subject}
    return 2 * len(voters) > len(_electorate(roster))


def _electorate(roster: Roster) -> tuple[RecordHash, ...]:
    """Return the genesis, and the admissions on the chains to all current members."""
    resolution = resolve(roster)
    chains = {entry.record for key in resolution.live for entry in resolution.chain(key)}
    return tuple(sorted({roster.founding.record, *chains}))


def _standing_records(roster: Roster, subject: SigningKey) -> tuple[RecordHash, ...]:
    """Return the subject's records that stay valid: its admissions, and its counting removals."""
    counting = {record for records in resolve(roster).removed.values() for record in records}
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
