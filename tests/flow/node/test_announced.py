"""The settings that a member announces, and what a spec that cannot be read does to them."""

import pytest

from tests.flow.arranged import arranged, given
from tests.flow.commands import typed
from tests.flow.world import World

EVERYTHING = """\
installation: {mode: cloud_advanced}
node: {name: a, site: home}
network: {ipv4_range: 10.77.0.0/16}
monitor: {channels: [{type: webhook, url: "https://hooks.example/SECRET"}]}
backup: {copies: [{type: directory, path: /mnt/SECRET}]}
"""
WORDS = ["copies-snapshots.v1", "sends-alerts.v1", "site=home", "ipv4=10.77.0.0/16"]


@given
@arranged
def world(scratch):
    made = World(scratch)
    made.node("a", mode="cloud_advanced").paths.spec.write_text(EVERYTHING)
    made.mesh("ab", mode="cloud")
    made.timers()
    return made


def heard(world):
    world.timers()
    return [word for word in world.member("b", "a").self_record.versions if word in WORDS]


def test_every_setting_of_the_table_is_announced_without_its_secrets(world):
    assert heard(world) == WORDS
    assert "SECRET" not in str(world.member("b", "a").self_record)


@pytest.mark.parametrize("has_cache", [True, False], ids=["with the cache", "without the cache"])
def test_a_typo_elsewhere_in_the_spec_withdraws_nothing(world, has_cache):
    paths = world.host("a").paths
    paths.spec.write_text(f"{EVERYTHING}etdc: {{}}\n")
    if not has_cache:
        paths.spec_cache.unlink()
    assert heard(world) == WORDS


def test_a_valid_spec_withdraws_what_it_lacks(world):
    world.host("a").paths.spec.write_text("installation: {mode: cloud_advanced}\n")
    assert typed(world, "a", "spec apply")[0] == 0
    assert heard(world) == []


def test_a_range_that_is_undone_is_announced_despite_a_typo(world):
    spec = world.host("a").paths.spec
    spec.write_text(EVERYTHING.replace("10.77", "10.78"))
    world.node("a").machine.sessions = (world.member("b", "b").address,)
    world.off("b")
    assert typed(world, "a", "spec apply")[0] == 4
    assert str(world.member("a", "a").ipv4_range) == "10.78.0.0/16"
    spec.write_text("etdc: {}\n")
    world.undo("a")
    assert str(world.member("a", "a").ipv4_range) == "10.77.0.0/16"
