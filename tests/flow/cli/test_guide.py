"""The steps of docs/mesh.md, typed as they are printed, lead to a mesh with backups and alerts."""

import re

import pytest

from keel.results.errors import Exit
from netns.steps import manual
from tests.conventions.docs_kit import DOCS
from tests.flow.commands import document, typed
from tests.flow.etcd.backup.copies_kit import far_from
from tests.flow.world import World


def blocks(heading, page="mesh.md"):
    """Return the code blocks of one section."""
    section = manual.read(DOCS / page).partition(f"## {heading}\n")[2].partition("\n## ")[0]
    return re.findall(r"^```\n(.*?)^```$", section, flags=re.MULTILINE | re.DOTALL)


def commands(block):
    return re.findall(r"^(?:[abc]# )?keel ([^#\n]+)", block, flags=re.MULTILINE)


@pytest.mark.simulated_hours
def test_the_guide_leads_to_a_healthy_mesh_with_encrypted_copies_and_alerts(tmp_path):
    world = World(tmp_path)
    world.node("a")
    create, _ = commands(blocks("Create the mesh")[0])
    assert typed(world, "a", create)[0] == Exit.DONE
    world.host("a").paths.first_recovery_key.rename(world.recovery_key())
    for name in "bc":
        world.admit(name)
    world.timers(rounds=2)

    settings, copying, tests, checks = blocks("Set up backups and alerts")
    with world.net.nodes["a"].paths.spec.open("a") as spec:
        spec.write(settings)
    for name, command in re.findall(r"^(\w)# keel (.+)", copying, flags=re.MULTILINE):
        status, _, notes = typed(world, name, command)
        assert status == Exit.DONE, command
        if command == "spec apply":
            assert {"backup.copies", "monitor.channels"} <= set(re.split("[ ,]", notes[-1]))
    for name in "abc":
        node = world.net.nodes[name]
        far = far_from(world, name, node.root)
        spec = node.paths.spec  # A test cannot mount the share.
        spec.write_text(spec.read_text().replace("/mnt/nas/keel", str(far.directory)))
        for command in commands(tests):
            assert typed(world, name, command)[0] == Exit.DONE, command
        assert [copy.rpartition(".")[2] for copy in far.files()] == ["age"]
        assert len(node.alerts.taken) == 1

    status, doctor = commands(checks)
    for name in "abc":
        assert document(world, name, status)[1]["verdict"]["health"] == "ok"
        assert document(world, name, doctor)[1]["findings"] == []


@pytest.mark.simulated_hours
def test_the_manual_adds_etcd_to_a_mesh_that_was_created_without_it(tmp_path):
    world = World(tmp_path)
    for name in "abc":
        world.node(name).overlay_etcd_installed = False
    world.create("a")
    for name in "bc":
        world.admit(name)
    for name in "abc":
        world.net.nodes[name].overlay_etcd_installed = True
    world.timers(rounds=2)

    dry_run, form = commands(blocks("Adding etcd to a mesh", "upkeep.md")[0])
    assert document(world, "a", dry_run)[1]["go"]
    assert world.etcd.births() == []
    assert typed(world, "a", form)[0] == Exit.DONE
    world.rest(*"abc")
    assert world.formed("abc")
