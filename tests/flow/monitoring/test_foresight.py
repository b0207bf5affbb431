"""The status gives advice where the rules for Prometheus fire, and about a missing IPv4 range."""

from keel.ports.etcd import LogSyncs
from tests.flow.arranged import given
from tests.flow.commands import typed
from tests.flow.growing import three_in_a_cluster
from tests.flow.held import codes, status_json

world = given(three_in_a_cluster)


def advice(world, name="a"):
    return {one["code"]: one for one in status_json(world.host(name))["advice"]}


def test_five_elections_in_an_hour_give_advice_for_an_hour(world):
    world.sync("a")
    for count in range(5):
        assert "etcd-elections" not in advice(world), count
        world.etcd.births()[0].leader = 0
        world.sync("a")
    assert "has elected 5 leaders" in advice(world)["etcd-elections"]["text"]
    world.net.clock.leap(3600)
    assert "etcd-elections" not in advice(world)


def test_a_few_slow_syncs_give_advice_only_if_they_last(world):
    for minute in range(1, 11):
        assert minute < 10 or "etcd-disk-stalls" not in advice(world)
        world.etcd.log_syncs["a"] = LogSyncs(total=100 * minute, slow=2 * minute)
        world.sync("a")
    assert ("etcd-disk-stalls" in advice(world), codes(world)) == (True, [])
    world.etcd.log_syncs["a"] = LogSyncs(total=2000, slow=20)
    world.sync("a")
    assert "etcd-disk-stalls" not in advice(world)


def test_a_member_without_the_ipv4_range_gets_advice_until_the_hint_is_typed(world):
    spec = world.host("a").paths.spec
    ranged = "  ipv4_range: 10.77.0.0/16\n  wireguard:"
    spec.write_text(spec.read_text().replace("  wireguard:", ranged))
    assert typed(world, "a", "spec apply")[0] == 0
    world.sync("a")
    for step in advice(world, "b")["member-without-ipv4"]["next"]:
        assert typed(world, step["on"], step["command"].removeprefix("keel ") + " --yes")[0] == 0
        world.settle()
    assert "member-without-ipv4" not in advice(world)
