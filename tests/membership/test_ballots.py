"""Ballots leave removed members out of the electorate."""

from keel.mesh.membership import dsse
from keel.mesh.membership.records import BALLOT
from keel.mesh.membership.resolver import resolve
from tests.earlier_release import new_vote
from tests.factories_mesh import at, key, nonce, pair
from tests.membership.recovery_kit import MESH, ballot, names_key, outcome

admits, removes = MESH.admission, MESH.removal
A, B, C = (admits("f", name, minutes=minute) for minute, name in enumerate("abc", 1))
X, Y = admits("a", "x"), admits("a", "y")
ALL = [A, B, C, X, Y]
LEFT = [removes("f", "f", standing=[A, B, C]), removes("a", "a", standing=[X, Y])]
"""b, c, x and y remain. f and a are on their chains, so a vote lists six keys."""


def announced():
    """The self records of the four members."""
    return [MESH.said(name) for name in "bcxy"]


def cast(raws, voters, subject="y"):
    held = MESH.roster(*raws)
    return [
        dsse.encode(new_vote(held, pair(by), key(subject), now=at(5), nonce=nonce()))
        for by in voters
    ]


def tally(raws, subject="y"):
    found = resolve(MESH.roster(*raws)).tallies[key(subject)]
    return found.voters, found.electorate


def kinds(raws):
    return {MESH.entry(raw).kind for raw in raws}


def test_three_of_four_members_are_a_majority_although_two_inviters_are_gone():
    raws = [*ALL, *LEFT, *announced()]
    votes = cast(raws, "bcx")
    assert kinds(votes) == {BALLOT}
    assert outcome(*raws, *votes[:2]) == ("bcxy", None)
    assert outcome(*raws, *votes) == ("bcx", None)
    assert tally([*raws, *votes]) == (3, 4)


def test_a_plain_vote_is_cast_again_when_the_inviters_are_gone():
    raws = [*ALL, *announced()]
    raws += cast(raws, "bcx")
    raws += LEFT
    assert tally(raws) == (3, 6)
    raws += cast(raws, "b")
    assert outcome(*raws, *cast(raws, "cx")) == ("bcx", None)


def test_a_member_that_is_not_removed_counts_although_a_ballot_calls_it_departed():
    votes = [ballot(voter, "y", ALL, departed="fax") for voter in "bc"]
    assert tally([*ALL, *votes]) == (2, 6)
    assert tally([*ALL, *LEFT, *votes]) == (2, 4)


def test_a_removed_voter_counts_in_its_own_electorate():
    votes = [ballot(voter, "y", ALL, departed="fa") for voter in "fab"]
    assert outcome(*ALL, *LEFT, *votes) == ("bcxy", None)


def test_a_member_that_was_voted_out_is_left_out_of_the_next_vote():
    raws = [*ALL, *announced(), MESH.said("a")]
    for subject, voters in (("f", "abcx"), ("a", "bcx"), ("y", "bcx")):
        raws += cast(raws, voters, subject)
    assert outcome(*raws) == ("bcx", None)


def test_ballots_count_in_a_mesh_with_a_recovery_key_only_if_they_are_settled():
    raws = [*ALL, *LEFT, *announced()]
    votes = cast(raws, "bcx")
    assert outcome(*raws, *votes, names_key("b", "K", settled=votes)) == ("bcx", "K")
    assert outcome(*raws, *votes, names_key("b", "K")) == ("bcxy", "K")
