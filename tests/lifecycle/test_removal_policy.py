"""The pure policy that chooses between a removal and a block."""

import pytest

from keel.mesh.lifecycle import removal_policy
from keel.mesh.lifecycle.removal_policy import RemovalView
from keel.mesh.membership.record_builder import Right
from keel.mesh.node.pending_change import Means
from keel.results.errors import Refused
from keel.values.record_types import replace
from tests.raises import raises

VIEW = RemovalView(
    is_self=False,
    name="b",
    exact_name="b",
    replace_command="keel mesh replace b",
    right=Right.NONE,
    is_signer=False,
    blocked=False,
    listed=False,
)


@pytest.mark.parametrize(
    ("right", "signer", "means"),
    [
        (Right.ADMITTER, False, Means.REMOVAL),
        (Right.MUTUAL_ROOTS, False, Means.REMOVAL),
        (Right.RECOVERY_KEY, True, Means.REMOVAL),
        (Right.NONE, False, Means.BLOCK),
    ],
)
def test_the_strongest_method_is_chosen(right, signer, means):
    assert removal_policy.decide(replace(VIEW, right=right, is_signer=signer)) is means


@pytest.mark.parametrize(
    ("view", "rule"),
    [
        (replace(VIEW, is_self=True), "remove-self"),
        (replace(VIEW, is_signer=True, right=Right.ADMITTER), "remove-holder"),
        (replace(VIEW, is_signer=True), "remove-holder"),
    ],
    ids=["itself", "the signer by its inviter", "a block of the signer"],
)
def test_a_forbidden_removal_is_refused_by_its_rule(view, rule):
    with raises(Refused, rule):
        removal_policy.decide(view)
