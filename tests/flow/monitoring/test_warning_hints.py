"""Critical warnings whose hint depends on the cause. The scenarios netns/scenarios/warnings_*.py
type the same hints in the lab."""

import pytest

from keel.places.unit_names import SYNC_TIMER
from tests.flow.arranged import given
from tests.flow.commands import typed
from tests.flow.growing import days, three_in_a_cluster
from tests.flow.held import codes
from tests.flow.monitoring.warning_causes_kit import hint_of, type_hint

pytestmark = pytest.mark.simulated_hours

world = given(three_in_a_cluster)


@pytest.mark.parametrize("after_a_boot", [False, True])
def test_a_node_with_a_copied_wireguard_key_does_not_disturb_the_owner_of_the_key(
    world, after_a_boot
):
    key_file = world.host("c").paths.wireguard_key
    own_key, roster = key_file.read_bytes(), world.loaded("c").roster
    key_file.write_bytes(world.host("b").paths.wireguard_key.read_bytes())
    if after_a_boot:
        world.off("c")
        world.boot("c")
    world.timers()
    assert codes(world, "c")[0] == "wireguard-key-twice"
    assert (world.peers("c"), world.loaded("c").roster) == (set(), roster)
    key_file.write_bytes(own_key)
    world.up("c")
    world.timers(rounds=2)
    assert [codes(world, name) for name in "abc"] == [[], [], []]


@pytest.mark.parametrize("option", ["", " --runtime"])
def test_status_and_apply_name_the_command_that_unmasks_a_unit(world, option):
    unit = world.net.nodes["b"].units.unit(SYNC_TIMER)
    unit.masked, unit.until_boot = True, bool(option)
    hint = hint_of(world, "b", "unit-idle")
    assert hint.startswith(f"run `systemctl unmask{option} {SYNC_TIMER}`")
    refusal = [f"keel: error: {SYNC_TIMER} is masked", f"keel: hint: {hint}"]
    assert typed(world, "b", "spec apply") == (3, "", refusal)


def test_a_certificate_that_expires_with_its_root_needs_a_new_root(world):
    days(world, 3645)
    world.timers(rounds=3)
    assert hint_of(world, "b", "certificate-ends") == hint_of(world, "b", "root-ends")
    days(world, 6)
    assert hint_of(world, "b", "certificate-ends") == hint_of(world, "b", "root-not-valid")
    type_hint(world, "b", "root-not-valid", "mesh etcd replace-ca-now", on="a")
    world.timers(rounds=3)
    assert not {"root-not-valid", "certificate-ends"} & set(codes(world, "b"))
