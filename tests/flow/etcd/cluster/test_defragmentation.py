"""`keel mesh etcd defrag` defragments all members, and the tend defragments its own member."""

import pytest

from keel.cli.etcd import upkeep as cli_etcd
from keel.entrypoints.command import plan_command
from keel.results.errors import DeadlinePassed, Refused
from keel.results.outcome import Result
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
    """Return the kinds of change that a has requested from etcd."""
    effects = [text.split() for text in world.net.nodes["a"].effects.done]
    return [one[1] for one in effects if one[0] == "etcd" and one[1] != "answer"]


def test_members_are_defragmented_one_at_a_time_and_the_leader_last(world):
    world.etcd.free = dict.fromkeys("abc", LARGE)
    assert steps(world) == [("defragment", name) for name in "acb"]
    assert world.etcd.free
    world.net.nodes["a"].effects.done.clear()
    assert defrag(world) == [
        "Defragmented every member. The largest database has 0.0 MB (before: 100.0 MB)."
    ]
    assert done(world) == ["defragment"] * 3
    asked = [one for one in world.net.nodes["a"].effects.done if "etcd defragment" in one]
    assert asked[-1].endswith(world.loaded("b").address.compressed)


def test_a_full_database_is_compacted_and_its_alarm_is_disarmed(world):
    world.etcd.full, world.etcd.free = {"c"}, {"c": LARGE}
    assert [action for action, _ in steps(world)] == ["compact", *["defragment"] * 3, "disarm"]
    world.net.nodes["a"].effects.done.clear()
    defrag(world)
    assert done(world) == ["compact", *["defragment"] * 3, "disarm"]
    assert not world.etcd.full


def test_a_quota_alarm_from_restored_data_is_disarmed_too(world):
    world.etcd.full_once = 4711
    defrag(world)
    assert not world.etcd.full_once


def test_the_alarm_stays_if_the_database_is_still_full(world):
    world.etcd.full, world.etcd.used = {"c"}, 256 << 20
    assert refused(world) == "space-still-full"
    assert world.etcd.full == {"c"}


def test_defrag_is_refused_unless_every_member_is_a_healthy_voter(world):
    world.etcd.catch_up_seconds = 1e9
    world.join("d", world.invite("a"))
    world.timers("d", seconds=5.0)
    assert refused(world) == "space-learner"
    world.etcd.shut.add("d")
    with pytest.raises(Refused, match="etcd on d is not serving") as caught:
        defrag(world)
    assert "remove" not in caught.value.remedy()  # keel on d still responds.
    off(world, "d")
    with pytest.raises(Refused, match="etcd on d is not serving") as caught:
        defrag(world)
    # Without this hint, a lost member would keep the cluster from being defragmented.
    assert [step.command for step in caught.value.advice.commands] == [
        "keel mesh remove d --key FILE"
    ]
    off(world, "c")
    assert refused(world) == "space-unhealthy"
    off(world, "b")
    assert refused(world) == "space-no-leader"


def test_a_member_with_too_little_disk_space_is_not_defragmented(world):
    """etcd would exit at its next write."""
    world.etcd.used, world.etcd.free = LARGE, dict.fromkeys("abc", LARGE)
    world.net.nodes["c"].machine.free = LARGE
    summary = "cannot defragment c: that needs 110 MB of disk space, and only 100 MB are free"
    with pytest.raises(Refused, match=summary):
        defrag(world)
    assert set(world.etcd.free) == {*"abc"}
    with pytest.raises(Refused):
        defrag(world)
    assert world.tend_step("c", "space").result is Result.FAILED
    assert summary in world.tend_step("c", "space").text


def test_defrag_times_out_if_a_member_does_not_serve_again(world):
    node = world.net.nodes["a"]

    def goes(text):
        if text.startswith("etcd answer defragment"):
            node.units.stop(UNIT)
        return False

    node.effects.crash_on = goes
    with pytest.raises(DeadlinePassed):
        defrag(world)


def test_the_tend_defragments_a_mostly_empty_database_and_the_leader_last(world):
    assert world.tend_step("a", "space").result is Result.NOTHING
    world.etcd.free = dict.fromkeys("abc", LARGE)
    step = world.tend_step("b", "space")
    assert step.text == "this member is the leader, and is defragmented after the others"
    for name in "acb":
        step = world.tend_step(name, "space")
        assert step.text == "defragmented this member's database, which freed 100 MB"
    assert not world.etcd.free


def test_the_tend_waits_for_the_other_voters(world):
    world.etcd.free = {"a": LARGE}
    off(world, "c")
    assert world.tend_step("a", "space").result is Result.WAITING
    assert world.etcd.free
