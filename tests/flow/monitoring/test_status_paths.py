"""Paths and fault tolerance in `keel mesh status`, on simulated nodes behind NAT routers."""

import json
from ipaddress import IPv4Address

import pytest

from keel.cli import status as cli
from keel.mesh.channel.exchange import ETCD_PATH
from keel.mesh.membership.records import HEALTH
from keel.mesh.monitoring.alerting import notify
from keel.mesh.monitoring.deciding.notes import limited_tolerance
from keel.mesh.wireguard import firewall
from keel.ports import Completed
from tests.cases import cases
from tests.flow.arranged import arranged, given
from tests.flow.commands import document, typed
from tests.flow.held import codes, status_json, warned
from tests.flow.monitoring.agreement_kit import assert_one_story
from tests.flow.steady import expect
from tests.flow.world import World
from tests.monitoring.textfile import exporter_on

pytestmark = pytest.mark.simulated_hours


@arranged
def behind_nat(scratch, nat="random", *, search=True):
    """a has a public address. b and c are behind NAT, and have no path before the search."""
    world = World(scratch)
    world.node("a")
    world.create("a")
    for name in "bc":
        world.node(name, nat=nat)
        world.admit(name)
    world.etcd.lead("a")
    world.rest(*"abc")
    if search:
        world.timers(seconds=0)
        world.find_paths(seconds=60)
    return world


world = given(behind_nat)


def tolerances(world, names="abc"):
    found = (status_json(world.host(name))["etcd"] for name in names)
    return [(etcd["fault_tolerance"], etcd["fault_tolerance_limited_by"]) for etcd in found]


def text(world, name):
    return cli.status.run(world.host(name), check=False, long=True).text


def row(world, name, member):
    (found,) = (one for one in status_json(world.host(name))["members"] if one["name"] == member)
    return found


def add_public_member(world):
    """d runs no etcd."""
    world.admit("d", mode="cloud")
    world.timers(seconds=0)
    world.find_paths(seconds=60)


def lose(world, name):
    """Switch a member off, and wait until b shows it as down and the path finders have reacted."""
    cli.collect_status(world.host("b"))
    world.net.nodes[name].power_off()
    world.find_paths(seconds=60)


def test_two_voters_that_never_meet_leave_no_fault_tolerance(tmp_path):
    world = behind_nat(tmp_path, search=False)
    assert [number for number, _ in tolerances(world)] == [0, 0, 0]
    assert codes(world) == ["etcd-voters-apart"]
    expect("voters-apart", cli.collect_status(world.host("a")))
    assert_one_story(world, "a")
    down = warned(world, "b")[0]
    assert down["text"].startswith("c is unreachable: a reports a path to c")
    assert "keel mesh replace" not in down["remedy"]
    world.find_paths(seconds=60)
    assert codes(world) == []


def test_a_relayed_path_lowers_the_fault_tolerance_on_every_member_without_a_warning(world):
    assert tolerances(world) == [(0, ["a"])] * 3
    documents = [status_json(world.host(name)) for name in "abc"]
    assert [document["warnings"] for document in documents] == [[], [], []]
    paths = [
        {"between": ["a", "b"], "path": "direct", "relay": None},
        {"between": ["a", "c"], "path": "direct", "relay": None},
        {"between": ["b", "c"], "path": "relayed", "relay": "a"},
    ]
    assert [document["paths"] for document in documents] == [paths] * 3
    expect("relaying", cli.collect_status(world.host("a")))
    expect("relayed", cli.collect_status(world.host("b")))
    for name in "abc":
        assert_one_story(world, name)


@cases(
    "names, sentence",
    {
        "two members": (("a", "b"), "writes can stop if a and b fail."),
        "no member": ((), "there is no quorum in which all voters reach each other."),
    },
)
def test_the_text_names_what_limits_the_fault_tolerance(names, sentence):
    assert f"{limited_tolerance(names).text}.".endswith(sentence)


def test_a_relay_address_is_never_shown(world):
    shown = row(world, "b", "c")
    assert (shown["path"], shown["relay"], shown["endpoint"]) == ("relayed", "a", None)
    lose(world, "c")
    peer = world.net.nodes["b"].wireguard.devices["keel0"].peers[world.member("b", "c").wireguard]
    assert str(peer.endpoint).startswith("245.")
    shown = row(world, "b", "c")
    assert (shown["path"], shown["relay"], shown["endpoint"]) == ("none", None, None)
    assert "245.0." not in json.dumps(status_json(world.host("b"))) + text(world, "b")


def test_a_direct_path_through_two_routers_counts_in_full(tmp_path):
    world = behind_nat(tmp_path, "masquerade")
    assert tolerances(world) == [(1, None)] * 3
    assert "through" not in text(world, "a") + text(world, "b")


def test_a_member_without_etcd_that_could_relay_restores_the_fault_tolerance(world):
    add_public_member(world)
    assert row(world, "b", "c")["relay"] == "a"
    assert tolerances(world) == [(1, None)] * 3
    lose(world, "d")
    assert tolerances(world) == [(0, ["a"])] * 3


def test_etcd_survives_the_loss_that_the_status_has_promised(world):
    add_public_member(world)
    lose(world, "a")
    world.etcd.settle()
    assert row(world, "b", "c")["relay"] == "d"
    assert status_json(world.host("b"))["etcd"]["leader"] is not None
    assert tolerances(world, "bc") == [(0, None)] * 2
    (down,) = warned(world, "b")
    assert down["remedy"].startswith("check that a is running and online")


