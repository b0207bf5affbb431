"""The limits for each member and kind of message."""

from contextlib import ExitStack

import pytest

from keel.mesh.channel.limits import Bound, ConcurrencyLimits, Rate
from keel.results.errors import Refused
from tests.cases import cases

OFTEN = Rate(per_second=100.0, burst=100)
BOUND = Bound(at_once=2, rate=OFTEN)


def rule_of(turns, kind, member, bound=BOUND, now=0.0):
    """Return "taken" if the request gets a slot, or else the rule of the refusal."""
    try:
        with turns.taken(kind, member, bound, now):
            return "taken"
    except Refused as error:
        return error.rule


@cases(
    "under_way, kind, member, found",
    {
        "nothing under way": ([], "k", "b", "taken"),
        "its own": (["b"], "k", "b", "channel-busy"),
        "another's": (["c"], "k", "b", "taken"),
        "two others'": (["c", "d"], "k", "b", "channel-busy"),
        "of another kind": (["b", "c"], "other", "b", "taken"),
    },
)
def test_concurrent_requests_are_limited_per_member_and_per_kind(under_way, kind, member, found):
    turns = ConcurrencyLimits()
    with ExitStack() as stack:
        for each in under_way:
            stack.enter_context(turns.taken("k", each, BOUND, 0.0))
        assert rule_of(turns, kind, member) == found
    assert rule_of(turns, kind, member) == "taken"


def test_a_slot_is_released_after_an_error():
    turns = ConcurrencyLimits()
    with pytest.raises(ZeroDivisionError), turns.taken("k", "b", BOUND, 0.0):
        raise ZeroDivisionError
    assert rule_of(turns, "k", "b") == "taken"


def test_a_kind_without_a_limit_allows_many_concurrent_requests():
    turns = ConcurrencyLimits()
    with ExitStack() as stack:
        for _ in range(50):
            stack.enter_context(turns.taken("k", "b", Bound(rate=OFTEN), 0.0))


def test_the_rate_is_counted_per_member_and_per_kind():
    turns, bound = ConcurrencyLimits(), Bound(rate=Rate(per_second=0.5, burst=2))
    found = [rule_of(turns, "k", "b", bound) for _ in range(3)]
    assert found == ["taken", "taken", "channel-often"]
    assert rule_of(turns, "k", "c", bound) == rule_of(turns, "other", "b", bound) == "taken"
    assert rule_of(turns, "k", "b", bound, now=2.0) == "taken"
