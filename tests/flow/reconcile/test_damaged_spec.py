"""A member with an unreadable spec keeps working. Only commands that need the spec fail."""

import os
from collections.abc import Callable
from pathlib import Path

import pytest

from keel.mesh.channel import broadcast
from keel.mesh.lifecycle import create
from keel.mesh.node import spec_file, store
from keel.mesh.reconcile import apply
from keel.results.errors import SpecError
from keel.results.outcome import Incomplete
from keel.spec.model import Overlay
from keel.values.types import Capability, Mode
from tests.flow.arranged import arranged, given
from tests.flow.held import status_json
from tests.flow.network.pending_change_kit import seen
from tests.flow.world import World


@arranged
def three_members(scratch):
    """a and b can run etcd, and c cannot. a has a port and an MTU that are not the defaults."""
    made = World(scratch)
    spec = made.node("a").paths.spec
    spec.write_text(spec.read_text().replace("51820", "51999, mtu: 1300"))
    made.mesh("ab")
    made.admit("c", mode="cloud")
    return made


world = given(three_members)


def test_the_parsed_spec_is_cached_until_the_file_changes(world):
    """The cache is next to the spec, where the channel's process cannot write."""
    spec, known = world.net.nodes["a"].paths.spec, world.net.nodes["a"].paths.spec_cache
    world.sync("a")
    first = known.read_bytes()
    assert spec_file.read_strict(world.host("a")).network.wireguard.port == 51999
    spec.write_text(spec.read_text().replace("51999", "52000"))
    assert spec_file.read_strict(world.host("a")).network.wireguard.port == 52000
    world.sync("a")
    assert known.read_bytes() != first
    known.write_bytes(first.replace(b"51999", b"[]"))  # not a valid spec
    assert spec_file.read_strict(world.host("a")).network.wireguard.port == 52000
    spec.write_text(spec.read_text().replace("52000", "51999"))
    assert spec_file.read_strict(world.host("a")).network.wireguard.port == 51999


def test_a_spec_with_only_comments_is_cached_once(world):
    paths = world.net.nodes["c"].paths
    paths.spec.write_text("# only defaults\n")
    world.sync("c")
    first = paths.spec_cache.stat()
    world.sync("c")
    assert paths.spec_cache.stat().st_ino == first.st_ino


@pytest.mark.parametrize("how", ["leaves", "deletes"])
def test_the_cache_is_deleted_after_a_leave_and_with_the_spec(world, how):
    """The cache may contain a webhook's secret, and a node without a mesh never updates it."""
    paths = world.net.nodes["c"].paths
    world.sync("c")
    assert paths.spec_cache.exists()
    if how == "leaves":
        world.leave("c")
    else:
        paths.spec.unlink()
        world.sync("c")
    assert not paths.spec_cache.exists()


def garbled(path):
    path.write_bytes(b"network: [\n")


def of_a_later_version(path):
    path.write_text(path.read_text() + "telemetry: {on: true}\n")


def a_directory(path):
    path.unlink()
    path.mkdir()


def a_link(path):
    path.rename(path.with_name("elsewhere.yaml"))
    path.symlink_to(path.with_name("elsewhere.yaml"))


def a_pipe(path):
    path.unlink()
    os.mkfifo(path)


def emptied(path):
    path.write_bytes(b"")


def commented_out(path):
    lines = path.read_text().splitlines(keepends=True)
    path.write_text("".join(f"# {line}" for line in lines))


def cut_short(path):
    path.write_text("node: {name: a}\n")


def cut_out(path):
    path.write_text('monitor: {channels: [{type: command, argv: ["/bin/tell", "mode: loud"]}]}\n')


def without_a_value(path):
    path.write_text("installation: {mode: }\n")


def gone(path):
    path.unlink()


DAMAGES = (garbled, of_a_later_version, a_directory, a_link, a_pipe)
LOSSES = (emptied, commented_out, cut_short, cut_out, without_a_value, gone)
"""These leave a valid spec on a node that could never run etcd."""
damages = pytest.mark.parametrize(
    "damage", [pytest.param(d, id=d.__name__) for d in (*DAMAGES, *LOSSES)]
)
Damage = Callable[[Path], None]