def test_a_voter_without_a_report_is_apart_by_the_report_of_the_other_end(tmp_path):
    world = behind_nat(tmp_path, search=False)
    world.net.unanswered.add(("c", HEALTH))
    (apart,) = warned(world)
    assert apart["code"] == "etcd-voters-apart"
    assert tolerances(world, "a") == [(0, ["a"])]


def test_voters_without_a_possible_relay_need_a_reachable_member(tmp_path):
    world = behind_nat(tmp_path, search=False)
    world.host("a").paths.cannot_relay.touch()
    (apart,) = (one for one in warned(world) if one["code"] == "etcd-voters-apart")
    assert apart["remedy"].startswith("no member that can relay has a direct path to both")


def test_a_path_that_neither_end_reports_is_shown_as_an_assumption(world):
    for name in "bc":
        world.net.unanswered.add((name, HEALTH))
    found = status_json(world.host("a"))
    assert (found["paths"][-1]["path"], found["warnings"]) == ("unknown", [])
    assert "b and c did not report their paths. keel assumes that" in text(world, "a")


def test_one_lost_report_changes_nothing(world):
    world.net.lose("reply", target="c", path=ETCD_PATH)
    assert tolerances(world, "a") == [(0, ["a"])]
    assert world.net.losses[0].count == 0


def test_the_paths_cost_no_further_round_trip(world):
    world.net.default_one_way_seconds = 1.0
    before = world.net.clock.monotonic()
    assert status_json(world.host("a"))["paths"][-1]["path"] == "relayed"
    assert world.net.clock.monotonic() - before == pytest.approx(2.0, abs=0.5)


def test_the_gauges_show_the_paths_and_the_same_fault_tolerance(world):
    world.find_paths(seconds=notify.QUIET_INTERVAL_SECONDS)
    path = exporter_on(world, "b")
    world.tend("b")
    lines = path.read_text().splitlines()
    assert "keel_etcd_fault_tolerance{} 0.0" in lines
    assert [line for line in lines if line.startswith("keel_mesh_paths")] == [
        'keel_mesh_paths{path="direct"} 1.0',
        'keel_mesh_paths{path="relayed"} 1.0',
        'keel_mesh_paths{path="none"} 0.0',
    ]


def test_a_relayed_path_that_drops_large_packets_names_the_relay(world):
    world.net.narrow("b", "c")
    (narrow,) = warned(world, "b")
    assert narrow["code"] == "path-mtu"
    assert narrow["text"].startswith("the path to c through a drops full-size packets")
    assert "between a and both members, so that they carry packets of 1424" in narrow["remedy"]


def test_if_the_only_relay_is_down_the_hint_names_that_cause(world):
    lose(world, "a")
    remedy = warned(world, "b")[0]["remedy"]
    assert "`keel mesh sync --at a=ADDRESS:PORT`" in remedy
    assert "If a is permanently lost, run `keel mesh replace a --key FILE`" in remedy


def test_a_mesh_without_a_public_address_says_so_when_no_member_responds(fresh):
    fresh.node("a", mode="cloud").move(IPv4Address("10.0.0.1"))
    fresh.node("b", mode="cloud").move(IPv4Address("10.0.0.2"))
    fresh.create("a")
    fresh.admit("b")
    cli.collect_status(fresh.host("a"))
    fresh.off("b")
    (down,) = warned(fresh)
    assert "cannot work where UDP is blocked. No member has published a public" in down["remedy"]
    assert "`keel mesh sync --at b=ADDRESS:PORT`" in down["remedy"]


def test_a_member_whose_kernel_cannot_relay_is_no_spare_relay(tmp_path):
    world = behind_nat(tmp_path)
    world.admit("d", mode="cloud")
    world.timers(seconds=0)
    world.find_paths(seconds=60)
    assert [tolerance for tolerance, _ in tolerances(world)] == [1, 1, 1]
    answers = world.net.nodes["d"].proc.answers
    working = answers.get(("nft",), b"")
    answers["nft",] = lambda call: Completed(
        returncode=int(b"fwd to" in call.stdin), stdout=b"", stderr=b""
    )
    world.sync("d")
    assert [tolerance for tolerance, _ in tolerances(world)] == [0, 0, 0]
    answers["nft",] = working
    world.sync("d")
    assert [tolerance for tolerance, _ in tolerances(world)] == [1, 1, 1]


def test_keel_s_tables_in_the_saved_firewall_cause_a_warning(world):
    saved = world.host("a").paths.nftables_conf
    saved.write_text("flush ruleset\n# Do not save table netdev keel {\n")
    assert "firewall-saved" not in codes(world, "a")
    saved.write_text(firewall.relay_rules(interface="keel0", number=1))
    assert "firewall-saved" in codes(world, "a")
    saved.unlink()
    saved.mkdir()
    assert "firewall-saved" not in codes(world, "a")


def test_the_only_relay_does_not_leave_until_another_member_can_relay(world):
    assert typed(world, "a", "mesh etcd signer move b")[0] == 0
    world.settle()
    for option in ("--dry-run", "--yes"):
        assert document(world, "a", f"mesh leave {option}")[1]["rule"] == "leave-only-relay"
    assert typed(world, "a", "mesh leave --without-quorum --dry-run")[0] == 0
    add_public_member(world)
    assert typed(world, "a", "mesh leave --yes")[0] == 0


def test_the_only_relay_leaves_with_the_options_of_the_hint(world):
    assert typed(world, "a", "mesh etcd signer move b")[0] == 0
    world.settle()
    options = document(world, "a", "mesh leave --yes")[1]["remedy"].split("`")[1]
    assert typed(world, "a", f"mesh leave {options}")[0] == 0
