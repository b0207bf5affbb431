"""`diff`, the dry run, the status and `spec show` give one account of the settings."""

import shutil

import pytest

from keel.places.unit_names import ETCD_UNIT
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.etcd.quota_kit import MB, apply, edit_unit, running, with_large_quota, write
from tests.flow.growing import grow, three_voters
from tests.flow.held import status_json

world = given(three_voters)
large = given(with_large_quota)


def differences(world, name):
    """Return the rows of `diff`, after checking that the dry run and the status agree."""
    status, found = document(world, name, "diff")
    rows = {row["name"]: (row["now"], row["wanted"]) for row in found["differences"]}
    steps = document(world, name, "spec apply --dry-run")[1]["steps"]
    advice = [one["code"] for one in status_json(world.host(name))["advice"]]
    assert bool(rows) == bool(status) == bool(steps) == ("spec-not-applied" in advice)
    return rows


def quota_shown(world, name):
    settings = document(world, name, "spec show")[1]["settings"]
    (quota,) = (one for one in settings if one["name"] == "etcd.quota_mb")
    return quota["in_force"], quota["wanted"], quota["source"]


def test_an_edit_differs_until_it_is_applied_although_the_timer_has_installed_it(world):
    write(world, "b", "quota_mb: 512, election_ms: 2000")
    world.timers("b")
    wanted = {"etcd.quota_mb": ("256", "512"), "etcd.election_ms": ("5000", "2000")}
    assert differences(world, "b") == wanted
    assert quota_shown(world, "b") == (256, 512, "spec")
    assert "256 is in force. `keel spec apply` sets 512" in typed(world, "b", "spec show")[2][0]
    assert document(world, "b", "spec apply")[0] == 0
    assert (differences(world, "b"), quota_shown(world, "b")) == ({}, (512, 512, "spec"))


def test_check_and_show_work_on_a_member_that_has_lost_its_data(world):
    node = world.net.nodes["b"]
    write(world, "b", "quota_mb: 512")
    node.units.stop(ETCD_UNIT)
    shutil.rmtree(node.paths.etcd_data)
    assert document(world, "b", "spec check") == (0, {"schema": "keel.check/1", "valid": True})
    assert quota_shown(world, "b") == (None, 512, "spec")
    assert document(world, "b", "spec apply")[0] == 3


def test_apply_names_the_settings_even_if_a_pass_has_read_them_first(world):
    spec = world.host("b").paths.spec
    spec.write_text(spec.read_text() + "backup: {keep: 3}\n")
    world.timers("b")
    status, _, (note,) = typed(world, "b", "spec apply")
    assert status == 0
    assert note.startswith("keel: besides the defaults, these settings are in force: ")
    assert "backup.keep" in note
    assert "monitor" not in note


def test_an_edit_that_is_taken_back_needs_no_restart(world):
    write(world, "b", "quota_mb: 512")
    world.timers("b")
    write(world, "b", "")
    steps = document(world, "b", "spec apply --dry-run")[1]["steps"]
    assert [step["action"] for step in steps] == ["lay-files"]


def test_the_status_names_a_network_setting_that_was_never_applied(world):
    spec = world.host("b").paths.spec
    spec.write_text(spec.read_text().replace("51820", "51821"))
    assert differences(world, "b") == {"wireguard.port": ("51820", "51821")}
    status, text, _ = typed(world, "b", "mesh status --check")
    assert (status, "not in force on this node: network.wireguard.port" in text) == (0, True)


def blocked(world, name, setting):
    """Return the row and the note of a setting, after checking that all commands agree on it."""
    status, found = document(world, name, "diff")
    (row,) = (one for one in found["differences"] if one["name"] == setting)
    table = document(world, name, "spec show")[1]["settings"]
    (shown,) = (one for one in table if one["name"] == setting)
    advice = {one["code"]: one["text"] for one in status_json(world.host(name))["advice"]}
    assert (status, str(shown["stated"])) == (1, row["wanted"])
    assert setting in advice["spec-not-applied"]
    assert typed(world, name, "diff")[2] == [f"keel: {shown['obstacle']}"]
    return row["now"], row["wanted"], shown["obstacle"]


