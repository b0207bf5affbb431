"""Create, invite, join, sync and leave as whole nodes."""

import pytest

from keel.cli import mesh as cli_mesh
from keel.cli.command_types import Report
from keel.errors import PeerError
from keel.mesh.channel import rpc
from keel.mesh.etcdmsg import PROBE, Probe, ProbeAnswer
from keel.mesh.etcdstate import files
from keel.mesh.lifecycle import create
from keel.mesh.node.store import others
from keel.types import Endpoint
from keel.unit_names import CHANNEL_SOCKET, FAST_TIMER, TEND_UNIT


@pytest.mark.parametrize(
    ("mode", "enrolled"), [("cloud", False), ("cloud_advanced", True)], ids=["plain", "capable"]
)
def test_the_command_brings_the_cluster_along_where_it_can_run(world, tmp_path, mode, enrolled):
    world.node("a")
    world.node("b", mode=mode)
    world.create("a")
    token = tmp_path / "token"
    token.write_bytes(world.make_invite("a").token.reveal())
    report = cli_mesh.join.run(world.host("b"), token_file=str(token), discard_pending=False)
    assert isinstance(report, Report)
    assert report.text == f"member/{world.loaded('b').address} joined"
    assert (files.load_intermediate(world.host("b")) is not None) is enrolled


def test_a_confirmation_changes_the_joiners_peer_and_nothing_else_of_the_interface(world):
    """The joiner waits for the answer meanwhile."""
    for name in "ab":
        world.node(name, mode="cloud")
    world.create("a")
    token = world.invite("a")
    inviter = world.net.nodes["a"]
    inviter.effects.done.clear()
    world.join("b", token)
    touched = [what for what in inviter.effects.done if what.startswith(("wg ", "firewall"))]
    key = world.loaded("b").identity.wireguard.public
    assert {what for what in touched if key not in what} == set()
    assert inviter.host.wireguard.show("keel0").peers  # type: ignore[union-attr]  # it is raised


def test_systemd_loads_its_units_again_only_where_it_has_an_older_one(world):
    fresh, older, killed = (world.node(name, mode="cloud") for name in "abc")
    world.create("a")
    assert fresh.units.reloads == 0
    older.units.unit(CHANNEL_SOCKET).stale = True
    world.create("b")
    assert older.units.reloads == 1
    assert older.effects.done.index("daemon-reload") < older.effects.done.index(
        f"start {CHANNEL_SOCKET}"
    )
    killed.units.unit(CHANNEL_SOCKET).stale = True
    killed.effects.crash_on = lambda text: text == "daemon-reload"
    assert killed.dies(lambda: world.create("c"))
    killed.new_life()
    world.create("c")
    assert killed.units.reloads == 1


def test_a_peer_that_wireguard_does_not_take_keeps_nobody_elses_from_being_set(world):
    world.mesh("abcd", mode="cloud")
    world.sync("b")
    address = {name: world.loaded(name).address for name in "acd"}
    device = world.net.nodes["b"].wireguard
    key = world.loaded("c").identity.wireguard.public
    device.refuses = {key}
    world.boot("b")
    assert world.peers("b") == {address["a"], address["d"]}
    assert any("Invalid argument" in text for text in world.net.nodes["b"].console.said)
    device.refuses = set()
    world.sync("b")
    assert world.peers("b") == set(address.values())
    device.refuses = {key}
    world.leave("c")
    world.settle()
    assert address["c"] in world.peers("b")  # not even gone, and the rest goes on
    assert not world.loaded("b").view.by_address(address["c"])


def test_the_signer_starts_its_own_etcd_while_the_others_are_told(world):
    world.mesh("ab", spare="c")
    world.tend("a")
    signer = world.net.nodes["a"]
    signer.units.on_start[TEND_UNIT] = lambda: None
    world.join("c", world.invite("a"))
    signer.effects.done.clear()
    world.tend("a")
    done = signer.effects.done
    posted = next(at for at, what in enumerate(done) if what.startswith("post"))
    answered = next(at for at, what in enumerate(done) if what.startswith("answer"))
    assert "start etcd.service" in done[posted:answered]
    assert "daemon-reload" not in done
    world.settle()
    assert len(world.etcd.births()) == 1


def test_a_record_that_comes_while_the_tend_runs_is_not_forgotten(world):
    """systemd starts no second pass while one runs: the fast timer is what remains."""
    world.mesh("ab", spare="c")
    member = world.net.nodes["b"]
    member.units.on_start[TEND_UNIT] = lambda: None
    world.admit("c")
    assert member.units.unit(FAST_TIMER).active


def test_who_was_alone_tells_where_it_is_in_the_pass_that_finds_the_others(world):
    world.mesh("ab")
    world.net.cut("a", "b")
    world.sync("b")
    moved = Endpoint.parse("203.0.113.77:51820")
    world.net.nodes["b"].machine.hosts = (moved,)
    world.sync("b")
    world.net.heal()
    world.sync("b")
    told = world.member("a", "b")
    assert told.endpoints == (moved,)


def test_a_member_that_asks_hears_of_damage_by_its_kind_and_the_journal_has_the_path(world):
    world.mesh("ab")
    damaged = world.host("a").paths.etcd_cluster
    damaged.write_bytes(b"{")
    node = world.loaded("b")
    (member,) = others(node)
    with pytest.raises(PeerError) as caught:
        rpc.call(
            world.host("b"),
            node,
            member,
            PROBE,
            Probe(),
            ProbeAnswer,
        )
    assert caught.value.summary() == "a: a file of its state cannot be read"
    assert str(damaged) in "\n".join(world.net.nodes["a"].console.said)


def test_a_dry_run_of_create_shows_the_root_that_a_capable_founder_makes(world):
    for name, mode in (("a", "cloud_advanced"), ("b", "cloud")):
        world.node(name, mode=mode)
    steps = {name: [step.action for step in world.plan(name, create.create).steps] for name in "ab"}
    assert steps["b"] == ["make-keys", "found-mesh", "raise"]
    world.net.nodes["b"].paths.packaged.unlink()
    first, *_ = world.plan("b", create.create).steps
    assert (first.action, first.subject) == ("lay-units", "/usr/local")
    assert steps["a"] == [*steps["b"], "make-root"]
    world.create("a")
    assert not world.plan("a", create.create)
