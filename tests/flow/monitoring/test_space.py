"""The warnings that come before a full database or a full disk."""

from contextlib import suppress

import pytest

from keel.mesh.monitoring.alerting.alert_watch import load_alerts
from keel.results.errors import EtcdError
from keel.values.types import LOCALHOST
from tests.cases import cases
from tests.flow.arranged import given
from tests.flow.etcd.quota_kit import MB, apply, follow
from tests.flow.faults.full_disk import Refusing, Trouble
from tests.flow.growing import three_voters
from tests.flow.held import codes, status_json, warned
from tests.flow.monitoring.warning_causes_kit import hint_of, type_hint

world = given(three_voters)

FILLS, LOW = "etcd-fills", "disk-low"


def use(world, percent, *, file=0):
    """Let the data take this share of the default quota, in a file of at least `file` percent."""
    world.etcd.used = percent * 256 * MB // 100 + 1
    world.etcd.free = dict.fromkeys("abc", max(0, file - percent) * 256 * MB // 100)


def later(world, minutes):
    world.net.clock.leap(minutes * 60 - 30)
    world.net.clock.sleep(30)
    world.timers(*"abc", seconds=1.0)


def events(world, code, name="a"):
    return [past.event for past in load_alerts(world.host(name)).history if past.code == code]


def test_a_nearly_full_database_raises_one_alert_at_once_and_the_hint_ends_it(world):
    use(world, 79)
    assert codes(world) == []
    use(world, 91)
    later(world, 5)
    assert events(world, FILLS) == ["raised"]
    world.etcd.history = 200 * MB  # The operator deletes keys, which only a compaction frees.
    type_hint(world, "b", FILLS, "mesh etcd defrag")
    later(world, 5)
    assert (codes(world), events(world, FILLS)) == ([], ["raised", "closed"])


def sync(world):
    world.net.clock.sleep(60)
    world.sync("a")
    world.settle()


def test_the_next_sync_notices_a_nearly_full_database(world):
    sync(world)
    use(world, 91)
    sync(world)
    assert events(world, FILLS) == ["raised"]


def test_the_next_sync_notices_that_a_full_database_takes_writes_again(world):
    process = world.etcd.processes["a"]
    process.cluster.full.add(process.member)
    sync(world)
    assert events(world, "etcd-full") == ["raised"]
    process.cluster.full.clear()
    sync(world)
    assert not [alert for alert in load_alerts(world.host("a")).open if alert.is_present]


def test_the_alert_stays_open_while_the_size_cannot_be_seen(world):
    use(world, 91)
    later(world, 5)
    world.etcd.guards["a"] = lambda: False
    world.off("a")
    world.boot("a")
    later(world, 5)
    assert FILLS not in codes(world, "a")
    assert events(world, FILLS) == ["raised"]


def test_a_full_database_does_not_resolve_the_alert(world):
    use(world, 91)
    later(world, 5)
    use(world, 100)
    with suppress(EtcdError):
        world.host("a").etcd_at(LOCALHOST).put(b"key", b"value")
    later(world, 5)
    assert (events(world, FILLS), set(events(world, "etcd-full"))) == (["raised"], {"raised"})


@pytest.mark.simulated_hours
def test_a_power_cut_does_not_resolve_the_alert_about_that_member_s_disk(world):
    world.net.nodes["c"].machine.free = 400 * MB
    for _ in range(3):
        later(world, 5)
    assert events(world, LOW) == ["raised"]
    world.off("c")
    for _ in range(2):
        world.net.clock.leap(300)
        world.timers(*"ab", seconds=1.0)
    assert LOW not in codes(world, "a")
    assert events(world, LOW) == ["raised"]


@pytest.mark.simulated_hours
@cases(
    "hour, expected",
    {
        "a swing": ((45, 55, 65, 75, 82, 88), []),
        "a swing with short pauses": ((75, 78, 81, 83, 85, 88), []),
        "lasting data": ((81, 82, 83) * 2, ["raised"]),
    },
)
def test_only_data_that_outlasts_a_compaction_raises_an_alert(world, hour, expected):
    for percent in hour * 3:
        use(world, percent, file=max(hour))
        later(world, 10)
    assert events(world, FILLS) == expected


@cases("file, field", {"large": (85, "advice"), "nearly full": (95, "warnings")})
def test_a_file_with_much_unused_space_asks_only_for_a_defragmentation(world, file, field):
    use(world, 60, file=file)
    (found,) = (one for one in status_json(world.host("a"))[field] if one["code"] == FILLS)
    assert found["remedy"].startswith("run `keel mesh etcd defrag`")


def test_every_member_names_the_member_whose_quota_is_nearly_reached(world):
    apply(world, "ab", "quota_mb: 512")
    world.etcd.used = 220 * MB
    (warning,) = warned(world, "a")
    assert "85 % of the quota of c, which is only 256 MB" in warning["text"]
    follow(world, hint_of(world, "a", FILLS))
    assert [codes(world, name) for name in "abc"] == [[]] * 3


def test_every_member_warns_about_a_low_disk_until_it_has_clearly_recovered(world):
    machine = world.net.nodes["c"].machine
    machine.free = 15 * MB
    assert codes(world, "c") == [LOW]
    for free_mb, expected in ((500, [LOW]), (520, [LOW]), (1024, []), (520, [])):
        machine.free = free_mb * MB
        world.sync("c")
        assert [codes(world, name) for name in "ac"] == [expected] * 2


def test_a_boot_does_not_end_the_warning_about_a_low_disk(world):
    machine = world.net.nodes["c"].machine
    machine.free = 500 * MB
    world.sync("c")
    machine.free = 520 * MB
    world.off("c")
    world.boot("c")
    world.sync("c")
    assert [one["text"][0] for one in warned(world) if one["code"] == LOW] == ["c"]


def test_a_disk_that_is_suddenly_full_does_not_stop_the_sync(world):
    world.timers(*"abc", seconds=1.0)
    node = world.net.nodes["c"]
    node.machine.free, node.disk.refuse = 0, Refusing(Trouble.FULL, left=0)
    for _ in range(2):
        world.sync("c")
    assert codes(world, "c") == ["disk-space"]


def test_a_member_without_etcd_needs_less_room(world):
    world.admit("f", mode="cloud")
    for free_mb, expected in ((100, []), (50, [LOW])):
        world.net.nodes["f"].machine.free = free_mb * MB
        assert codes(world, "f") == expected
