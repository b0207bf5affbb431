"""reset.json is damaged while a reset is interrupted."""

import base64
import json

import pytest

from tests.fakes.etcd import UNIT
from tests.flow.arranged import given
from tests.flow.etcd.cluster.reset_kit import reset
from tests.flow.faults.stories_reset import holds, one_left
from tests.flow.held import codes, failed

pytestmark = pytest.mark.simulated_hours
world = given(one_left)


def interrupt(world, is_time):
    node = world.net.nodes["a"]
    node.effects.crash_on = lambda _: node.paths.etcd_reset.exists() and is_time(node)
    assert node.dies(lambda: reset(world, "b", "c"))
    node.new_life()
    return node.paths


def torn(raw):
    return raw[: len(raw) // 2]


def with_damaged_record(raw):
    return json.dumps({**json.loads(raw), "record": base64.b64encode(b"{").decode()}).encode()


MOMENTS = {
    "signed": lambda node: True,
    "between the old data and the new": lambda node: not node.paths.etcd_data.exists(),
    "new data in place": lambda node: not node.paths.etcd_next_data.exists(),
    "serving": lambda node: node.units.unit(UNIT).active,
}


@pytest.mark.parametrize("damage", [torn, with_damaged_record])
@pytest.mark.parametrize("moment", MOMENTS)
def test_the_timer_completes_the_reset_from_the_spare_copy(world, moment, damage):
    paths = interrupt(world, MOMENTS[moment])
    paths.etcd_reset.write_bytes(damage(paths.etcd_reset.read_bytes()))
    world.timers("a", seconds=10.0, rounds=4)
    holds(world)
    assert "state-damaged" in codes(world)
    assert not paths.etcd_reset_copy.exists()


def test_without_the_copy_the_hint_repeats_the_reset(world):
    paths = interrupt(world, MOMENTS["signed"])
    for path in (paths.etcd_reset, paths.etcd_reset_copy):
        path.write_bytes(b"{")
    world.timers("a")
    assert "state-corrupt" not in failed(world, "a")
    assert "run `keel mesh etcd reset` again" in "".join(world.net.nodes["a"].console.said)
    reset(world, "b", "c")
    world.timers("a", seconds=10.0, rounds=4)
    holds(world)
