"""A removal on a member whose own etcd is down, and whose cluster record lacks the removed node."""

import pytest

from keel.mesh.etcd.cluster import quorum_policy
from tests.fakes.etcd import UNIT
from tests.flow.arranged import given
from tests.flow.growing import learners, off, three_voters
from tests.flow.removing import finish, sign

pytestmark = pytest.mark.simulated_hours


@given
def world(scratch):
    """b admitted the learner d. b's etcd is stopped, and b's record is from before that."""
    made = three_voters(scratch)
    host = made.host("b")
    kept = {path: path.read_bytes() for path in (host.paths.etcd_record, host.paths.etcd_cluster)}
    made.etcd.guards["d"] = never_starts
    made.join("d", made.invite("b"))
    made.timers(*"abcd", seconds=5.0, rounds=2)
    assert learners(made) == ["d"]
    for path, content in kept.items():
        path.write_bytes(content)
    host.units.stop(UNIT)
    made.net.clock.sleep(20)
    return made


def never_starts():
    return False


def test_the_other_voters_are_asked_and_remove_the_member(world):
    sign(world, "b", "d")
    finish(world, "b", "d")
    assert learners(world) == []


def test_without_any_list_the_removal_is_reported_as_waiting(world):
    off(world, "c")
    sign(world, "b", "d")
    enforced = finish(world, "b", "d")
    assert learners(world) == ["d"]
    assert [wait.what for wait in enforced.waiting] == [quorum_policy.removal_of("d")]