def spoil(world, damage):
    damage(world.net.nodes["a"].paths.spec)


@damages
def test_a_member_with_a_damaged_spec_syncs_responds_and_boots(world, damage):
    before = seen(world, "a")
    spoil(world, damage)
    world.timers()
    world.net.nodes["a"].power_off()
    world.boot("a")
    world.timers()
    assert world.refused == []
    assert seen(world, "a") == before
    told = world.member("c", "a")
    assert told.capability is Capability.ETCD
    others = store.others(world.loaded("c"))
    assert len(broadcast.answered(broadcast.ping(world.host("c"), world.loaded("c"), others))) == 2


@damages
@pytest.mark.parametrize("by_hand", [False, True], ids=["by its timer", "by hand"])
def test_a_pending_change_is_undone_despite_a_damaged_spec(world, damage, by_hand):
    before = seen(world, "a")
    world.net.nodes["a"].machine.sessions = (world.loaded("b").address,)
    assert isinstance(world.remove("a", "b"), Incomplete)
    assert seen(world, "a") != before
    spoil(world, damage)
    if by_hand:
        assert world.undo("a").changed
    else:
        world.net.clock.sleep(121)
    assert seen(world, "a") == before


def test_a_pending_change_is_confirmed_despite_a_damaged_spec(world):
    world.net.nodes["a"].machine.sessions = (world.loaded("b").address,)
    assert isinstance(world.remove("a", "b"), Incomplete)
    spoil(world, garbled)
    assert world.confirm("a").changed == ("member/b removed",)


@damages
def test_status_warns_of_a_damaged_spec(world, damage):
    spoil(world, damage)
    found = status_json(world.host("a"))
    (told,) = (one for one in found["warnings"] if one["code"] == "spec-invalid")
    assert str(world.host("a").paths.spec) in told["text"]


@damages
def test_apply_and_edits_of_the_spec_fail_while_the_spec_is_damaged(world, damage):
    spoil(world, damage)
    before = seen(world, "a")
    with pytest.raises(SpecError):
        apply.apply(world.host("a"))
    assert seen(world, "a") == before
    with pytest.raises(SpecError):
        spec_file.set_etcd(world.host("a"), Overlay.ENABLED)


@pytest.mark.parametrize("damage", [pytest.param(d, id=d.__name__) for d in DAMAGES])
def test_no_mesh_is_created_with_an_unreadable_spec(world, damage):
    spoiled = world.node("d").paths.spec
    damage(spoiled)
    with pytest.raises(SpecError):
        create.create(world.host("d"), spec_file.load(world.host("d")))


@pytest.mark.parametrize("loss", [pytest.param(d, id=d.__name__) for d in LOSSES])
@pytest.mark.parametrize("name", ["c", "d"], ids=["a member that is not capable", "a new node"])
def test_a_missing_mode_means_the_default_on_a_node_that_never_could_run_etcd(world, loss, name):
    loss(world.node(name, mode="cloud").paths.spec)
    assert spec_file.read_strict(world.host(name)).installation.mode is Mode.CLOUD


def test_an_explicit_mode_replaces_the_remembered_mode(world):
    spoil(world, emptied)
    world.net.nodes["a"].paths.spec.write_text('{"installation": {"mode": "cloud"}}\n')
    world.timers()
    told = world.member("c", "a")
    assert told.capability is not Capability.ETCD
    spoil(world, emptied)
    assert spec_file.load(world.host("a")).unread == ""


ONE_LINE = """\
{"monitor": {"channels": [{"type": "webhook", "url": "https://localhost/#alerts"}]}, \
"installation": {"mode": "cloud_advanced"}}
"""
ESCAPED = 'installation: {"m\\u006fde": cloud_advanced}\n'


@pytest.mark.parametrize("spelt", [ONE_LINE, ESCAPED], ids=["one line", "escaped"])
def test_a_mode_in_unusual_yaml_syntax_is_recognized(world, spelt):
    world.net.nodes["a"].paths.spec.write_text(spelt)
    assert spec_file.read_strict(world.host("a")).installation.mode is Mode.CLOUD_ADVANCED
