"""The first hint of a status must be the one that works."""

import re
import shutil

import pytest

from keel.places.unit_names import ETCD_UNIT
from keel.results.errors import ProcFailed
from tests.flow.arranged import given
from tests.flow.commands import typed
from tests.flow.etcd.signer import missed_kit, move_and_replace_kit as signer_kit
from tests.flow.growing import three_in_a_cluster
from tests.flow.held import codes, status_json, warned
from tests.flow.monitoring.agreement_kit import assert_one_story
from tests.flow.monitoring.warning_causes_kit import hint_of
from tests.flow.recovery.key_kit import keyed_cluster
from tests.flow.replace.replace_kit import until_voters
from tests.flow.threats.threats_kit import admit_key, keep, run

pytestmark = pytest.mark.simulated_hours

world = given(three_in_a_cluster)
keyed = given(keyed_cluster)


def commands(hint):
    return re.findall("`keel ([^`]+)`", hint)


def lose_data(world, name):
    node = world.net.nodes[name]
    node.units.stop(ETCD_UNIT)
    shutil.rmtree(node.paths.etcd_data)
    world.etcd.settle()


def test_when_most_voters_have_lost_their_data_the_hint_is_a_reset(world):
    world.etcd.write_logs()
    lose_data(world, "b")
    assert commands(warned(world, "b")[0]["remedy"])[-1] == "mesh etcd recover"
    lose_data(world, "c")
    for name in "abc":
        hints = [commands(warning["remedy"]) for warning in warned(world, name)]
        assert {hint[-1] for hint in hints} == {"mesh etcd reset"}
        line = "mesh status --long" if name == "a" else "mesh status"  # a first refers to b and c.
        assert typed(world, name, line)[1].count("keel mesh etcd reset") == 1
        assert_one_story(world, name)
    run(world, "a", "mesh etcd reset")
    until_voters(world, "abc")


def test_a_replaced_signer_that_has_missed_too_many_records_is_told_to_join_again(world):
    export = signer_kit.export(world)
    signer_kit.gone(world)
    signer_kit.replace(world, "b", export)
    signer_kit.rounds(world, "bc", 3)
    for _ in range(10):
        missed_kit.replace_root(world, "b")
    world.boot("a")
    signer_kit.rounds(world, "abc", 3)
    first, *others = warned(world, "a")
    assert first["code"] == "signer-moved"
    assert {one["caused_by"] for one in others} == {"signer-moved"}
    remove, invite, join = commands(first["remedy"].replace("FILE", str(world.recovery_key())))
    run(world, "b", f"{remove} --confirm a")
    token = world.scratch() / "token"
    token.write_text(typed(world, "b", invite)[1])
    status, _, errors = typed(world, "a", f"{join} --token-file {token}")
    assert (status, commands(errors[-1])[0]) == (3, "mesh leave")
    run(world, "a", "mesh leave --yes")
    world.admit("a", "b")
    until_voters(world, "abc")
    assert codes(world, "a") == []


def test_without_age_the_recovery_is_not_ready(keyed):
    def not_found(call):
        raise ProcFailed(call.argv, 127, "")

    keyed.net.nodes["b"].proc.answers["age",] = not_found
    recovery = status_json(keyed.host("b"))["recovery"]
    assert (recovery["recoverable"], recovery["remedy"]) == (False, "run `apt install age`")
    keyed.net.clock.sleep(660)
    assert codes(keyed, "b") == ["recovery-outdated"]
    assert_one_story(keyed, "b")


def test_the_removal_in_a_hint_names_the_recovery_key(keyed):
    key_file = keyed.host("c").paths.wireguard_key
    key_file.write_bytes(keyed.host("b").paths.wireguard_key.read_bytes())
    assert "mesh remove c --key FILE" in commands(hint_of(keyed, "c", "wireguard-key-twice"))


def test_a_dead_member_whose_name_is_used_twice_is_to_be_replaced(keyed):
    keep(keyed, "a", [admit_key(keyed, "a", "b")])
    clashes = [one for one in warned(keyed, "a") if one["code"] == "name-twice"]
    assert [one["caused_by"] for one in clashes] == ["member-down"] * 2
    command = commands(hint_of(keyed, "a", "name-twice"))[-1]
    assert command.startswith("mesh replace b~")
    assert command == commands(hint_of(keyed, "a", "member-down"))[-1]
