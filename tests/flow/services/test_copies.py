"""`keel spec copy` offers the services, also those of a dead member."""

from datetime import timedelta

import pytest

from keel.spec.model import MAX_SERVICES, Service
from tests.fakes.services import Program
from tests.flow.arranged import given
from tests.flow.commands import document
from tests.flow.held import status_json
from tests.flow.replace import replace_kit
from tests.flow.services.services_kit import SHOP, UNIT, with_shop

mesh = given(with_shop)
KEYS = {"web/{member}": 'a "text": #1\n'}


def copy(mesh, name, line):
    status, found = document(mesh.world, name, f"spec copy {line}")
    assert status == 0, found
    return found


def test_a_service_is_copied_once_its_unit_is_installed_but_without_credentials(mesh):
    mesh.declare("a", shop=SHOP | {"keys": KEYS, "credentials_for": "www-data"})
    (remark,) = copy(mesh, "c", "a")["left_out"]
    assert f"{UNIT} is not installed" in remark["text"]
    mesh.services.install("c", UNIT, Program(8080))
    (remark,) = copy(mesh, "c", "a")["left_out"]
    assert "credentials_for: www-data" in remark["text"]
    assert mesh.world.spec("c").services == {"shop": Service(unit=UNIT, keys=KEYS, **SHOP)}


@pytest.mark.parametrize("name", ["404", "true", "null", "1e3"])
def test_a_name_stays_a_text_in_the_spec(mesh, name):
    mesh.declare("a", **{name: {"unit": UNIT, "port": 8080}})
    copy(mesh, "b", "a")
    assert mesh.world.spec("b").services.keys() == {name, "shop"}


@pytest.mark.parametrize("section", ["", "services:\n", "services:\n    x: {port: 1}  # mine\n"])
def test_any_layout_of_the_section_takes_several_services(mesh, section):
    mesh.declare("a", shop=SHOP, second=SHOP | {"unit": UNIT})
    spec = mesh.world.host("c").paths.spec
    spec.write_text(spec.read_text() + section)
    mesh.services.install("c", UNIT, Program(8080))
    copy(mesh, "c", "a")
    assert mesh.world.spec("c").services.keys() >= {"shop", "second"}
    assert ("# mine" in spec.read_text()) == ("# mine" in section)


def test_services_beyond_the_limit_are_left_out(mesh):
    mesh.declare("a", **{f"s{number}": SHOP | {"unit": UNIT} for number in range(MAX_SERVICES)})
    found = copy(mesh, "b", "a")
    assert (len(found["copied"]), len(found["left_out"])) == (MAX_SERVICES - 1, 1)


@pytest.mark.parametrize("source", "ac")
def test_even_an_exact_copy_changes_and_removes_no_service(mesh, source):
    mesh.declare("b", shop={"port": 9090})
    assert copy(mesh, "b", f"{source} --exact")["copied"] == []


@pytest.mark.simulated_hours
def test_the_successor_gets_the_dead_members_own_declarations(mesh):
    world = mesh.world
    own = {"shop": SHOP | {"keys": KEYS}, "only": {"unit": UNIT, "port": 8080}}
    mesh.declare("b", **own)
    declared = world.spec("b").services
    replace_kit.die(world, "b")
    replace_kit.join_all(world, replace_kit.replace(world, "a", "b"), "d")
    assert "service-ended" in [one["code"] for one in status_json(world.host("c"))["advice"]]
    mesh.services.install("d", UNIT, Program(8080))
    copy(mesh, "d", "a")
    assert world.spec("d").services == declared
    world.settle()
    assert "service-ended" not in [one["code"] for one in status_json(world.host("c"))["advice"]]


def test_a_copy_ends_a_month_after_its_members_removal(mesh):
    world = mesh.world
    stored = world.host("a").paths.service_copies / world.loaded("b").key
    world.leave("b")
    world.sync("a")
    assert stored.exists()
    world.net.clock.leap(timedelta(days=31).total_seconds())
    world.sync("a")
    assert not stored.exists()
