"""The output of `keel mesh status` on simulated nodes, compared with golden files."""

from collections.abc import Callable
from datetime import timedelta

import pytest

from keel.cli import status as cli, status_details
from keel.mesh.etcdstate.state import State
from keel.mesh.membership import validation
from keel.mesh.monitoring.deciding import status_warnings
from keel.mesh.monitoring.observing import status
from keel.mesh.node import store
from keel.values.record_types import replace
from tests.cases import cases
from tests.flow.held import codes, says, status_json, warned
from tests.flow.monitoring.agreement_kit import assert_one_story
from tests.flow.monitoring.status_kit import down, formed
from tests.flow.steady import expect
from tests.flow.world import World


def up(world):
    formed(world)


def alone(world):
    world.node("a")
    world.create("a")


def without_etcd(world):
    world.mesh("ab", mode="cloud")


def suspect(world):
    without_etcd(world)
    cli.collect_status(world.host("a"))
    world.net.cut("a", "b")
    world.net.clock.sleep(20)


def cut_off(world):
    """a is cut off from both other members, so its etcd has no leader."""
    formed(world)
    cli.collect_status(world.host("a"))
    for name in "bc":
        world.net.cut("a", name)
    world.net.clock.sleep(60)
    world.etcd.settle()


def all_silent(world):
    """a is cut off for so long that it may have been removed."""
    cut_off(world)
    world.net.clock.sleep(600)


def clock_off(world):
    without_etcd(world)
    world.net.nodes["b"].clock.wrong_by = timedelta(seconds=200)


def one_way(world):
    """Packets pass from c to a, and none from a to c."""
    formed(world)
    cli.collect_status(world.host("a"))
    world.net.one_way("c", "a")
    for _ in range(4):
        world.net.clock.sleep(60)
        cli.collect_status(world.host("a"))
    world.etcd.settle()


def clock_far_off(world):
    """c's etcd is serving, but c's clock is so far off that a cannot query its state."""
    formed(world)
    world.net.nodes["c"].clock.wrong_by = timedelta(minutes=10)


def cloned(world):
    """A copy of b signed a different self record with the same counter. The record with the lower
    hash counts, which here is the copy's."""
    without_etcd(world)
    b, host = world.loaded("b"), world.host("a")
    (own,) = [one for one in b.roster.entries.values() if one.signer == b.key]
    later = (own.body.time + timedelta(seconds=second) for second in range(60))
    others = (says(world, "b", counter=own.body.counter, time=t, endpoints=()) for t in later)
    other = next(one for one in others if validation.record_names(one)[0] < own.record)
    store.merge_into(host, store.require(host), (other,))


def unconfirmed(world):
    """b was admitted, but the responses to its confirmation are lost."""
    for name in "ab":
        world.node(name, mode="cloud")
    world.create("a")
    token = world.invite("a")
    world.net.lose("reply", source="b", path="/v1/hello", count=99)
    with pytest.raises(Exception, match="no answer"):
        world.join("b", token)


def interface_gone(world):
    without_etcd(world)
    world.host("a").wireguard.drop_interface("keel0")


def changed_by_hand(world):
    """The interface has lost its address, and the channel's socket is stopped."""
    without_etcd(world)
    node = world.net.nodes["a"]
    node.wireguard.devices["keel0"].address = None
    node.units.stop("keel-channel.socket")


def window_open(world):
    without_etcd(world)
    world.open_window("a", "b")


def etcd_down(world):
    formed(world)
    world.net.nodes["a"].units.stop("etcd.service")


STATES: dict[str, tuple[Callable[[World], None], str]] = {
    "alone": (alone, "a"),
    "up": (up, "a"),
    "without-etcd": (without_etcd, "a"),
    "suspect": (suspect, "a"),
    "down": (down, "a"),
    "cut-off": (cut_off, "a"),
    "all-silent": (all_silent, "a"),
    "clock-off": (clock_off, "a"),
    "one-way": (one_way, "a"),
    "clock-far-off": (clock_far_off, "a"),
    "cloned": (cloned, "a"),
    "unconfirmed": (unconfirmed, "b"),
    "interface-gone": (interface_gone, "a"),
    "changed-by-hand": (changed_by_hand, "a"),
    "window-open": (window_open, "a"),
    "etcd-down": (etcd_down, "a"),
}


@pytest.mark.parametrize("state", STATES)
def test_status_matches_the_golden_file(state, tmp_path):
    arrange, name = STATES[state]
    world = World(tmp_path)
    arrange(world)
    expect(state, cli.collect_status(world.host(name)))
    assert_one_story(world, name)


def test_check_exits_with_1_only_if_there_is_a_warning(world):
    without_etcd(world)
    assert cli.status.run(world.host("a"), check=True).exit == 0
    world.host("a").wireguard.drop_interface("keel0")
    assert cli.status.run(world.host("a"), check=True).exit == 1
    assert cli.status.run(world.host("a"), check=False).exit == 0


