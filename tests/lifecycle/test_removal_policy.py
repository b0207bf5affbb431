"""The pure policy that chooses between a removal, a vote and a block."""

import pytest

from keel.errors import Refused
from keel.mesh.lifecycle import removal_policy
from keel.mesh.lifecycle.removal_policy import Mode, RemovalView
from keel.mesh.membership.record_builder import Right
from keel.mesh.membership.votes import Tally
from keel.mesh.node.pending_change import Means
from keel.record_types import replace
from tests.raises import raises

VIEW = RemovalView(
    is_self=False,
    name="b",
    exact_name="b",
    replace_command="keel mesh replace b",
    right=Right.NONE,
    is_signer=False,
    answers=False,
    blocked=False,
    voted=False,
    listed=False,
)


@pytest.mark.parametrize(
    ("right", "signer", "mode", "means"),
    [
        (Right.ADMITTER, False, Mode.PLAIN, Means.REMOVAL),
        (Right.MUTUAL_ROOTS, False, Mode.PLAIN, Means.REMOVAL),
        (Right.ADMITTER, False, Mode.VOTE, Means.REMOVAL),
        (Right.ADMITTER, False, Mode.LOST, Means.REMOVAL),
        (Right.NONE, False, Mode.PLAIN, Means.BLOCK),
        (Right.NONE, False, Mode.VOTE, Means.VOTE),
        (Right.NONE, False, Mode.LOST, Means.VOTE),
        (Right.ADMITTER, True, Mode.LOST, Means.VOTE),
    ],
)
def test_the_strongest_method_is_chosen_and_a_lost_signer_needs_votes(right, signer, mode, means):
    assert removal_policy.decide(replace(VIEW, right=right, is_signer=signer), mode) is means


@pytest.mark.parametrize(
    ("view", "mode", "rule"),
    [
        (replace(VIEW, is_self=True), Mode.PLAIN, "remove-self"),
        (replace(VIEW, is_signer=True, right=Right.ADMITTER), Mode.PLAIN, "remove-holder"),
        (replace(VIEW, is_signer=True), Mode.VOTE, "remove-holder"),
        (replace(VIEW, is_signer=True, answers=True), Mode.LOST, "remove-holder"),
        (replace(VIEW, answers=True), Mode.LOST, "lost-answers"),
    ],
    ids=["itself", "the signer", "the signer by vote", "a living signer", "one that answers"],
)
def test_a_forbidden_removal_is_refused_by_its_rule(view, mode, rule):
    with raises(Refused, rule):
        removal_policy.decide(view, mode)


def test_the_vote_count_is_described_in_words():
    tally = Tally(voters=1, electorate=3, counts=False, votes=frozenset(), listed=frozenset())
    assert removal_policy.count_text(None) == "no votes counted so far"
    assert removal_policy.count_text(tally) == "1 of 3 votes counted so far, 2 are needed"
    enough = replace(tally, voters=2, counts=True)
    assert removal_policy.count_text(enough) == "2 of 3 votes counted, which is a majority"