def test_a_taken_port_differs_although_no_restart_is_due(world):
    listeners = world.net.nodes["b"].machine.listening_on_ipv4
    listeners[2379] = "etcd (process 7)"
    write(world, "b", "ipv4_loopback: on")
    world.timers("b")
    world.net.nodes["b"].units.restart(ETCD_UNIT)
    now, wanted, obstacle = blocked(world, "b", "etcd.ipv4_loopback")
    assert (now, wanted, "which etcd (process 7) uses" in obstacle) == ("off", "on", True)
    assert document(world, "b", "spec apply")[1]["rule"] == "etcd-port-taken"
    del listeners[2379]
    apply(world, "b", "ipv4_loopback: on")
    assert differences(world, "b") == {}


@pytest.mark.parametrize(
    ("others", "used_mb", "now", "reason"),
    [
        ("quota_mb: 512", 1, "512", "another member asks for 512 MB"),
        ("", 272, "512", "the database may fill half"),
        ("", 1, "256", "the quota is at least 256 MB"),
    ],
)
def test_a_quota_without_effect_differs(large, others, used_mb, now, reason):
    large.etcd.used = used_mb * MB
    apply(large, "ac", others)
    apply(large, "b", "quota_mb: 128")
    found = blocked(large, "b", "etcd.quota_mb")
    assert (found[:2], reason in found[2]) == ((now, "128"), True)
    apply(large, "b", "")
    assert differences(large, "b") == {}


@pytest.mark.parametrize("edited", [100, 1024])
def test_a_quota_in_the_unit_has_no_effect_and_differs_until_it_is_removed(large, edited):
    edit_unit(large, "b", edited)
    large.timers(*"abc", rounds=2)
    large.net.nodes["b"].units.restart(ETCD_UNIT)
    assert blocked(large, "b", "etcd.quota_mb")[:2] == ("512", "512")
    assert quota_shown(large, "a") == (512, 512, "spec")
    edit_unit(large, "b", None)
    assert differences(large, "b") == {}


def test_a_quota_that_a_hidden_file_overrides_differs_until_etcd_runs_without_it(large):
    large.etcd.quotas["b"] = 1024 * MB
    large.net.nodes["b"].units.restart(ETCD_UNIT)
    assert blocked(large, "b", "etcd.quota_mb")[:2] == ("1024", "512")
    large.etcd.quotas.clear()
    assert document(large, "b", "mesh etcd restart")[0] == 0
    assert differences(large, "b") == {}


def test_an_mtu_that_was_set_by_hand_and_in_the_spec_differs_until_it_is_applied(world):
    node = world.net.nodes["b"]
    before = world.spec("b").network.wireguard.mtu
    node.wireguard.devices["keel0"].mtu = 1300
    spec = node.paths.spec
    spec.write_text(spec.read_text().replace("port: 51820", "port: 51820, mtu: 1300"))
    assert differences(world, "b") == {"wireguard.mtu": (str(before), "1300")}
    assert document(world, "b", "spec apply")[0] == 0
    world.timers("b")
    assert (differences(world, "b"), node.wireguard.devices["keel0"].mtu) == ({}, 1300)


@pytest.mark.parametrize(("used", "shown"), [(1, (512, 256, "default")), (140, (512, 512, "data"))])
def test_a_large_quota_that_no_spec_states_stays_only_if_the_data_needs_it(large, used, shown):
    large.etcd.used = used * MB
    apply(large, "abc", "")
    assert quota_shown(large, "a") == shown
    assert bool(differences(large, "a")) == (used == 1)


@pytest.mark.simulated_hours
def test_a_new_member_gets_a_quota_that_only_the_data_needs(large):
    large.etcd.used = 300 * MB
    apply(large, "abc", "")
    large.admit("d")
    grow(large, *"abcd")
    assert (quota_shown(large, "d"), differences(large, "d")) == ((512, 512, "data"), {})


def test_the_third_member_starts_with_the_quota_that_the_first_two_state(fresh):
    fresh.mesh("ab")
    apply(fresh, "ab", "quota_mb: 512")
    fresh.admit("c")
    fresh.rest(*"abc")
    assert (running(fresh, "c"), differences(fresh, "c")) == (512, {})
    assert document(fresh, "c", "spec apply")[1]["changed"] == []


def test_the_largest_stated_quota_is_inherited(large):
    apply(large, "c", "")
    apply(large, "b", "quota_mb: 64")
    assert quota_shown(large, "c") == (512, 512, "members")
    apply(large, "a", "quota_mb: 1024")
    assert quota_shown(large, "c") == (512, 1024, "members")
