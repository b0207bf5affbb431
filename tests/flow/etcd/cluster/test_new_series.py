"""A new cluster does not start with a series of etcd that `keel mesh etcd upgrade` refuses."""

import pytest

from tests.flow.commands import document, typed
from tests.flow.etcd.cluster.member_replacement_kit import lose, recover, whole_again
from tests.flow.growing import grow, three_voters
from tests.flow.world import World

RULE = "etcd-unknown-series"
NEWER = "3.7.1"


@pytest.fixture
def world(tmp_path):
    return World(tmp_path)


def refusal(world, name, line):
    status, error = document(world, name, line)
    return status, error.get("rule")


def join_command(world):
    path = world.net.nodes["b"].root / "token"
    path.write_bytes(world.make_invite("a").token.reveal())
    return f"mesh join --token-file {path}"


@pytest.mark.parametrize(("version", "hint"), [(NEWER, "upgrade keel, or"), ("3.4.23", "install")])
def test_create_is_refused_until_the_series_is_supported(world, version, hint):
    node = world.node("a")
    node.machine.etcd = version
    assert refusal(world, "a", "mesh create --dry-run") == (3, RULE)
    status, _, lines = typed(world, "a", "mesh create")
    assert status == 3
    assert lines[0].endswith(f"does not support etcd {version[:3]}")
    assert lines[1].startswith(f"keel: hint: {hint}")
    assert not node.paths.signing_key.exists()
    node.machine.etcd = "3.6.14"
    assert typed(world, "a", "mesh create")[0] == 0


def test_a_node_that_runs_no_etcd_may_have_any_series(world):
    world.node("a", mode="cloud").machine.etcd = NEWER
    assert typed(world, "a", "mesh create")[0] == 0


def test_a_join_before_the_first_start_is_refused_and_leaves_the_invite(world):
    world.mesh("a", spare="b")
    world.net.nodes["b"].machine.etcd = NEWER
    command = join_command(world)
    assert refusal(world, "b", command) == (3, RULE)
    assert typed(world, "b", f"{command} --no-etcd")[0] == 0


def test_a_running_cluster_decides_by_the_versions_of_its_members(tmp_path):
    world = three_voters(tmp_path)
    world.net.nodes["d"].machine.etcd = NEWER
    world.admit("d")
    assert "d has etcd 3.7.1, which cannot join" in world.tend_step("a", "membership").text


def test_form_is_refused(world):
    world.mesh("abc", mode="cloud")
    for name in "abc":
        world.make_capable(name)
    world.net.nodes["a"].machine.etcd = NEWER
    assert refusal(world, "a", "mesh etcd form") == (3, RULE)
    assert not world.etcd.processes


@pytest.mark.simulated_hours
def test_a_member_that_got_the_series_after_its_join_waits_with_a_hint(world):
    world.mesh("ab", spare="c")
    world.net.nodes["b"].machine.etcd = NEWER
    world.admit("c")
    world.tends("abc")
    assert sorted(world.etcd.processes) == ["a", "c"]
    warnings = document(world, "b", "mesh status")[1]["warnings"]
    (wait,) = (warning for warning in warnings if warning["code"] == "etcd-waits")
    assert wait["text"].endswith("does not support etcd 3.7")
    assert "install etcd-server and etcd-client 3.5 or 3.6" in wait["remedy"]
    world.net.nodes["b"].machine.etcd = "3.5.30"
    world.tends("abc")
    grow(world, *"abc")
    assert world.formed("abc")


@pytest.mark.simulated_hours
def test_a_member_of_a_cluster_that_already_runs_the_series_can_recover(tmp_path):
    world = three_voters(tmp_path)
    for name in "abc":
        world.net.nodes[name].machine.etcd = NEWER
        world.etcd.processes[name].version = NEWER
    lose(world, "b")
    recover(world, "b")
    whole_again(world, "b")
