"""Space in etcd's databases: given back by a command on all members, and by the tend on its own."""

import pytest

from keel.cli.etcd import upkeep as cli_etcd
from keel.entrypoints.command import plan_command
from keel.errors import DeadlinePassed, Refused
from keel.outcome import Result
from tests.fakes.etcd import UNIT
from tests.flow.growing import off, three_voters

LARGE = 100 << 20


@pytest.fixture
def world(tmp_path):
    made = three_voters(tmp_path)
    made.etcd.lead("b")
    return made


def defrag(world):
    return cli_etcd.defrag.run(world.host("a")).text.splitlines()


def steps(world):
    return [
        (one.action, one.subject)
        for one in plan_command(world.host("a"), cli_etcd.defrag.run).steps
    ]


def refused(world):
    with pytest.raises(Refused) as caught:
        defrag(world)
    return caught.value.rule


def done(world):
    """What a asked of etcd that changes something."""
    effects = [text.split() for text in world.net.nodes["a"].effects.done]
    return [one[1] for one in effects if one[0] == "etcd" and one[1] != "answer"]


def test_one_after_the_other_the_leader_last(world):
    world.etcd.free = dict.fromkeys("abc", LARGE)
    assert steps(world) == [("defragment", name) for name in "acb"]
    assert world.etcd.free
    world.net.nodes["a"].effects.done.clear()
    assert defrag(world) == ["etcd's databases have 0.1 MB now, and had 300.1 MB"]
    assert done(world) == ["defragment"] * 3
    asked = [one for one in world.net.nodes["a"].effects.done if "etcd defragment" in one]
    assert asked[-1].endswith(world.loaded("b").address.compressed)


def test_a_full_database_takes_writes_again(world):
    world.etcd.full, world.etcd.free = {"c"}, {"c": LARGE}
    assert [action for action, _ in steps(world)] == ["compact", *["defragment"] * 3, "disarm"]
    world.net.nodes["a"].effects.done.clear()
    defrag(world)
    assert done(world) == ["compact", *["defragment"] * 3, "disarm"]
    assert not world.etcd.full


def test_an_alarm_that_came_with_restored_data_ends_as_well(world):
    world.etcd.full_once = 4711
    defrag(world)
    assert not world.etcd.full_once


def test_one_that_is_full_of_what_is_needed_says_so(world):
    world.etcd.full, world.etcd.used = {"c"}, 256 << 20
    assert refused(world) == "space-still-full"
    assert world.etcd.full == {"c"}


def test_never_while_one_is_not_healthy(world):
    world.etcd.catch_up_seconds = 1e9
    world.join("d", world.invite("a"))
    world.timers("d", seconds=5.0)
    assert refused(world) == "space-learner"
    world.etcd.shut.add("d")
    with pytest.raises(Refused, match="etcd of d does not serve") as caught:
        defrag(world)
    assert "`keel mesh remove d`" in caught.value.remedy()  # a full cluster waits for it
    off(world, "c")
    assert refused(world) == "space-unhealthy"
    off(world, "b")
    assert refused(world) == "space-no-leader"


def test_never_on_a_disk_that_it_would_fill(world):
    """etcd dies with the next write then."""
    world.etcd.used, world.etcd.free = LARGE, dict.fromkeys("abc", LARGE)
    world.net.nodes["c"].machine.free = LARGE
    with pytest.raises(Refused, match="110 MB of disk on c, and 100 MB are free"):
        defrag(world)
    assert set(world.etcd.free) == {*"abc"}
    with pytest.raises(Refused):
        defrag(world)
    assert world.tend_step("c", "space").result is Result.FAILED
    assert "110 MB of disk on this member" in world.tend_step("c", "space").text


def test_one_that_does_not_come_back_stops_it(world):
    node = world.net.nodes["a"]

    def goes(text):
        if text.startswith("etcd answer defragment"):
            node.units.stop(UNIT)
        return False

    node.effects.crash_on = goes
    with pytest.raises(DeadlinePassed):
        defrag(world)


def test_the_tend_does_it_when_it_is_worth_it(world):
    assert world.tend_step("a", "space").result is Result.NOTHING
    world.etcd.free = dict.fromkeys("abc", LARGE)
    assert world.tend_step("b", "space").text == "it leads, and others are first"
    for name in "acb":
        assert world.tend_step(name, "space").text == "gave 100 MB back to the disk"
    assert not world.etcd.free


def test_the_tend_waits_for_the_other_voters(world):
    world.etcd.free = {"a": LARGE}
    off(world, "c")
    assert world.tend_step("a", "space").result is Result.WAITING
    assert world.etcd.free
