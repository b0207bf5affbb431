"""The only relay is stolen and keeps running. That member is the founder and the signer, too."""

import pytest

from keel.mesh.node import spec_file
from keel.mesh.replace import replace, survey
from keel.values.types import LOCALHOST
from tests.flow.commands import document, typed
from tests.flow.lifecycle.stolen_kit import (
    assert_recovered,
    can_write,
    lock_out,
    removed_on_b,
    replace_relay,
    replace_root,
    steps,
    stolen_line,
    succeed,
)
from tests.flow.replace.relay_kit import (
    begin,
    behind_nat,
    join_successor,
    pass_time,
    printed,
    reconnect,
)
from tests.flow.replace.replace_kit import join, key, machines, member_names, run

pytestmark = pytest.mark.simulated_hours


@pytest.mark.parametrize("private", ["bc", "bcd"])
def test_the_printed_commands_lead_to_a_successor_and_a_new_root(tmp_path, private):
    world = behind_nat(tmp_path, private)
    result = lock_out(world, "b", "a")
    assert result["not_told"] == ["c"]
    assert steps(result) == [("c", "remove"), ("b", "replace"), ("b", "replace-ca-now")]
    assert ("b", "remove") not in steps(succeed(world, *printed(result, "mesh remove")))
    replace_relay(world, result)
    replace_root(world, result)
    assert_recovered(world, f"{private}x", f"a{private}")
    assert len(world.etcd.births()) == 1
    assert succeed(world, *printed(result, "mesh remove"))["next"] == []


def test_the_second_member_sends_the_operator_back_to_the_first(tmp_path):
    world = behind_nat(tmp_path)
    why = lock_out(world, "b", "a")["next"][0]["why"]
    assert "copy the recovery key to c" in why
    assert "upgrade" not in why
    notes = " ".join(typed(world, "c", stolen_line(world, "a"))[2])
    assert "b has made the removal" in notes
    assert "the thief can still" not in notes
    result = lock_out(world, "c", "a")
    assert steps(result) == [("b", "replace"), ("b", "replace-ca-now")]
    replace_relay(world, result)
    replace_root(world, result)
    assert_recovered(world, "bcx", "abc")


def test_a_waiting_replace_outlasts_the_silence_of_a_member_that_has_reconnected(tmp_path):
    world = behind_nat(tmp_path)
    _, line = printed(lock_out(world, "b", "a"), "mesh replace")
    begun, host = begin(world, "b", f"{line} --yes"), world.host("b")
    spec, order = spec_file.load(host), survey.Order(names=(line.split()[2],), key_file=key(world))
    earlier = survey.survey(host, spec, order)
    reconnect(world, join_successor(world, "b", begun))
    pass_time(world)
    world.etcd.write_logs()
    world.net.cut("c", "x")
    world.net.clock.after(40.0, world.net.heal)
    assert replace.wait(host, spec, order, lambda _: None, earlier).found.takes_over
    assert any("bring c online" in said for said in host.console.said)


def test_a_path_that_no_sync_has_stored_yet_counts_as_cut_off(tmp_path):
    world = behind_nat(tmp_path)
    world.host("b").paths.reach_hints.unlink()
    replace_relay(world, lock_out(world, "b", "a"))
    assert member_names(world, "c") == "abc"


def test_the_plan_names_the_costs(tmp_path):
    world = behind_nat(tmp_path)
    before = machines(world)
    plan = run(world, "b", f"{stolen_line(world, 'a')} --dry-run")
    assert "never undone" in plan
    assert "cuts off c or costs etcd its quorum" in plan
    assert machines(world) == before


def test_a_relay_that_still_forwards_carries_its_own_removal(tmp_path):
    world = behind_nat(tmp_path)
    lock_out(world, "b", "a")
    world.off("b")
    world.boot("b")
    pass_time(world, 3)
    assert member_names(world, "b") == member_names(world, "c") == "bc"
    assert not can_write(world, "a")


def test_the_thief_writes_until_the_command_has_run_on_the_other_member(tmp_path):
    world = removed_on_b(tmp_path)
    pass_time(world)
    assert can_write(world, "a")
    assert can_write(world, "c", b"late")
    _, _, notes = typed(world, "b", stolen_line(world, "a"))
    assert any("may write to etcd" in note for note in notes)
    result = lock_out(world, "b", "a")
    succeed(world, *printed(result, "mesh remove"))
    pass_time(world)
    assert not can_write(world, "a")
    replace_relay(world, result)
    replace_root(world, result)
    assert_recovered(world, "bcx", "abc")
    assert world.host("b").etcd_at(LOCALHOST).get(b"late") == b"written"


def test_a_member_on_which_the_command_never_runs_gets_the_removal_with_its_join(tmp_path):
    world = removed_on_b(tmp_path)
    result = lock_out(world, "b", "a")
    replace_relay(world, result)
    replace_root(world, result)
    assert_recovered(world, "bcx", "abc")


def ways_after_undo(world, case):
    """Try the ordinary removal, and return the commands that its error has for this case."""
    status, error = document(world, "b", f"mesh remove a --key {key(world)} --confirm a")
    assert (status, error["rule"]) == (3, "window-unconfirmed")
    assert "reaches c through a" in error["summary"]
    return [one for one in error["next"] if one["only_if"] == [{"kind": case, "members": ["a"]}]]


def test_an_undone_removal_names_the_option(tmp_path):
    world = behind_nat(tmp_path)
    (stolen,) = ways_after_undo(world, "stolen")
    succeed(world, "b", stolen["command"])
    assert member_names(world, "b") == "bc"


def test_an_undone_removal_succeeds_with_another_relay(tmp_path):
    world = behind_nat(tmp_path)
    invite, _, again = ways_after_undo(world, "trusted")
    join(world, "x", succeed(world, invite["on"], invite["command"])["token"])
    pass_time(world, 4)
    world.net.clock.after(20.0, lambda: world.find_paths(seconds=60))
    succeed(world, "b", again["command"])
    assert member_names(world, "c") == "bcx"
