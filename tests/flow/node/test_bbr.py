"""BBR on keel's routes: the default, the setting, and a kernel without the module."""

from keel.ports.wireguard import Bbr
from tests.flow.arranged import arranged, given
from tests.flow.commands import document, typed
from tests.flow.world import World


@given
@arranged
def world(scratch):
    made = World(scratch)
    made.mesh("ab")
    return made


def routes(world, name):
    return world.host(name).wireguard.bbr("keel0")


def turn_off(world, name):
    spec = world.host(name).paths.spec
    spec.write_text(spec.read_text().replace("network:\n", "network:\n  bbr: off\n"))


def findings(world, name):
    return [one["code"] for one in document(world, name, "mesh doctor")[1]["findings"]]


def test_the_founder_and_a_new_member_use_bbr(world):
    assert [routes(world, name) for name in "ab"] == [Bbr.ON, Bbr.ON]


def test_the_setting_turns_bbr_off_even_if_the_spec_breaks_later(world):
    turn_off(world, "b")
    difference = {"name": "bbr", "now": "on", "wanted": "off"}
    assert document(world, "b", "diff")[1]["differences"] == [difference]
    assert typed(world, "b", "spec apply")[0] == 0
    assert routes(world, "b") is Bbr.OFF
    assert typed(world, "b", "diff")[0] == 0

    world.sync("b")
    world.host("b").paths.spec.write_text("network: [")
    world.off("b")
    world.boot("b")
    assert routes(world, "b") is Bbr.OFF


def test_the_setting_is_not_offered_to_other_members(world):
    turn_off(world, "b")
    status, out, err = typed(world, "a", "spec copy b --exact --yes")
    assert status == 0
    assert "bbr" not in "".join([out, *err, world.host("a").paths.spec.read_text()])


def test_without_the_module_only_the_doctor_speaks_of_it(world):
    world.net.nodes["b"].wireguard.has_bbr = False
    status, out, err = typed(world, "b", "mesh sync")
    assert (status, routes(world, "b")) == (0, Bbr.MISSING)
    assert "bbr" not in "".join([out, *err]).lower()
    assert typed(world, "b", "diff")[0] == 0
    assert "bbr-missing" in findings(world, "b")

    world.net.nodes["b"].wireguard.has_bbr = True
    assert typed(world, "b", "spec apply")[0] == 0
    assert routes(world, "b") is Bbr.ON
    assert "bbr-missing" not in findings(world, "b")


def test_the_doctor_does_not_advise_bbr_against_the_setting(world):
    world.net.nodes["b"].wireguard.has_bbr = False
    turn_off(world, "b")
    world.sync("b")
    assert "bbr-missing" not in findings(world, "b")
