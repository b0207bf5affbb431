"""Which snapshots are kept, and when each member takes its daily snapshot."""

from datetime import UTC, datetime, timedelta
from ipaddress import IPv6Address

from keel.mesh.etcd.backup.retention import ETCD_BYTES, Snapshot, last_turn, make_room, surplus
from keel.results.errors import Refused
from keel.spec.model import Backup
from tests.raises import raises

NOON = datetime(2026, 3, 1, 12, tzinfo=UTC)
A, B, C = (IPv6Address(f"fd00::{name}") for name in "abc")
GB = 1 << 30


def kept(*sizes):
    """Return snapshots of these sizes, one day apart, with the newest first."""
    return [
        Snapshot(taken=NOON - timedelta(days=age), size_bytes=size)
        for age, size in enumerate(sizes)
    ]


def test_the_members_snapshots_are_spread_over_the_day_by_address():
    turns = {one: last_turn({C, A, B}, one, NOON) for one in (A, B, C)}
    assert [turns[one].hour for one in (A, B, C)] == [0, 8, 16]
    assert [NOON - turns[one] < timedelta(days=1) for one in (A, B, C)] == [True] * 3
    assert turns[C].day == 28  # C's turn today is later.


def test_seven_snapshots_are_kept_unless_they_exceed_the_size_limit():
    many = kept(*[1] * 9)
    assert surplus(many, Backup()) == tuple(many[7:])
    large = kept(GB, GB, 3 * GB, 1)
    assert surplus(large, Backup()) == tuple(large[2:])
    assert surplus(kept(9 * GB), Backup()) == ()
    assert surplus([], Backup()) == ()


def test_many_snapshots_of_one_day_do_not_displace_other_days():
    """An operator who lost keys may take several snapshots before looking for an older one."""
    hours = [Snapshot(taken=NOON - timedelta(hours=age), size_bytes=1) for age in range(6)]
    days = kept(*[1] * 7)[1:]
    assert surplus([*hours, *days], Backup()) == (days[-1], *hours[1:5])


def test_the_oldest_snapshots_are_deleted_for_space_but_never_the_newest():
    old = kept(GB, GB, GB)
    assert make_room(old, GB, 2 * GB + ETCD_BYTES) == ()
    assert make_room(old, GB, 2 * GB) == (old[2],)
    assert make_room(old, GB, GB) == (old[2], old[1])
    with raises(Refused, "snapshot-no-room") as caught:
        make_room(old, GB, 0)
    assert caught.value.summary().endswith("Only 2048 MB would be free without the old snapshots")
