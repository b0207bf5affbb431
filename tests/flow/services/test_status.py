"""The services in the status, its page, the metrics and the alerts."""

import errno

import pytest

from keel.cli import status
from keel.mesh.membership import announced
from keel.mesh.monitoring.alerting.alert_watch import load_alerts
from keel.mesh.services.registry import LEASE_SECONDS
from keel.mesh.wireguard import tunnel
from keel.places.unit_names import REGISTRAR_UNIT
from keel.values.record_types import replace
from tests.fakes.services import Program
from tests.flow.arranged import given
from tests.flow.commands import typed
from tests.flow.held import codes, says, status_json, warned
from tests.flow.services.services_kit import SHOP, UNIT, with_shop

mesh = given(with_shop)


def test_the_status_and_its_page_have_each_service(mesh):
    mesh.services.crash("b", UNIT)
    mesh.services.run()
    page = mesh.world.net.nodes["c"].root / "page.html"
    _, out, _ = typed(mesh.world, "c", f"mesh status --html {page}")
    assert "SERVICE  HEALTHY  PORT  ON\nshop     1 of 2   8080  a\n" in out
    assert "1 of 2 healthy" in page.read_text()
    assert "b (inactive)" in page.read_text()
    (row,) = status_json(mesh.world.host("c"))["services"]
    assert row["instances"][1] == {
        "member": "b",
        "port": 8080,
        "healthy": False,
        "state": "inactive",
    }


def test_fewer_instances_are_a_warning_and_none_is_critical(mesh):
    assert warned(mesh.world, "c") == []
    for name, severity in (("b", "warning"), ("a", "critical")):
        mesh.services.crash(name, UNIT)
        mesh.services.run()
        (warning,) = warned(mesh.world, "c")
        assert (warning["code"], warning["severity"]) == ("service-unhealthy", severity)
        assert warning["remedy"] == f"run `systemctl status {UNIT}` on {name}"


def test_the_metrics_have_the_same_numbers_and_the_alert_has_the_usual_delay(mesh):
    world = mesh.world
    world.sync("c")
    world.settle()
    world.host("c").paths.textfile.parent.mkdir(parents=True)
    mesh.services.crash("b", UNIT)
    mesh.services.run()
    world.sync("c")
    world.settle()
    metrics = world.host("c").paths.textfile.read_text()
    assert 'keel_service_healthy{service="shop"} 1.0\n' in metrics
    assert 'keel_service_declared{service="shop"} 2.0\n' in metrics
    (alert,) = load_alerts(world.host("c")).open
    assert (alert.code, alert.told) == ("service-unhealthy", {})


def test_a_dead_member_explains_its_instance(mesh):
    mesh.world.off("b")
    mesh.services.run()
    causes = {one["code"]: one["caused_by"] for one in warned(mesh.world, "c")}
    assert causes["service-unhealthy"] in ("member-down", "member-suspect")


def test_without_its_registrar_a_member_calls_no_instance_healthy(mesh):
    mesh.world.net.nodes["c"].units.stop(REGISTRAR_UNIT)
    found = status.collect_status(mesh.world.host("c"))
    assert (found.services[0].healthy, codes(mesh.world, "c")) == (None, ["registrar-fails"])
    mesh.world.sync("c")
    mesh.services.run()
    assert codes(mesh.world, "c") == []


def test_an_immutable_hosts_file_is_a_warning(mesh):
    disk = mesh.world.net.nodes["c"].disk
    disk.refuse = lambda step: errno.EPERM if "etc/hosts" in step.path else None
    mesh.services.run(16, step=1.0)
    assert codes(mesh.world, "c") == ["registrar-fails"]


def test_keys_that_etcd_has_refused_for_a_whole_lease_are_a_warning(mesh):
    mesh.world.etcd.lost_requests["txn"] = 999
    mesh.declare("b", shop=SHOP | {"keys": {"{member}": ""}})
    assert codes(mesh.world, "b") == []
    mesh.services.run(LEASE_SECONDS + 5, step=1.0)
    assert "keys in etcd" in warned(mesh.world, "b")[0]["text"]


def test_different_ports_are_a_warning(mesh):
    mesh.serve("c", Program(9090), port=9090)
    assert codes(mesh.world, "a") == ["service-ports-differ"]


def test_a_member_of_the_previous_release_is_named(mesh):
    facts = replace(mesh.world.member("c", "c").facts, has_registrar=False)
    record = says(mesh.world, "c", versions=announced.to_words(facts))
    tunnel.merge_records(mesh.world.host("a"), mesh.world.spec("a"), (record,))
    advice = {one["code"]: one["text"] for one in status_json(mesh.world.host("a"))["advice"]}
    assert "no names on c" in advice["member-without-names"]


@pytest.mark.parametrize("command", ["spec apply", "diff"])
def test_a_unit_that_is_not_installed_is_named(mesh, command):
    mesh.edit("c", typo={"port": 80})
    _, out, err = typed(mesh.world, "c", command)
    assert "typo.service is not installed" in " ".join([out, *err])


def test_apply_waits_for_the_first_check_and_explains_a_failure(mesh):
    mesh.services.install("c", UNIT, Program(8081))
    mesh.services.start("c", UNIT)
    mesh.edit("c", shop=SHOP)
    mesh.world.net.clock.after(1, lambda: mesh.services.run(3))
    _, _, err = typed(mesh.world, "c", "spec apply")
    assert "shop is not healthy on this node yet: port 8080 is closed" in " ".join(err)
