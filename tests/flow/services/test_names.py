"""A service's name leads to the healthy instances that a member reaches."""

import random

import pytest

from keel.mesh.node import store
from keel.mesh.services import own_instances, reports
from keel.places.unit_names import ETCD_UNIT, REGISTRAR_UNIT
from tests.fakes.services import Program
from tests.flow.arranged import given
from tests.flow.commands import typed
from tests.flow.growing import three_voters
from tests.flow.network.pending_change_kit import edit
from tests.flow.node.hosts_kit import DEBIAN
from tests.flow.services.services_kit import UNIT, Mesh, with_shop

mesh = given(with_shop)


def everywhere(mesh, names="abc"):
    return {mesh.leads_to(name) for name in names}


def test_every_member_has_the_name_with_its_own_instance_first(mesh):
    assert everywhere(mesh) == {"ab"}
    for name in "ab":
        assert mesh.addresses(name)[0] == str(mesh.world.loaded(name).address)


def test_a_mesh_without_services_runs_no_registrar(tmp_path):
    world = three_voters(tmp_path)
    assert not any(node.units.unit(REGISTRAR_UNIT).starts for node in world.net.nodes.values())


def test_a_crash_and_a_start_are_known_within_a_second(mesh):
    mesh.services.crash("b", UNIT)
    mesh.services.run(0.6)
    assert everywhere(mesh) == {"a"}
    mesh.services.start("b", UNIT)
    mesh.services.run(0.6)
    assert everywhere(mesh) == {"ab"}


def test_a_program_that_restarts_between_two_steps_must_pass_its_check_again(mesh):
    mesh.services.crash("b", UNIT)
    mesh.services.programs["b"][UNIT].status = 503
    mesh.services.start("b", UNIT)
    mesh.services.run(0.6)
    assert everywhere(mesh) == {"a"}


@pytest.mark.parametrize("fault", [{"status": 503}, {"hangs": True}, {"port": 8081}])
def test_a_failing_check_drops_an_active_unit(mesh, fault):
    vars(mesh.services.programs["b"][UNIT]).update(fault)
    mesh.services.run(own_instances.CHECK_SECONDS + 0.6)
    assert everywhere(mesh) == {"a"}


def test_a_program_stops_only_after_every_member_has_dropped_it_for_a_while(mesh):
    seen = []
    mesh.services.stop("b", UNIT, lambda: seen.append((everywhere(mesh), mesh.registered())))
    steps = round(own_instances.GRACE_SECONDS / 0.2)
    assert seen[-steps:] == steps * [({"a"}, "a")]
    assert len(seen) < steps + 6


def test_a_stop_waits_for_a_member_that_misses_reports_but_not_for_ever(mesh):
    until = mesh.world.net.clock.monotonic() + 3
    clock = mesh.world.net.clock
    mesh.services.loses = lambda *pair: pair == ("b", "c") and clock.monotonic() < until
    assert mesh.services.stop("b", UNIT) >= 3 + own_instances.GRACE_SECONDS
    mesh.services.start("b", UNIT)
    mesh.services.run()
    mesh.services.running["c"].registrar.write_names = lambda: None  # Its disk hangs.
    assert mesh.services.stop("b", UNIT) == pytest.approx(own_instances.STOP_SECONDS, abs=0.5)


def test_the_last_instance_stops_at_once(mesh):
    mesh.services.crash("a", UNIT)
    mesh.services.run()
    assert mesh.services.stop("b", UNIT) < 0.5


@pytest.mark.parametrize("lost", [("b", "c"), ("c", "b")])
def test_a_link_that_works_in_only_one_direction_drops_the_instance(mesh, lost):
    mesh.services.loses = lambda *pair: pair == lost
    mesh.services.run(reports.SILENCE_SECONDS + 0.6)
    assert [mesh.leads_to(name) for name in "abc"] == ["ab", "ab", "a"]
    mesh.services.loses = lambda *pair: False
    mesh.services.run(2)
    assert everywhere(mesh) == {"ab"}


def test_a_healthy_instance_keeps_its_name_on_a_lossy_link_and_nothing_is_written(mesh):
    chance = random.Random(1)
    mesh.services.loses = lambda *pair: chance.random() < 0.05
    before = [node.files.changes for node in mesh.world.net.nodes.values()]
    mesh.services.run(120, step=1.0)
    assert [node.files.changes for node in mesh.world.net.nodes.values()] == before
    assert everywhere(mesh) == {"ab"}


