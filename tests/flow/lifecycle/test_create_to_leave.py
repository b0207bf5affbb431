"""Create, invite, join, sync and leave on simulated nodes."""

import pytest

from keel.cli import mesh as cli_mesh
from keel.cli.command_types import Report
from keel.mesh.channel import rpc
from keel.mesh.etcdmsg import PROBE, Probe, ProbeAnswer
from keel.mesh.etcdstate import files
from keel.mesh.lifecycle import create
from keel.mesh.node.store import others
from keel.places.unit_names import CHANNEL_SOCKET, FAST_TIMER, TEND_UNIT
from keel.results.errors import PeerError
from keel.values.types import Endpoint


@pytest.mark.parametrize(
    ("mode", "enrolled"), [("cloud", False), ("cloud_advanced", True)], ids=["plain", "capable"]
)
def test_join_enrols_only_a_node_that_can_run_etcd(world, tmp_path, mode, enrolled):
    world.node("a")
    world.node("b", mode=mode)
    world.create("a")
    token = tmp_path / "token"
    token.write_bytes(world.make_invite("a").token.reveal())
    report = cli_mesh.join.run(world.host("b"), token_file=str(token), discard_pending=False)
    assert isinstance(report, Report)
    about_etcd = ["etcd starts when the mesh has three members that can run etcd."]
    assert report.text.splitlines() == ["Joined the mesh as b.", *(about_etcd if enrolled else ())]
    assert (files.load_intermediate(world.host("b")) is not None) is enrolled


def test_a_confirmation_changes_only_the_joiners_peer(world):
    """The joiner is waiting for the answer, so the inviter must not reset its interface."""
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
    assert inviter.host.wireguard.show("keel0").peers  # the interface is up


def test_systemd_is_reloaded_only_if_it_has_an_outdated_unit(world):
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


def test_a_peer_that_wireguard_rejects_does_not_affect_other_peers(world):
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
    assert address["c"] in world.peers("b")  # the peer stays, but the sync continues
    assert not world.loaded("b").view.by_address(address["c"])


def test_the_signer_starts_its_etcd_while_it_notifies_the_other_members(world):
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


def test_a_record_that_arrives_during_a_tend_starts_the_fast_timer(world):
    """systemd starts no second tend while one is running, so the fast timer must do that."""
    world.mesh("ab", spare="c")
    member = world.net.nodes["b"]
    member.units.on_start[TEND_UNIT] = lambda: None
    world.admit("c")
    assert member.units.unit(FAST_TIMER).active


def test_a_node_that_was_cut_off_announces_its_new_endpoint_in_the_first_sync(world):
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


def test_the_path_of_a_damaged_file_goes_to_the_journal_and_not_to_the_caller(world):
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
    assert caught.value.summary() == "a: a state file of keel is damaged or missing"
    assert str(damaged) in "\n".join(world.net.nodes["a"].console.said)


def test_a_dry_run_of_create_lists_the_root_only_if_the_node_can_run_etcd(world):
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
