"""So many voters have lost their data that the others are no quorum. The hints lead to a reset."""

from pathlib import Path

import pytest

from keel.mesh.etcdstate import Lived
from keel.values.types import LOCALHOST
from tests.fakes.etcd import UNIT
from tests.flow.commands import document
from tests.flow.etcd.cluster.member_replacement_kit import lose
from tests.flow.growing import four_voters, three_with_a_past
from tests.flow.held import codes
from tests.flow.replace.replace_kit import (
    assert_whole,
    command,
    die,
    disk_of,
    hint_of,
    join,
    machines,
    run,
    three,
    until_voters,
    with_key,
)

pytestmark = pytest.mark.simulated_hours
RECOVER = "mesh etcd recover"
RESET = "mesh etcd reset"


def lose_all(world, names, **behind):
    world.etcd.write_logs(**behind)
    for name in names:
        lose(world, name)


def refusal(world, at, line):
    before = machines(world)
    status, error = document(world, at, line)
    assert status == 3, error
    assert machines(world) == before
    return error


def elsewhere(error):
    """The member on which a refusal says to run the same command."""
    (step,) = error["next"]
    return step["on"]


def assert_serving(world, names):
    until_voters(world, names)
    world.timers(*names, seconds=7.0, rounds=2)
    for name in names:
        assert world.host(name).etcd_at(LOCALHOST).get(b"early") == b"kept"
        assert set(codes(world, name)) <= {"etcd-no-fault-tolerance"}


@pytest.mark.parametrize(
    ("mesh", "names", "lost"),
    [
        (four_voters, "abcd", "bc"),
        (four_voters, "abcd", "ab"),
        (three_with_a_past, "abc", "bc"),
        (three, "abc", "ac"),
    ],
    ids=["two of four", "the signer of four", "two of three", "the signer of three"],
)
def test_the_status_of_every_member_names_the_reset(tmp_path, mesh, names, lost):
    world = mesh(tmp_path)
    lose_all(world, lost)
    (line,) = {command(hint_of(world, name, "etcd-no-quorum"), RESET) for name in names}
    error = refusal(world, lost[0], line)
    assert error["rule"] == "reset-no-data"
    run(world, elsewhere(error), line)
    assert_serving(world, names)


def test_the_refusal_of_recover_leads_to_the_newest_log(tmp_path):
    world = four_voters(tmp_path)
    lose_all(world, "bc", a=1)
    error = refusal(world, "b", RECOVER)
    assert error["rule"] == "replace-no-quorum"
    line = command(error["remedy"], RESET)
    assert elsewhere(refusal(world, "b", line)) == "d"
    run(world, "d", line)
    assert_serving(world, "abcd")


def test_a_voter_that_was_removed_from_the_mesh_does_not_hide_the_reset(tmp_path):
    world = three_with_a_past(tmp_path)
    lose_all(world, "b")
    die(world, "c")
    run(world, "a", "mesh remove c --without-quorum --confirm c")
    world.timers(*"ab", seconds=7.0)
    run(world, "a", command(hint_of(world, "a", "etcd-no-quorum"), RESET))
    assert_serving(world, "ab")


@pytest.mark.parametrize(("dead", "lost"), ["ca", "ab"], ids=["signer's data", "signer dead"])
def test_replace_on_the_member_without_data_leads_to_the_survivor(tmp_path, dead, lost):
    world = three(tmp_path)
    die(world, dead)
    lose(world, lost)
    (survivor,) = set("abc") - {dead, lost}
    world.timers(lost, survivor, rounds=2)
    line = with_key(world, command(hint_of(world, lost, "etcd-no-quorum"), "mesh replace"))
    assert elsewhere(refusal(world, lost, f"{line} --yes")) == survivor
    join(world, "x", run(world, survivor, f"{line} --yes"))
    assert_whole(world, f"{lost}{survivor}x", "abc")


def test_without_a_key_a_dead_voter_and_a_signer_without_data_are_repaired(tmp_path):
    """Only the signer a may remove c, but only b has the data."""
    world = three_with_a_past(tmp_path, has_key=False)
    die(world, "c")
    lose(world, "a")
    world.timers(*"ab", rounds=2)
    line = f"{command(hint_of(world, 'a', 'etcd-no-quorum'), 'mesh replace')} --yes"
    assert elsewhere(refusal(world, "a", line)) == "b"
    add_key, again = refusal(world, "b", line)["next"]
    assert (add_key["on"], again["on"]) == ("a", "this node")
    key = str(world.host("a").paths.root / "recovery.key")
    run(world, "a", add_key["command"].removeprefix("keel ").replace("FILE", key))
    world.settle()
    line = again["command"].removeprefix("keel ").replace("FILE", key)
    join(world, "x", run(world, "b", f"{line} --yes"))
    Path(key).unlink()
    assert_serving(world, "abx")


def test_without_a_key_a_dead_senior_member_leaves_the_data_for_a_new_mesh(tmp_path):
    world = three_with_a_past(tmp_path, has_key=False)
    die(world, "a")
    lose(world, "b")
    world.timers(*"bc", rounds=2)
    line = command(hint_of(world, "c", "etcd-no-quorum"), "mesh replace")
    line += f" --from {disk_of(world, 'a')} --yes"
    assert "Moving the data into a new mesh" in refusal(world, "c", line)["remedy"]
    run(world, "c", f"{RESET} --only-snapshot")


@pytest.mark.parametrize("newest", "ab", ids=["on the sound disk", "on a restored disk"])
def test_voters_with_restored_disks_are_no_quorum(tmp_path, newest):
    """Their etcd may not start, so only a reset helps."""
    world = three_with_a_past(tmp_path)
    world.etcd.write_logs(**{name: 1 for name in "abc" if name != newest})
    for name in "bc":
        world.net.nodes[name].units.stop(UNIT)
        world.host(name).save(world.host(name).paths.disk_counter, Lived(counter=0))
    world.timers(*"abc", seconds=20.0)
    run(world, newest, command(refusal(world, "b", RECOVER)["remedy"], RESET))
    assert_serving(world, "abc")
    world.etcd.write_logs()  # The files of the reset would look like a restore to a cluster of one.
    for name in "bc":
        run(world, name, "mesh etcd restart")


def test_without_any_data_the_reset_names_a_snapshot(tmp_path):
    world = three_with_a_past(tmp_path)
    lose_all(world, "abc")
    error = refusal(world, "a", command(hint_of(world, "a", "etcd-no-quorum"), RESET))
    assert error["rule"] == "reset-no-data"
    run(world, "a", command(error["remedy"], "mesh etcd backup list"))
    assert "`etcdutl snapshot restore " in error["remedy"]