def test_a_restart_of_the_registrar_changes_no_name(mesh):
    mesh.world.net.nodes["b"].units.restart(REGISTRAR_UNIT)
    for _ in range(10):
        mesh.services.run(0.2)
        assert everywhere(mesh) == {"ab"}


def test_the_names_need_no_etcd(mesh):
    for name in "abc":
        mesh.world.net.nodes[name].units.stop(ETCD_UNIT)
    mesh.services.crash("b", UNIT)
    mesh.services.run()
    assert everywhere(mesh) == {"a"}


def test_after_a_boot_alone_the_name_has_only_the_local_instance(mesh):
    for name in "abc":
        mesh.world.off(name, seconds=1)
    mesh.world.boot("a")
    mesh.services.start("a", UNIT)
    mesh.services.run()
    assert mesh.leads_to("a") == "a"


@pytest.mark.parametrize(
    "raw", [b"", b"[]", b"\xff", b'{"hears": true, "listing": {"shop": "healthy"}}']
)
def test_a_member_cannot_claim_a_service_that_it_has_not_declared(mesh, raw):
    mesh.services.running["c"].sockets.send(mesh.world.loaded("a").address, raw)
    mesh.services.run(0.2)
    assert mesh.leads_to("a") == "ab"


def test_each_name_has_only_the_addresses_at_which_the_check_passes(tmp_path):
    mesh = Mesh(three_voters(tmp_path))
    for name in "ab":
        edit(mesh.world, name, "network:\n", "network:\n  ipv4_range: 10.77.0.0/16\n")
        assert typed(mesh.world, name, "spec apply")[0] == 0
    mesh.serve("a", Program(8080, versions=(6,)))
    mesh.serve("b", Program(8080, versions=(4,)))
    (ipv4,) = mesh.addresses("a", "shop.service.ipv4.keel")
    assert mesh.addresses("a") == [str(mesh.world.loaded("a").address), ipv4]
    assert (mesh.leads_to("c"), len(mesh.addresses("c"))) == ("a", 1)
    assert ipv4 in mesh.keys()["/skydns/keel/ipv4/service/shop/b"]


def test_the_last_service_takes_every_trace_with_it(mesh):
    for name in "ab":
        mesh.declare(name)
    for node in map(mesh.world.net.nodes.get, "abc"):
        assert b"service" not in node.paths.hosts.read_bytes()
        assert not node.units.unit(REGISTRAR_UNIT).active
        assert not node.paths.service_drop_in(UNIT).parent.exists()
    assert mesh.keys() == {}
    assert mesh.world.net.nodes["a"].units.unit(UNIT).active


def test_the_sync_removes_a_block_that_no_registrar_has_removed(mesh):
    mesh.world.net.nodes["c"].units.unit(REGISTRAR_UNIT).masked = True
    mesh.world.net.nodes["c"].units.stop(REGISTRAR_UNIT)
    for name in "ab":
        mesh.declare(name)
    mesh.world.sync("c")
    assert b"service" not in mesh.world.host("c").paths.hosts.read_bytes()


def test_a_member_that_leaves_keeps_no_name_and_no_drop_in(mesh):
    mesh.world.leave("b")
    mesh.services.run(2)
    assert mesh.world.host("b").paths.hosts.read_bytes() == DEBIAN
    assert not mesh.world.host("b").paths.service_drop_in(UNIT).exists()
    assert everywhere(mesh, "ac") == {"a"}


def test_a_removed_member_delays_no_stop_of_its_program(mesh):
    world = mesh.world
    removal = store.sign_removal(world.host("a"), world.loaded("a"), world.loaded("b").key)[1]
    store.merge_into(world.host("b"), world.loaded("b"), removal)
    mesh.services.run(3)
    assert mesh.addresses("b") == []
    assert mesh.services.stop("b", UNIT) == 0


def test_hosts_file_off_also_removes_the_services(mesh):
    edit(mesh.world, "c", "network:\n", "network:\n  hosts_file: off\n")
    typed(mesh.world, "c", "spec apply")
    mesh.services.run(16, step=1.0)
    assert mesh.world.host("c").paths.hosts.read_bytes() == DEBIAN


def test_a_broken_spec_keeps_the_service(mesh):
    mesh.world.host("b").paths.spec.write_text("services: [")
    mesh.world.timers("b", seconds=0)
    mesh.services.run(16, step=1.0)
    assert everywhere(mesh) == {"ab"}
