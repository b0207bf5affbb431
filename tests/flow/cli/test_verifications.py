"""A command that verifies something does not pass where the real work would fail."""

import pytest

from keel.mesh.node import spec_file
from keel.places.unit_names import ALERT_UNIT, BACKUP_UNIT
from tests.earlier_release import make_sealing_key
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.monitoring.alerting_kit import CHANNELS, HOOK
from tests.flow.monitoring.checks_kit import put_check
from tests.flow.recovery.key_kit import key_file, keyed_cluster

TEST = "mesh etcd alert --test"

world = given(keyed_cluster)


def add_to_spec(world, text):
    spec = world.host("a").paths.spec
    spec.write_text(spec.read_text() + text)


def sent(world):
    return [who for who, _ in world.net.nodes["a"].alerts.taken if who == HOOK]


def test_the_unit_sends_the_test_alert_once(world):
    add_to_spec(world, CHANNELS)
    node = world.net.nodes["a"]
    starts = node.units.unit(ALERT_UNIT).starts
    assert typed(world, "a", TEST)[0] == 0
    assert node.units.unit(ALERT_UNIT).starts == starts + 1
    node.units.start(ALERT_UNIT)
    assert sent(world) == [HOOK]


def test_the_test_alert_has_the_new_channels_for_a_unit_that_can_read_only_the_cache(world):
    add_to_spec(world, CHANNELS)
    typed(world, "a", TEST)
    assert spec_file.cached_monitor(world.host("a")).channels


@pytest.mark.parametrize("is_masked", [True, False])
def test_the_test_alert_fails_if_the_unit_cannot_send(world, is_masked):
    add_to_spec(world, CHANNELS)
    units = world.net.nodes["a"].units
    works = units.on_start[ALERT_UNIT]
    units.unit(ALERT_UNIT).masked, units.on_start[ALERT_UNIT] = is_masked, lambda: False
    status, out, (note,) = typed(world, "a", TEST)
    assert (status, out) == (4, "No alert was sent.")
    assert f"`systemctl status {ALERT_UNIT}`" in note
    units.unit(ALERT_UNIT).masked, units.on_start[ALERT_UNIT] = False, works
    units.start(ALERT_UNIT)
    assert sent(world) == []


def test_the_test_alert_outlasts_a_run_of_the_unit_that_has_missed_it(world):
    add_to_spec(world, CHANNELS)
    units = world.net.nodes["a"].units
    runs = [lambda: None, units.on_start[ALERT_UNIT]]
    units.on_start[ALERT_UNIT] = lambda: runs.pop(0)()
    assert (typed(world, "a", TEST)[0], sent(world)) == (0, [HOOK])


def test_the_test_alert_does_not_pass_with_the_channels_of_an_older_spec(world):
    add_to_spec(world, CHANNELS)
    assert typed(world, "a", "spec apply")[0] == 0
    add_to_spec(world, "monitr: {}\n")
    status, _, notes = typed(world, "a", TEST)
    assert status == 4
    assert "only the last valid channels were tested" in notes[0]


def test_spec_check_rejects_a_spec_that_the_passes_reject(world):
    world.host("a").paths.spec.write_text("backup: {keep: 3}\n")
    checked, applied = (document(world, "a", f"spec {verb}") for verb in ("check", "apply"))
    assert checked == applied
    assert checked[0] == 2


def test_spec_check_names_a_setting_that_apply_ignores(world):
    spec = world.host("a").paths.spec
    spec.write_text(spec.read_text().replace("name: a", "name: z"))
    status, _, (note,) = typed(world, "a", "spec check")
    assert status == 0
    assert "a member cannot change its name" in note


@pytest.mark.parametrize("line", ["spec check", "mesh etcd backup now"])
def test_a_spec_that_the_units_cannot_read_is_named(world, line):
    host = world.host("a")
    hint = f"keel: hint: run `chown root: {host.paths.spec.parent}`"
    assert hint not in typed(world, "a", line)[2]
    host.files.make_dir(host.paths.spec.parent, mode=0o700, owner="alice")
    assert hint in typed(world, "a", line)[2]


def test_a_snapshot_by_hand_says_that_no_daily_one_follows(world):
    world.net.nodes["a"].units.unit(BACKUP_UNIT).masked = True
    notes = typed(world, "a", "mesh etcd backup now")[2]
    assert f"keel: hint: run `systemctl unmask {BACKUP_UNIT}`" in notes


def test_the_check_of_the_recovery_key_looks_at_the_members_that_would_survive(world):
    check = f"mesh recovery-key --check {key_file(world)}"
    assert typed(world, "a", check)[2][:-1] == []  # The last note says to delete the key.
    world.host("b").files.remove(world.host("b").paths.recovery)
    assert document(world, "a", check)[1]["not_reached"] == ["b"]
    for command in typed(world, "a", check)[2][-2].split("`")[1::2]:
        typed(world, "b", command.removeprefix("keel "))
    assert typed(world, "a", check)[2][:-1] == []


def test_the_check_of_the_recovery_key_says_that_the_copies_need_another_key(world):
    recipient = make_sealing_key(world.host("a"), key_file(world, "backup.key"))
    add_to_spec(world, f"backup: {{recipient: '{recipient}'}}\n")
    note, _ = typed(world, "a", f"mesh recovery-key --check {key_file(world)}")[2]
    assert "backup.recipient, not to this key" in note


def test_credentials_that_their_owner_cannot_reach_are_named(world):
    directory = world.host("a").paths.spec.parent
    provide = "mesh etcd credentials patroni --owner postgres"
    directory.chmod(0o755)
    assert typed(world, "a", provide)[2] == []
    directory.chmod(0o700)
    assert typed(world, "a", provide)[2][-1] == f"keel: hint: run `chmod o+x {directory}`"


def test_checks_outside_a_mesh_say_that_nothing_runs_them(world):
    put_check(world, "echo fine")
    assert typed(world, "a", "mesh checks")[2] == []
    assert typed(world, "a", "mesh etcd signer move b")[0] == 0
    world.leave("a")
    (note,) = typed(world, "a", "mesh checks")[2]
    assert "until this node is in a mesh" in note
