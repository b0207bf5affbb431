"""Counts the votes to remove a member. Only earlier releases cast votes (keel.formats.old_formats).

Invariants:
* (V1) A vote is valid if its electorate lists only standing admissions. The electorate must include
  the voter, the subject, and the whole chain from the founder to each listed key.
* The votes on a subject are a majority if, for some set of them, the voters are more than half of
  the union of their electorates.
* (V2) Such sets are searched within each electorate, and within the union of every two electorates.
  Further votes only add sets, so a majority is never lost. A majority that needs three different
  electorates is not found.
* A vote stays valid after its voter was removed, as long as the voter's admission stands.
* (V3) A ballot is a vote that also names departed members. Those that are in fact removed do not
  count in its electorate.
"""

from collections import defaultdict
from collections.abc import Callable, Collection
from itertools import combinations

from msgspec import Struct

from keel.mesh.membership.majority import is_majority
from keel.mesh.membership.records import Admission, Ballot, Vote
from keel.mesh.membership.roster import Roster
from keel.mesh.membership.validation import VerifiedRecord
from keel.values.types import RecordHash, SigningKey


class Tally(Struct, frozen=True, kw_only=True):
    """The result of the votes on one subject. `voters` of `electorate` is the best ratio found.

    `votes` are the votes that form a majority, or all valid votes if there is no majority. `listed`
    are the subject's records that those votes list as standing.
    """

    voters: int
    electorate: int
    counts: bool
    votes: frozenset[RecordHash]
    listed: frozenset[RecordHash]


class _ValidVote(Struct, frozen=True):
    """A valid vote, with sets of keys as bit masks.

    The masks are for speed. A hostile member can send hundreds of electorates, and each of them is
    compared with the union of every two (V2).
    """

    record: RecordHash
    listed: tuple[RecordHash, ...]
    voter: int
    electorate: int


def count(
    roster: Roster,
    stands: Callable[[VerifiedRecord], bool],
    *,
    removed: Collection[SigningKey] = (),
    only: Collection[RecordHash] | None = None,
) -> dict[SigningKey, Tally]:
    """Return the tally for each key that has a valid vote against it (V1).

    `removed` are the keys that are known to be removed (V3). With `only`, other votes are ignored.
    """
    founder = roster.founding.genesis.ed25519
    genesis = roster.founding.record
    admitted = {genesis: founder}
    admitter = {genesis: founder}
    for record, entry in roster.entries.items():
        if isinstance(entry.body, Admission) and stands(entry):
            admitted[record] = entry.body.ed25519
            admitter[record] = entry.signer
    bits = {key: 1 << position for position, key in enumerate(roster.distance)}
    ballots = defaultdict(list)
    for entry in roster.entries.values():
        vote = entry.body
        if not isinstance(vote, Vote) or not {genesis} <= set(vote.electorate) <= admitted.keys():
            continue
        if only is not None and entry.record not in only:
            continue
        keys = {admitted[record] for record in vote.electorate}
        if {vote.voter, vote.subject, *(admitter[record] for record in vote.electorate)} <= keys:
            if isinstance(vote, Ballot):
                keys -= set(vote.departed).intersection(removed) - {vote.voter, vote.subject}
            electorate = sum(bits[key] for key in keys)
            ballot = _ValidVote(entry.record, vote.standing, bits[vote.voter], electorate)
            ballots[vote.subject].append(ballot)
    return {subject: _tally(ballots[subject]) for subject in sorted(ballots)}


def _tally(ballots: list[_ValidVote]) -> Tally:
    voters_of: dict[int, int] = defaultdict(int)
    for ballot in ballots:
        voters_of[ballot.electorate] |= ballot.voter
    all_voters = len({ballot.voter for ballot in ballots})
    pairs = (a | b for a, b in combinations(voters_of, 2))
    # Skip unions in which even all voters are no majority. A few votes can create very many.
    unions = voters_of.keys() | {union for union in pairs if 2 * all_voters > union.bit_count()}
    sufficient: set[int] = set()
    best = (0.0, 0, 0)
    for union in unions:
        inside = [electorate for electorate in voters_of if electorate | union == union]
        voted = 0
        for electorate in inside:
            voted |= voters_of[electorate]
        voters = voted.bit_count()
        size = union.bit_count()
        best = max(best, (voters / size, voters, size))
        if is_majority(voters, of=size):
            sufficient.update(inside)
    counted = [ballot for ballot in ballots if ballot.electorate in sufficient] or ballots
    return Tally(
        voters=best[1],
        electorate=best[2],
        counts=bool(sufficient),
        votes=frozenset(ballot.record for ballot in counted),
        listed=frozenset(record for ballot in counted for record in ballot.listed),
    )
