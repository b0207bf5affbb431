"""Roster exchanges, up to the largest roster and the largest records."""

import hashlib

import pytest

from keel.formats import codec
from keel.mesh.channel import exchange
from keel.mesh.channel.exchange import MAX_HASHES, RosterAnswer
from keel.mesh.channel.messages import MAX_MESSAGE_BYTES, MAX_REPLY_BYTES, MESSAGE_KIND
from keel.mesh.membership import roster
from keel.mesh.membership.dsse import Envelope, Signature, encode, payload_type
from keel.mesh.membership.records import KINDS, MAX_RECORD_BYTES, UNKNOWN
from keel.mesh.membership.roster import MAX_BATCH
from keel.values.record_types import replace
from keel.values.types import RecordHash
from tests.cases import cases
from tests.factories_mesh import Mesh
from tests.scale import exchanged, roster_of

MESH = Mesh()
A = MESH.admission("f", "a")
MOST = sum(bound.total for bound in (*KINDS.values(), UNKNOWN))
MESSAGE_FIELDS = 600
"""The size of a message without its body, in bytes."""


def holding(count, size):
    """Return a roster of `count` invalid records of `size` bytes each."""
    held = MESH.roster(A)
    (entry,) = held.entries.values()
    made = {one.record: one for one in (_copy(entry, number, size) for number in range(count))}
    return replace(held, entries=made)


def _copy(entry, number, size):
    record = RecordHash(hashlib.sha256(b"%d" % number).hexdigest())
    return replace(entry, record=record, raw=b"%d" % number + b" " * size)


def sent_size(body):
    signature = Signature(keyid="ab" * 32, sig=bytes(64))
    message = Envelope(
        payloadType=payload_type(MESSAGE_KIND),
        payload=codec.dumps(body) + bytes(MESSAGE_FIELDS),
        signatures=(signature,),
    )
    return len(encode(message))


def test_a_full_roster_fits_into_one_list_of_hashes_and_one_batch():
    assert MOST <= MAX_HASHES
    assert MOST <= MAX_BATCH


@cases(
    "size",
    {
        "as members make them": 900,
        "largest": MAX_RECORD_BYTES,
    },
)
def test_the_largest_rosters_fit_the_channels_messages(size):
    mine, theirs = holding(200, size), holding(MOST, size)
    opened = exchange.reply_to(theirs, exchange.first_request(mine))
    assert opened.have
    assert sent_size(opened) <= MAX_REPLY_BYTES
    told = exchange.next_request(MESH.roster(A), opened)
    assert told is not None
    assert sent_size(exchange.reply_to(theirs, told)) <= MAX_REPLY_BYTES
    lacking = RosterAnswer(digest="other", have=_others(MOST))
    following = exchange.next_request(mine, lacking)
    assert following.records
    assert sent_size(following) <= MAX_MESSAGE_BYTES


def test_a_list_of_more_hashes_than_a_roster_can_have_is_rejected():
    with pytest.raises(ValueError, match="more than"):
        RosterAnswer(digest="other", have=_others(MAX_HASHES + 1))


LARGE = 200
CHANGES = {
    "nothing changed": ((), ()),
    "mine is newer": (("m1",), ()),
    "theirs is newer": ((), ("m7",)),
    "both are newer": (("m1", "m2"), ("m7",)),
    "the founder is": (("f",), ()),
}


@pytest.fixture(scope="module")
def large():
    return roster_of(MESH, LARGE)


def newer(held, names):
    return roster.merge(held, [MESH.said(name, counter=2) for name in names]).roster


@pytest.mark.parametrize(("mine", "theirs"), CHANGES.values(), ids=CHANGES.keys())
def test_two_round_trips_are_enough_whatever_changed(large, mine, theirs):
    done = exchanged(newer(large, mine), newer(large, theirs))
    assert roster.digest(done.mine) == roster.digest(done.theirs)
    assert roster.digest(done.mine) == roster.digest(newer(large, mine + theirs))
    assert done.trips == 1 + bool(mine + theirs)


def test_a_newcomer_fetches_all_of_a_large_roster(large):
    done = exchanged(MESH.roster(), large)
    assert roster.digest(done.mine) == roster.digest(large)


def test_a_member_sends_all_of_a_large_roster_to_a_newcomer(large):
    done = exchanged(large, MESH.roster())
    assert roster.digest(done.theirs) == roster.digest(large)


def test_no_request_follows_when_both_rosters_have_the_same_records(large):
    """A third member sent the missing records during the exchange."""
    listed = RosterAnswer(digest="other", have=roster.offered(large))
    assert exchange.next_request(large, listed) is None


def _others(count):
    return tuple(
        RecordHash(hashlib.sha256(b"other %d" % number).hexdigest()) for number in range(count)
    )
