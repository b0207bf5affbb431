"""`keel mesh join --no-etcd` adds a member that does not vote, and the choice lasts."""

import pytest

from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.growing import four_voters, voters
from tests.flow.replace.replace_kit import (
    die,
    join,
    join_line,
    machines,
    replace,
    run,
    three,
    tokens,
)

pytestmark = pytest.mark.simulated_hours
world = given(three)
four = given(four_voters)


def invited(world, name="d"):
    return join_line(world, name, run(world, "a", "mesh invite"))


def refused(world, name, line):
    before = machines(world)
    status, error = document(world, name, line)
    assert (status, machines(world)) == (3, before)
    return error


def assert_no_voter(world, name):
    world.timers(rounds=3)
    assert voters(world) == "abc"
    assert not world.member("a", name).capable
    for at in ("a", name):
        assert document(world, at, "mesh status")[1]["warnings"] == []
    assert typed(world, name, "diff")[0] == 0


def test_the_member_does_not_vote_and_its_spec_keeps_the_comments(world):
    spec = world.host("d").paths.spec
    before = f"# the NAS\n{spec.read_text()}"
    spec.write_text(before)
    out = run(world, "d", f"{invited(world)} --no-etcd")
    assert out == "Joined the mesh as d.\nThis node runs no etcd, and does not vote."
    assert spec.read_text() == before.replace("cloud_advanced", "cloud")
    assert_no_voter(world, "d")


def test_a_dry_run_and_a_refused_join_leave_the_spec_alone(world):
    spec = world.host("d").paths.spec
    before = spec.read_text()
    line = f"{invited(world)} --no-etcd"
    plan = run(world, "d", f"{line} --dry-run")
    assert "turn etcd off" in plan
    assert "certificate" not in plan
    world.off("a")
    assert typed(world, "d", line)[0] != 0
    assert spec.read_text() == before


def test_a_voter_is_refused_and_gets_there_by_leaving_first(four):
    line = f"{invited(four)} --no-etcd"
    assert refused(four, "d", line)["rule"] == "join-runs-etcd"
    run(four, "d", "mesh leave --yes")
    four.settle()
    run(four, "d", line)
    assert_no_voter(four, "d")
    assert run(four, "d", line).startswith("Nothing to do")


def interrupted(world, line):
    """The inviter admits the node, but its answers are lost."""
    world.net.lose("reply", source="d", count=1000)
    assert typed(world, "d", line)[0] != 0
    world.net.losses.clear()


def test_an_interrupted_join_keeps_the_choice_without_the_flag(world):
    line = invited(world)
    interrupted(world, f"{line} --no-etcd")
    assert "does not vote" in run(world, "d", line)
    assert_no_voter(world, "d")


def test_a_join_that_began_with_etcd_must_finish_with_etcd(world):
    line = invited(world)
    interrupted(world, line)
    assert document(world, "d", f"{line} --no-etcd")[1]["rule"] == "join-runs-etcd"
    assert refused(world, "d", f"{line} --no-etcd")["rule"] == "join-runs-etcd"
    run(world, "d", line)
    assert world.member("a", "d").capable


def test_the_successor_of_such_a_member_does_not_vote_either(world):
    run(world, "d", f"{invited(world)} --no-etcd")
    world.settle()
    die(world, "d")
    token = tokens(replace(world, "b", "d"))["d"]
    spec = world.node("x").paths.spec
    spec.write_text(spec.read_text().replace("name: x", "name: d"))
    join(world, "x", token)
    assert_no_voter(world, "x")
