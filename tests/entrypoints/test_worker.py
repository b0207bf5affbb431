"""The work that the worker does for the channel, and how long the worker keeps running."""

import threading
from contextlib import contextmanager

import pytest

from keel.entrypoints.worker import InProcessUnits, Job, is_needed
from keel.places.unit_names import TEND_UNIT
from keel.results.errors import DiskTrouble, Internal
from tests.cases import cases
from tests.fakes import fence
from tests.flow.growing import three_voters
from tests.flow.world import World

PATIENCE = 10.0


def idle(world, name):
    return InProcessUnits(world.net.nodes[name].units, {})


@contextmanager
def at_work(world, name):
    over = threading.Event()
    job = Job("held", lambda: over.wait(PATIENCE))
    job.request()
    try:
        yield InProcessUnits(world.net.nodes[name].units, {TEND_UNIT: job})
    finally:
        over.set()


@cases(
    "mode, needed",
    {
        "a bootstrap may come": ("cloud_advanced", True),
        "none may": ("cloud", False),
    },
)
def test_the_worker_keeps_running_while_a_bootstrap_may_come(mode, needed, tmp_path):
    world = World(tmp_path)
    world.node("a", mode=mode)
    world.create("a")
    assert is_needed(world.host("a"), idle(world, "a")) is needed


def test_on_a_cluster_member_the_worker_is_needed_only_during_a_pass(tmp_path):
    world = three_voters(tmp_path)
    assert not is_needed(world.host("a"), idle(world, "a"))
    with at_work(world, "a") as units:
        assert is_needed(world.host("a"), units)


def test_damaged_state_does_not_keep_the_worker_running(tmp_path):
    world = three_voters(tmp_path)
    world.host("a").paths.etcd_cluster.write_text("{")
    assert not is_needed(world.host("a"), idle(world, "a"))


def test_the_channel_can_access_keels_state_but_not_etcds_files(tmp_path):
    world = three_voters(tmp_path)
    host = fence.narrowed(world.net.nodes["b"])
    assert host.files.read(host.paths.genesis)
    for path in (host.paths.etcd_config / "member.pem", host.paths.etcd_marker):
        with pytest.raises(DiskTrouble):
            host.files.read(path)
    with pytest.raises(DiskTrouble):
        host.overlay.laid("member.pem")
    with pytest.raises(DiskTrouble):
        host.files.write(host.paths.etcd_drop_in, b"")
    with pytest.raises(Internal):
        host.units.stop("etcd.service")


def test_a_join_preloads_the_worker_before_the_confirmation(tmp_path):
    world = World(tmp_path)
    world.node("a")
    world.node("b")
    world.create("a")
    said: list[str] = []
    world.net.nodes["a"].overheard = said
    world.join("b", world.invite("a"))
    assert said[0] == "ready"
