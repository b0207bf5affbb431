"""Which snapshots are kept, and whose turn it is."""

from datetime import UTC, datetime, timedelta
from ipaddress import IPv6Address

from keel.errors import Refused
from keel.mesh.etcd.backup.retention import ETCD_BYTES, Snapshot, last_turn, make_room, surplus
from keel.spec.model import Backup
from tests.raises import raises

NOON = datetime(2026, 3, 1, 12, tzinfo=UTC)
A, B, C = (IPv6Address(f"fd00::{name}") for name in "abc")
GB = 1 << 30


def kept(*sizes):
    """The newest first, a day between two."""
    return [
        Snapshot(taken=NOON - timedelta(days=age), size_bytes=size)
        for age, size in enumerate(sizes)
    ]


def test_the_day_is_shared_out_by_address():
    turns = {one: last_turn({C, A, B}, one, NOON) for one in (A, B, C)}
    assert [turns[one].hour for one in (A, B, C)] == [0, 8, 16]
    assert [NOON - turns[one] < timedelta(days=1) for one in (A, B, C)] == [True] * 3
    assert turns[C].day == 28  # today's is still to come


def test_seven_are_kept_or_as_many_as_the_limit_has_room_for():
    many = kept(*[1] * 9)
    assert surplus(many, Backup()) == tuple(many[7:])
    large = kept(GB, GB, 3 * GB, 1)
    assert surplus(large, Backup()) == tuple(large[2:])
    assert surplus(kept(9 * GB), Backup()) == ()
    assert surplus([], Backup()) == ()


def test_many_of_one_day_cost_no_other_day_its_snapshot():
    """Whoever lost keys may take some before he looks for the one that has them."""
    hours = [Snapshot(taken=NOON - timedelta(hours=age), size_bytes=1) for age in range(6)]
    days = kept(*[1] * 7)[1:]
    assert surplus([*hours, *days], Backup()) == (days[-1], *hours[1:5])


def test_the_oldest_make_room_and_the_newest_never_does():
    old = kept(GB, GB, GB)
    assert make_room(old, GB, 2 * GB + ETCD_BYTES) == ()
    assert make_room(old, GB, 2 * GB) == (old[2],)
    assert make_room(old, GB, GB) == (old[2], old[1])
    with raises(Refused, "snapshot-no-room") as caught:
        make_room(old, GB, 0)
    assert caught.value.summary().endswith("and there are 2048 MB")
