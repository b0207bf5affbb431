"""etcd's commands on a node that is not a member of etcd name the cause, and their hints work."""

import re

import pytest

from tests.cases import cases
from tests.flow.arranged import arranged, given
from tests.flow.commands import document, typed
from tests.flow.growing import grow, three_in_a_cluster
from tests.flow.world import World

RULES = {
    "restart": "start-not-laid",
    "leader b": "leader-none",
    "defrag": "space-no-leader",
    "upgrade": "upgrade-no-member",
    "backup now": "snapshot-not-voter",
    "reset": "reset-no-cluster",
    "reset --only-snapshot": "reset-no-cluster",
    "recover": "replace-not-capable",
}
PACKAGE = "the package keel-overlay-etcd is not installed"
MODE = "installation.mode is local"


@given
@arranged
def world(scratch):
    """a, b and c are voters. d has the mode `local`, and lacks keel-overlay-etcd."""
    made = three_in_a_cluster(scratch)
    made.admit("d", mode="local")
    return made


@given
@arranged
def pair(scratch):
    """a and b can run etcd, and wait for a third member."""
    made = World(scratch)
    made.mesh("ab")
    return made


def refusal(world, name, command):
    status, error = document(world, name, f"mesh etcd {command}")
    assert status == 3
    return error


def commands_in(hint):
    return re.findall(r"`keel ([^`]+)`", hint)


def set_mode(world, name, mode):
    spec = world.host(name).paths.spec
    spec.write_text(re.sub(r"mode: \w+", f"mode: {mode}", spec.read_text()))


@pytest.mark.simulated_hours
def test_every_command_says_why_this_node_cannot_run_etcd_and_keeps_its_rule(world):
    for command, rule in RULES.items():
        error = refusal(world, "d", command)
        assert error["rule"] == rule
        assert error["summary"] == f"this node cannot run etcd: {PACKAGE} and {MODE}"
        assert "on a member that can run etcd (a, b, c)" in error["remedy"]
        assert commands_in(error["remedy"]) == ["spec apply"]
    assert typed(world, "a", "mesh etcd env")[0] == 0


@pytest.mark.simulated_hours
@cases(
    "has_package, mode, cause",
    {
        "only the mode": (True, "local", MODE),
        "only the package": (False, "cloud_advanced", PACKAGE),
        "both": (False, "local", f"{PACKAGE} and {MODE}"),
    },
)
def test_the_hint_makes_the_node_a_member_of_etcd(world, has_package, mode, cause):
    if has_package:
        world.make_capable("d")
    set_mode(world, "d", mode)
    assert typed(world, "d", "mesh etcd env")[0] == 0  # d has been a client before.
    error = refusal(world, "d", "restart")
    assert error["summary"] == f"this node cannot run etcd: {cause}"

    hint = error["remedy"]
    assert ("install the package keel-overlay-etcd" in hint) is not has_package
    assert ("set `installation: {mode: cloud_advanced}`" in hint) is (mode == "local")
    world.make_capable("d")
    for command in commands_in(hint):
        assert typed(world, "d", command)[0] == 0
    grow(world, *"abcd")
    status, exports, notes = typed(world, "d", "mesh etcd env")
    assert (status, notes) == (0, [])
    assert "ETCDCTL_CERT" in exports


@pytest.mark.simulated_hours
def test_an_installation_without_the_packages_is_told_to_install_etcd_itself(world):
    world.host("d").paths.packaged.unlink()
    assert "install the package etcd-server," in refusal(world, "d", "restart")["remedy"]


@pytest.mark.simulated_hours
def test_a_voter_whose_mode_was_changed_is_not_sent_to_another_member(world):
    set_mode(world, "b", "local")
    hint = refusal(world, "b", "recover")["remedy"]
    assert hint.startswith("set `installation: {mode: cloud_advanced}`")


def test_a_node_that_waits_for_a_cluster_is_sent_to_the_status(pair):
    for command in RULES.keys() - {"recover"}:
        error = refusal(pair, "b", command)
        assert error["rule"] == RULES[command]
        assert error["summary"] == "this node is not a member of an etcd cluster"
        assert commands_in(error["remedy"]) == ["mesh etcd status"]
    assert typed(pair, "b", "mesh etcd status")[0] == 0


def test_a_snapshot_before_the_first_cluster_leaves_no_warning(pair):
    refusal(pair, "b", "backup now")
    assert not pair.host("b").paths.snapshot_failure.exists()


def test_env_advises_the_tend_where_the_tend_issues_the_certificate(fresh):
    fresh.node("a")
    fresh.create("a")
    (command,) = commands_in(refusal(fresh, "a", "env")["remedy"])
    assert typed(fresh, "a", command)[0] == 0
    assert typed(fresh, "a", "mesh etcd env")[0] == 0
