"""The exit statuses 3 and 5 promise that nothing was changed. After a change, the status is 4."""

import pytest

from keel.mesh.etcd.backup import snapshots
from keel.mesh.node import store
from tests.earlier_release import make_sealing_key
from tests.flow.arranged import given
from tests.flow.commands import document
from tests.flow.etcd.backup.restore_kit import snapshot
from tests.flow.etcd.cluster.member_replacement_kit import lose
from tests.flow.growing import three_in_a_cluster
from tests.flow.network.pending_change_kit import edit
from tests.flow.replace.replace_kit import die, join_line

world = given(three_in_a_cluster)


def test_apply_has_enabled_a_unit_when_it_finds_etcd_locked(world):
    world.net.nodes["b"].units.disable("keel-mesh-sync.timer")
    with store.between_passes(world.host("b")):
        status, error = document(world, "b", "spec apply")
        assert (status, error["code"]) == (4, "locked")
        assert document(world, "b", "spec apply")[0] == 5


@pytest.mark.parametrize(
    ("undoer", "rule"), [("the command", "window-unconfirmed"), ("the operator", "window-none")]
)
def test_a_network_change_that_is_undone_has_changed_nothing(world, undoer, rule):
    edit(world, "b", "port: 51820", "port: 51999")
    effects = world.net.nodes["b"].effects

    def after_the_change(text):
        if text.startswith("wg raise"):
            effects.crash_on = None
            world.net.partition("b", "ac")
            if undoer == "the operator":
                world.net.clock.after(5, lambda: document(world, "b", "network undo"))

    effects.crash_on = after_the_change
    status, error = document(world, "b", "spec apply")
    assert (status, error["rule"]) == (3, rule)


def test_defrag_has_defragmented_when_the_database_is_still_full(world):
    world.etcd.full.add("b")
    world.etcd.used = 300 << 20
    status, error = document(world, "b", "mesh etcd defrag")
    assert (status, error["rule"]) == (4, "space-still-full")


def test_leave_has_removed_the_node_when_a_state_file_is_damaged(world):
    node = world.net.nodes["c"]
    answer = node.handler

    def after_the_removal(path, source, body):
        if world.loaded("b").me is None:
            world.host("b").paths.etcd_cluster.write_text("{")
        return answer(path, source, body)

    node.handler = after_the_removal
    status, error = document(world, "b", "mesh leave --yes")
    assert (status, error["code"]) == (4, "state-corrupt")


def damage_on(world, name, effect, path):
    """Damage a state file of the node just before its first effect that contains this text."""

    def damage(text):
        if effect in text:
            path.write_text("{")

    world.net.nodes[name].effects.crash_on = damage


@pytest.mark.parametrize(
    ("line", "effect"),
    [
        ("mesh etcd signer move b", "signing"),
        ("mesh etcd credentials app --owner postgres", "credentials/app"),
        ("mesh etcd rotate-ca start", "root.key"),
        ("mesh etcd replace-ca-now --confirm a", "root.key"),
    ],
)
def test_a_command_has_written_a_file_when_it_finds_a_state_file_damaged(world, line, effect):
    damage_on(world, "a", effect, world.host("a").paths.genesis)
    status, error = document(world, "a", line)
    assert (status, error["code"]) == (4, "state-corrupt")
    status, error = document(world, "a", line)
    assert (status, error["code"]) == (3, "state-corrupt")


def test_a_refusal_after_the_checks_keeps_its_status_if_nothing_was_written(world):
    status, error = document(world, "a", "mesh etcd replace-ca-now")
    assert (status, error["rule"]) == (3, "name-not-typed")


def test_join_has_saved_the_membership_when_it_finds_a_state_file_damaged(world):
    line = join_line(world, "d", world.make_invite("a").token.reveal().decode())
    damage_on(world, "d", "genesis", world.host("d").paths.trust)
    status, error = document(world, "d", line)
    assert (status, error["code"]) == (4, "state-corrupt")


def test_restore_has_protected_its_file_when_it_finds_the_snapshots_locked(world):
    line = f"mesh etcd restore {snapshot(world)}"
    with snapshots.locked(world.host("a"), 0):
        status, error = document(world, "a", line)
    assert (status, error["code"]) == (4, "locked")


def test_recover_has_changed_the_member_list_when_it_finds_a_state_file_damaged(world):
    lose(world, "b")
    paths = world.host("b").paths
    damage_on(world, "b", paths.etcd_queue.name, paths.etcd_cluster)
    status, error = document(world, "b", "mesh etcd recover")
    assert (status, error["code"]) == (4, "state-corrupt")


def test_reset_has_stopped_etcd_when_it_finds_a_state_file_damaged(world):
    die(world, "bc")
    damage_on(world, "a", "stop etcd", world.host("a").paths.etcd_cluster)
    status, error = document(world, "a", "mesh etcd reset --dead b --dead c")
    assert (status, error["code"]) == (4, "state-corrupt")


def test_a_refusal_keeps_its_status_if_the_command_has_taken_its_file_back(world):
    host, home = world.host("a"), world.net.nodes["a"].root
    public = make_sealing_key(host, home / "right.key")
    make_sealing_key(host, home / "wrong.key")
    host.snapshots.encrypt(snapshot(world), home / "copy.sealed", public)
    line = f"mesh etcd backup open {home}/copy.sealed --key {home}/wrong.key --to {home}/old.db"
    assert document(world, "a", line)[0] == 3
    assert not (home / "old.db").exists()
