"""The hints of a mesh in which a replacement has begun, and of the machine that was replaced."""

import re

import pytest

from keel.cli.status import collect_status
from keel.mesh.etcdstate.state import State
from keel.mesh.monitoring.deciding import notes, status_warnings
from keel.mesh.monitoring.observing.status import collect_all
from keel.mesh.monitoring.problems.catalog import warn
from keel.places.unit_names import ETCD_UNIT
from tests.flow.commands import document, typed
from tests.flow.held import status_json, warned
from tests.flow.monitoring.agreement_kit import page_text
from tests.flow.replace.relay_kit import (
    assert_recovered,
    finish,
    pass_time,
    reconnect,
    reconnected,
    successor_joined,
)
from tests.flow.replace.replace_kit import (
    assert_whole,
    command,
    commands,
    die,
    five,
    hint_of,
    join,
    join_line,
    key,
    run,
    signer_dead,
    signer_replaced,
    three,
    with_key,
)
from tests.flow.world import SPEC

pytestmark = pytest.mark.simulated_hours


def old_name(world):
    return f"a~{world.loaded('a').key[:4]}"


def follow(world, at, hint):
    """Type the hint's `replace`, and return its standard output and its other lines."""
    status, out, err = typed(world, at, f"{with_key(world, command(hint, 'mesh replace'))} --yes")
    assert status == 0, err
    return out, err


def test_every_hint_finishes_the_replacement_of_the_old_machine(tmp_path):
    world = reconnected(tmp_path)
    pass_time(world)
    for name in "bcx":
        hints = {one["remedy"] for one in warned(world, name) if not one["caused_by"]}
        assert [commands(hint) for hint in hints] == [
            [f"mesh replace {old_name(world)} --key FILE"]
        ]
    follow(world, "b", hint_of(world, "b", "name-twice"))
    assert f"Removing {old_name(world)} from etcd" in world.host("b").console.waited
    assert_recovered(world, "bcx")
    status, out, (_, new_root, hint) = typed(world, "b", f"mesh replace {old_name(world)}")
    assert "the old a's disk, which has etcd's root key" in new_root
    assert commands(new_root) == ["mesh etcd rotate-ca start --follow"]
    assert "After a theft, follow" in new_root
    assert (status, out, commands(hint)) == (0, "Nothing to do.", ["mesh etcd signer move a"])


def test_the_hint_for_a_member_that_is_still_cut_off_leads_to_the_successor(tmp_path):
    world = successor_joined(tmp_path)
    pass_time(world)
    (about_c,) = (one for one in warned(world, "b") if one["text"].startswith("c is "))
    assert commands(about_c["remedy"])[:2] == ["mesh invite", "mesh join"]
    assert about_c["caused_by"] is None
    run(world, "c", join_line(world, "c", run(world, "x", "mesh invite")))
    pass_time(world)
    follow(world, "b", hint_of(world, "b", "member-down"))
    assert_recovered(world, "bcx")


def test_the_successor_does_not_call_a_member_down_that_has_not_reconnected(tmp_path):
    world = successor_joined(tmp_path, "bcde")
    pass_time(world)
    about_a, *others = (one for one in warned(world, "x") if one["code"] == "member-down")
    assert commands(about_a["remedy"]) == [f"mesh replace {old_name(world)} --key FILE"]
    assert {commands(one["remedy"])[0] for one in others} == {"mesh invite"}
    reconnect(world, {"c": world.tokens["c"]})
    finish(world, "b")
    pass_time(world)
    assert commands(hint_of(world, "x", "member-down"))[:2] == ["mesh invite", "mesh join"]
    die(world, "c")
    pass_time(world)
    rows = {one["name"]: one["unreachable"] for one in status_json(world.host("x"))["members"]}
    assert (rows["c"], rows["e"]) == (False, True)


def test_the_status_after_a_killed_join_leads_to_the_same_join(tmp_path):
    world = three(tmp_path)
    line = join_line(world, "x", run(world, "b", "mesh invite"))
    node = world.net.nodes["x"]
    node.effects.crash_on = lambda _: node.paths.genesis.exists()
    assert node.dies(lambda: typed(world, "x", line))
    node.new_life()
    first = typed(world, "x", "mesh status")[1]
    assert first.count("critical:") == 1
    assert re.findall("(?m)^ +keel (mesh .*)", first)[0] == "mesh join"
    run(world, "x", line)
    assert_whole(world, "abcx", "abcx")


