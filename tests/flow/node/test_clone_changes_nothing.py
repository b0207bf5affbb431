"""No command, pass or request changes the mesh on a machine that may be a copy."""

import shlex

import pytest

from keel.cli.command_tree import TREE
from keel.cli.command_types import Entry
from keel.entrypoints.clone_guard import PERMITTED
from keel.mesh.etcdstate import files
from keel.results.errors import Exit
from tests.flow.arranged import arranged, given
from tests.flow.commands import document, typed
from tests.flow.growing import FOUNDERS, the_cluster, three_voters, voters
from tests.flow.held import codes
from tests.flow.node.clone_kit import (
    boot_copy,
    content_of_roster,
    copy_disk,
    give_tunnel,
    rename,
    take_turns,
)

COMMANDS = {path: one.load() for path, one in TREE.paths().items() if isinstance(one, Entry)}
GUARDED = [path for path, command in COMMANDS.items() if command.changes and path not in PERMITTED]
ENDLESS = ("keel mesh page",)

OTHER_SPEC = """\
installation: {mode: cloud_advanced}
node: {name: x, site: elsewhere}
network:
  wireguard: {endpoints: ["192.0.2.9:51820"]}
overlays: {etcd: enabled}
"""


def line_of(path):
    """Return the command's example, for real and with the names of this mesh."""
    words = shlex.split(COMMANDS[path].example.partition(" && ")[0])[1:]
    names = {"berlin": "a", "oslo": "b", "paris": "c"}
    return " ".join(names.get(word, word) for word in words if word != "--dry-run")


@arranged
def new_copy_of_the_signer(scratch):
    world = three_voters(scratch)
    boot_copy(world, "a")
    return world


@arranged
def known_copy_of_the_signer(scratch):
    world = new_copy_of_the_signer(scratch)
    take_turns(world, "a", 2)
    return world


@arranged
def cut_off_copy_of_the_signer(scratch):
    world = three_voters(scratch)
    copy_disk(world, "a")
    give_tunnel(world, "a", "x")
    world.boot("x")
    world.timers("x", seconds=3600.0, rounds=2)
    return world


new = given(new_copy_of_the_signer)
world = given(known_copy_of_the_signer)


def mesh_state(world):
    """Return what the members and etcd hold, and what the copy has signed as the signer."""
    ledger = world.host("x").paths.ledger
    return (
        [content_of_roster(world, name) for name in "bc"],
        [files.load_crl(world.host(name)) for name in "bc"],
        sorted(the_cluster(world).members),
        ledger.exists() and ledger.read_bytes(),
    )


@pytest.mark.parametrize(
    ("arrange", "name", "rule"),
    [
        (new_copy_of_the_signer, "x", "machine-unchecked"),
        (cut_off_copy_of_the_signer, "x", "machine-unchecked"),
        (known_copy_of_the_signer, "x", "machine-copied"),
        (known_copy_of_the_signer, "a", "machine-copied"),
    ],
    ids=["before the check", "without a member's answer", "a known copy", "its original"],
)
def test_every_command_that_changes_something_is_refused(tmp_path, arrange, name, rule):
    world = arrange(tmp_path)
    effects = world.net.nodes[name].effects.done
    effects.clear()
    results = {path: document(world, name, line_of(path)) for path in GUARDED}
    refusals = {path: (status, found.get("rule")) for path, (status, found) in results.items()}
    assert refusals == dict.fromkeys(GUARDED, (Exit.REFUSED, rule))
    assert effects == []


def test_only_existing_commands_are_permitted():
    assert all(COMMANDS[path].changes for path in PERMITTED)


@pytest.mark.simulated_hours
def test_no_other_command_changes_the_mesh(new):
    new.net.nodes["x"].paths.spec.write_text(OTHER_SPEC)
    assert new.spec("x").node.site == "elsewhere"
    before = mesh_state(new)
    for path in (path for path in COMMANDS if path not in (*GUARDED, *ENDLESS)):
        typed(new, "x", line_of(path))
        new.settle()
        assert mesh_state(new) == before, path


@pytest.mark.simulated_hours
def test_the_passes_of_a_copied_signer_sign_nothing(new):
    """Otherwise the copy would revoke the certificate of c, and renew the CRL."""
    assert typed(new, "c", "mesh leave --confirm c --without-quorum")[0] == Exit.DONE
    new.sync("x")
    ledger = new.host("x").paths.ledger.read_bytes()
    crl = files.load_crl(new.host("x"))
    assert [step.name for step in new.tend("x")] == ["machine", "alerts"]
    assert new.host("x").paths.ledger.read_bytes() == ledger
    assert files.load_crl(new.host("x")) == crl


def test_a_copied_signer_serves_no_request_for_a_certificate(new):
    before = mesh_state(new)
    status, found = document(new, "b", "mesh etcd renew")
    assert status != Exit.DONE
    assert "was moved or copied to another machine" in str(found)
    assert mesh_state(new) == before


@pytest.mark.simulated_hours
def test_a_copy_becomes_a_new_member_and_the_original_stays(world):
    before, key = mesh_state(world)[:3], world.loaded("a").key
    assert typed(world, "x", "mesh leave --copy --yes")[0] == Exit.DONE
    assert mesh_state(world)[:3] == before
    world.net.heal()
    world.timers(*FOUNDERS, rounds=6)
    assert "clone" not in codes(world, "b")
    rename(world, "x", "a")
    world.admit("x")
    world.timers(*FOUNDERS, "x", seconds=7.0, rounds=4)
    assert voters(world) == "abcx"
    assert world.loaded("x").key != key == world.loaded("a").key


@pytest.mark.parametrize(("arrange", "name"), [(new_copy_of_the_signer, "x"), (three_voters, "b")])
def test_a_machine_that_may_be_the_original_is_detached_only_by_name(tmp_path, arrange, name):
    world = arrange(tmp_path)
    member = world.loaded(name).name
    assert document(world, name, "mesh leave --copy --yes")[1]["rule"] == "name-not-typed"
    hint = document(world, name, "mesh leave --copy")[1]["remedy"]
    assert f"`keel mesh leave --copy --confirm {member}`" in hint
    before = content_of_roster(world, "c")
    assert typed(world, name, f"mesh leave --copy --confirm {member}")[0] == Exit.DONE
    assert "may be the original" in str(world.net.nodes[name].console.said)
    assert not world.host(name).paths.genesis.exists()
    assert content_of_roster(world, "c") == before


def test_a_known_copy_cannot_be_declared_as_moved(world):
    assert document(world, "x", "mesh up --moved")[1]["rule"] == "machine-copied"
    assert document(world, "x", "mesh invite")[1]["rule"] == "machine-copied"