def test_a_node_that_hears_no_member_for_ten_minutes_may_have_been_removed(world):
    world.mesh("abc", mode="cloud")
    world.timers()
    world.off("b", seconds=600)
    world.sync("a")
    assert "all-silent" not in codes(world)
    world.off("c", seconds=300)
    assert "all-silent" not in codes(world)
    world.net.clock.sleep(360)
    told = warned(world)[0]
    assert told["code"] == "all-silent"
    assert told["text"].startswith("no packet has arrived from any other member for 11 minutes")
    assert "In that case, run `keel mesh invite` on that" in told["remedy"]


def test_all_silent_hides_member_down_in_the_status_but_not_in_the_alerts(world):
    world.mesh("abc", mode="cloud")
    cli.collect_status(world.host("a"))
    for name in "bc":
        world.net.nodes[name].power_off()
    world.net.clock.sleep(60)
    assert codes(world) == ["member-down", "member-down"]
    world.net.clock.sleep(600)
    found = status_json(world.host("a"))
    assert [one["code"] for one in found["warnings"]] == ["all-silent"]
    assert [one["state"] for one in found["members"]] == ["down", "down"]
    spec, now = world.spec("a"), world.net.clock.now()
    held = status_warnings.warnings(
        spec, *status.collect_all(State(world.host("a"), spec=spec)), now
    )
    assert [one.code for one in held] == ["all-silent", "member-down", "member-down"]


def test_if_all_members_are_down_the_hint_starts_with_the_local_network(world):
    world.mesh("abc", mode="cloud")
    world.timers()

    def hints():
        found = warned(world)
        return ["this node's own network" in w["remedy"] for w in found]

    world.off("b")
    world.sync("a")
    assert hints() == [False]
    world.off("c")
    assert hints() == [True, True]


def test_a_removed_node_reports_all_silent_after_a_boot(world):
    world.mesh("ab", mode="cloud")
    world.net.nodes["b"].power_off()
    world.remove("a", "b")
    world.confirm("a")
    world.boot("b")
    world.timers("b")
    (told,) = (w for w in warned(world, "b") if w["code"] == "all-silent")
    assert "from any other member since the interface came up" in told["text"]


def test_a_voter_whose_mode_was_changed_is_warned_that_it_is_still_a_voter(world):
    formed(world)
    path = world.net.nodes["b"].paths.spec
    path.write_text(path.read_text().replace("cloud_advanced", "cloud"))
    (told,) = (w for w in warned(world, "b") if w["code"] == "mode-kept")
    assert "this node is still a voter in the etcd cluster" in told["text"]
    assert "`installation: {mode: cloud_advanced}`" in told["remedy"]
    assert "mode-kept" not in codes(world, "a")


@pytest.mark.parametrize(
    ("seconds", "carries"),
    [(None, False), (0, True), (179, True), (-179, True), (181, False), (-181, False)],
    ids=["no handshake ever", "just now", "just in time", "a clock set back", "old", "far ahead"],
)
def test_the_hint_for_a_suspect_member_depends_on_the_age_of_the_handshake(seconds, carries, world):
    suspect(world)
    spec, now = world.spec("a"), world.net.clock.now()
    seen, etcd = status.collect_all(State(world.host("a")))
    (one,) = seen.members
    assert one.peer is not None
    ended = None if seconds is None else now - timedelta(seconds=seconds)
    peer = replace(one.peer, latest_handshake=ended)
    met = replace(one, heard=True, shut=False, peer=peer)
    (told,) = status_warnings.warnings(spec, replace(seen, members=(met,)), etcd, now)
    expected = "run `keel mesh status` again" if carries else "packets from b arrive, but"
    assert told.remedy.startswith(expected)


@cases(
    "ago, at_most, expected, shown",
    {
        "known": (9.8, 10.2, "its last packet arrived 10 s ago", "10s"),
        "since the last check": (0.0, 58.0, "arrived up to 58 s ago", "0-58s"),
        "between two checks": (5.0, 58.0, "arrived between 5 s and 58 s ago", "5-58s"),
        "one check": (10.0, None, "the time of its last packet is unknown", ">10s"),
        "surely long ago": (30.0, 90.0, "no packet has arrived for 30 s", "30-90s"),
        "never": (None, None, "no packet has arrived from it", "<none>"),
    },
)
def test_the_age_of_the_last_packet_is_shown_only_as_precisely_as_it_is_known(
    ago, at_most, expected, shown, world
):
    suspect(world)
    spec, now = world.spec("a"), world.net.clock.now()
    seen = status.collect(world.host("a"), spec)
    met = replace(seen.members[0], silent_seconds=ago, silent_at_most=at_most)
    (told,) = status_warnings.mesh_warnings(spec, replace(seen, members=(met,)), now)
    assert expected in told.text
    (member,) = cli.collect_status(world.host("a")).members
    member = replace(member, rx_age_seconds=ago, rx_age_at_most_seconds=at_most)
    _, row = status_details.members_text([member]).splitlines()
    assert row.split()[-2] == shown


def test_a_stopped_local_channel_is_not_blamed_for_a_member_that_is_down(world):
    without_etcd(world)
    cli.collect_status(world.host("a"))
    world.net.nodes["a"].units.stop("keel-channel.socket")
    world.net.cut("a", "b")
    world.net.clock.sleep(60)
    own, down = warned(world)
    assert (own["code"], down["code"]) == ("channel-down", "member-down")
    assert down["remedy"].startswith("check that b is running")