def test_a_critical_problem_is_shown_before_a_warning(tmp_path):
    world = three(tmp_path)
    world.host("b").paths.unfinished_restore.parent.mkdir(exist_ok=True)
    world.host("b").paths.unfinished_restore.write_text("{")
    world.net.nodes["b"].units.stop(ETCD_UNIT)
    found = collect_status(world.host("b"))
    for shown in (typed(world, "b", "mesh status")[1], page_text(world, "b", found)):
        assert shown.index("etcd-down") < shown.index("restore-unfinished")


def test_a_member_that_waits_for_etcd_is_sent_to_the_voters(tmp_path):
    world = successor_joined(tmp_path)
    for code, has_note in (("etcd-waits", True), ("member-down", False)):
        mesh, etcd = collect_all(State(world.host("x")))
        problems = (warn(code), *notes.detect(mesh, etcd, ()))
        found = status_warnings.explain(problems, mesh, etcd, world.net.clock.now())
        assert ("etcd-not-serving" in [one.code for one in found if not one.implied_by]) == has_note


def test_the_wait_for_an_interrupted_command_names_its_member_at_once(tmp_path):
    world = reconnected(tmp_path)
    node, line = world.net.nodes["b"], f"mesh replace {old_name(world)} --key {key(world)} --yes"
    node.effects.crash_on = lambda effect: effect.startswith("disk ") and "roster" in effect
    assert node.dies(lambda: typed(world, "b", line))
    node.new_life()
    status, error = document(world, "c", line)
    assert (status, error["rule"]) == (4, "replace-busy")
    assert sum(error["remedy"] in said for said in world.host("c").console.said) == 1


def test_two_replaced_machines_that_reach_each_other_are_warned_too(tmp_path):
    world = five(tmp_path)
    die(world, "ab")
    run(world, "c", f"mesh replace a b --key {key(world)} --yes")
    for name in "ab":
        world.boot(name)
    world.timers(*"ab", seconds=400, rounds=2)
    assert "split the mesh" in hint_of(world, "a", "member-down").partition("`keel mesh replace")[0]


def test_name_twice_leads_to_replace_while_both_machines_run(tmp_path):
    world = reconnected(tmp_path)
    world.boot("a")
    pass_time(world, 2)
    hint = hint_of(world, "c", "name-twice")
    die(world, "a")
    pass_time(world, 2)
    follow(world, "c", hint)
    assert_recovered(world, "bcx")


def test_the_status_after_a_kill_during_the_repair_leads_to_the_token(tmp_path):
    world = signer_dead(tmp_path)
    node = world.net.nodes["b"]
    node.effects.crash_on = lambda text: text.startswith("etcd") and "remove" in text
    assert node.dies(lambda: typed(world, "b", f"mesh replace a --key {key(world)} --yes"))
    node.new_life()
    join(world, "x", follow(world, "b", hint_of(world, "b", "etcd-still-listed"))[0])
    assert_whole(world, "bcx", "abc")


def test_without_a_signer_the_hint_for_too_few_voters_leads_to_a_new_signer(tmp_path):
    world = signer_dead(tmp_path)
    run(world, "b", f"mesh remove a --key {key(world)} --confirm a")
    world.node("x").paths.spec.write_text(SPEC.format(mode="cloud_advanced", name="a"))
    typed(world, "x", join_line(world, "x", run(world, "b", "mesh invite")))
    world.timers(*"bcx", rounds=2)
    (few,) = (one for one in warned(world, "b") if one["code"] == "etcd-no-fault-tolerance")
    assert few["caused_by"] == "signer-lost"
    follow(world, "b", few["remedy"])
    assert_whole(world, "bcx", "abc")


def test_a_replaced_machine_is_first_sent_to_the_other_members(tmp_path):
    world = signer_replaced(tmp_path)
    world.boot("a")
    world.timers("a", seconds=400, rounds=2)
    for code in ("all-silent", "etcd-no-quorum"):
        hint = hint_of(world, "a", code)
        assert commands(hint)[:3] == ["mesh status --long", "mesh invite", "mesh join"]
        assert "split the mesh" in hint.partition("`keel mesh replace")[0]
    _, plan = document(world, "a", f"mesh replace b c --key {key(world)} --dry-run")
    assert any("splits the mesh" in " ".join(caution.split()) for caution in plan["cautions"])


def test_no_invite_is_advised_while_the_new_machine_is_a_learner(tmp_path):
    world = signer_dead(tmp_path)
    token = run(world, "b", f"mesh replace a --key {key(world)} --yes")
    assert "mesh invite" in commands(hint_of(world, "b", "etcd-no-fault-tolerance"))
    join(world, "x", token)
    assert commands(hint_of(world, "b", "etcd-no-fault-tolerance")) == []
    assert_whole(world, "bcx", "abc")
