"""An invite's phases, limits and expiry."""

from datetime import timedelta

import pytest

from keel.formats import codec
from keel.mesh.invite.invite_state import (
    LIFE,
    InvitePhase,
    InviteState,
    cancel_invite,
    claimed_members,
    find_invite,
    may_forget,
    new_invite,
)
from keel.results.errors import BadValue, Refused
from keel.values import record_types
from keel.values.types import InviteId
from tests.cases import cases
from tests.channelkit import (
    CLAIMED_ADDRESS,
    INVITE,
    KEYS,
    MESH,
    NOW,
    PREFIX,
    SECRET,
    claim,
    claimed,
    invite,
    keys_of,
    seed,
)
from tests.raises import raises

SOON = NOW + timedelta(minutes=5)
LATE = NOW + LIFE

UNUSED = invite()
CLAIMED = claimed()
SPENT = record_types.replace(CLAIMED, phase=InvitePhase.SPENT, closed=SOON)
EXPIRED = record_types.replace(UNUSED, phase=InvitePhase.EXPIRED, closed=LATE)
CANCELLED = cancel_invite(UNUSED, SOON)


def test_a_new_invite_is_unused_has_its_own_address_and_lives_a_day():
    assert UNUSED.phase is InvitePhase.UNUSED
    assert UNUSED.expires - UNUSED.made == timedelta(hours=24)
    assert UNUSED.address == KEYS.address == keys_of(UNUSED).address


def test_no_repr_of_a_record_shows_the_secret():
    assert repr(SECRET.reveal()) not in repr(CLAIMED)
    assert "secret" not in repr(CLAIMED)


def test_the_record_survives_its_file_with_fields_of_a_later_version():
    raw = codec.dumps(record_types.replace(CLAIMED, extra={"later": [1]}))
    assert codec.loads(
        InviteState, raw, max_bytes=len(raw), unknown=codec.Unknown.KEEP
    ) == record_types.replace(CLAIMED, extra={"later": [1]})
    assert (
        codec.dumps(codec.loads(InviteState, raw, max_bytes=len(raw), unknown=codec.Unknown.KEEP))
        == raw
    )
    with pytest.raises(BadValue):
        codec.loads(InviteState, b"{}", max_bytes=len(raw), unknown=codec.Unknown.KEEP)


def test_at_most_sixteen_invites_are_open_and_closed_ones_do_not_count():
    def one_more(others):
        return new_invite(
            others, invite=INVITE, secret=seed("x"), mesh=MESH, prefix=PREFIX, now=SOON
        )

    some = [invite(number) for number in range(15)]
    assert one_more([*some, SPENT, EXPIRED, CANCELLED]).phase is InvitePhase.UNUSED
    with raises(Refused, "invite-too-many"):
        one_more([*some, CLAIMED])


@cases(
    "life",
    {
        "none": timedelta(0),
        "more than a day": timedelta(hours=25),
    },
)
def test_an_invites_life_is_bounded(life):
    with raises(Refused, "invite-life"):
        new_invite((), invite=INVITE, secret=SECRET, mesh=MESH, prefix=PREFIX, now=NOW, life=life)


MADE = tuple(
    record_types.replace(UNUSED, invite=InviteId(id.ljust(32, "0")))
    for id in ("ab1", "ab2", "ab21")
)


@cases(
    "text, found",
    {
        "the start of one": ("ab1", MADE[0]),
        "no ID": ("a b", None),
        "a whole one": (MADE[1].invite, MADE[1]),
        "as long as it takes": ("ab21", MADE[2]),
    },
)
def test_an_invite_is_named_by_the_start_of_its_id(text, found):
    if found is not None:
        assert find_invite(MADE, text) == found
        return
    with raises(Refused, "invite-unknown"):
        find_invite(MADE, text)


def test_an_ambiguous_id_is_refused_with_the_matching_invites():
    with raises(Refused, "invite-ambiguous") as caught:
        find_invite(MADE, "ab2")
    assert [one.invite in caught.value.summary() for one in MADE] == [False, True, True]


@cases(
    "state",
    {
        "spent": SPENT,
        "expired": EXPIRED,
        "cancelled": CANCELLED,
    },
)
def test_a_closed_invite_is_not_cancelled(state):
    with raises(Refused, "invite-closed"):
        cancel_invite(state, SOON)


@cases(
    "state, ended",
    {"spent": (SPENT, SOON), "cancelled": (CANCELLED, SOON), "unused": (UNUSED, LATE)},
)
def test_an_invite_is_deleted_a_day_after_it_closes_or_expires(state, ended):
    day = timedelta(hours=24)
    assert not may_forget(state, ended + day - timedelta(seconds=1))
    assert may_forget(state, ended + day)


def test_the_expected_members_are_the_unexpired_claims():
    states = [invite(1), claimed(2), SPENT, EXPIRED, CANCELLED]
    assert claimed_members(states, SOON) == {CLAIMED_ADDRESS: claim()}
    assert claimed_members(states, LATE) == {}
