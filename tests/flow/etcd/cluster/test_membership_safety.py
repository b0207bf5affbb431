"""The signer changes etcd's members only on what it has just seen of all of them."""

import pytest

from keel.mesh.etcd.cluster import add_learners, member_removal
from keel.mesh.etcdstate import files
from keel.mesh.etcdstate.bootstraps import BootstrapLog
from keel.mesh.node import store
from keel.results.errors import Refused
from keel.results.outcome import Result
from tests.flow.arranged import given
from tests.flow.etcd.cluster.member_replacement_kit import lose, recover
from tests.flow.growing import four_voters, learners, off, the_cluster, three_voters, voters
from tests.flow.removing import finish, remove, sign
from tests.raises import raises

pytestmark = pytest.mark.simulated_hours
world = given(three_voters)


@pytest.mark.parametrize(("dies", "wanted"), [(False, "abcd"), (True, "abc")])
def test_a_learner_that_dies_between_the_two_checks_is_not_promoted(world, dies, wanted):
    world.etcd.lost_requests["promote"] = 99
    world.admit("d")
    world.tend("d")
    world.net.clock.sleep(10)
    world.etcd.lost_requests.clear()
    assert learners(world) == ["d"]
    if dies:
        world.net.clock.after(add_learners.RECHECK_SECONDS / 2, world.net.nodes["d"].power_off)
    world.tend("a")
    assert voters(world) == wanted


def test_no_member_is_replaced_while_another_voter_s_keel_is_silent(world):
    """etcd itself would allow it."""
    lose(world, "b")
    world.net.lose("request", source="a", target="c", count=999)
    with raises(Refused, "replace-no-quorum"):
        recover(world, "b")
    assert voters(world) == "abc"


def test_no_member_of_four_is_replaced_while_another_is_down(tmp_path):
    world = four_voters(tmp_path)
    lose(world, "b")
    off(world, "c")
    with raises(Refused, "replace-no-quorum"):
        recover(world, "b")
    assert voters(world) == "abcd"


def test_no_learner_is_replaced_without_a_leader(world):
    world.etcd.guards["d"] = lambda: False
    world.admit("d")
    for name in "bc":
        off(world, name)
    with raises(Refused, "replace-no-quorum"):
        add_learners.replace_learner(world.host("a"), world.loaded("a"), "d")
    assert learners(world) == ["d"]


def test_no_member_is_replaced_before_there_is_a_cluster(fresh):
    fresh.mesh("ab")
    with raises(Refused, "replace-no-cluster"):
        recover(fresh, "b")


def test_a_signer_that_does_not_know_the_cluster_replaces_no_member(world):
    """It could not sign the record, so the member would be left outside of etcd."""
    lose(world, "b")
    host = world.host("a")
    host.save(host.paths.bootstrap_log, BootstrapLog(epoch=files.load_bootstrap_log(host).epoch))
    with raises(Refused, "replace-no-cluster"):
        recover(world, "b")
    assert voters(world) == "abc"


def test_a_damaged_learner_log_does_not_stop_a_join(world):
    token = world.invite("a")
    world.host("a").paths.learner_log.write_bytes(b"?")
    assert world.join("d", token).etcd.grant is not None
    assert world.member("a", "d") is not None


def test_a_member_whose_removal_does_not_count_stays_in_etcd(world):
    assert finish(world, "b", "c") == member_removal.Enforced()
    assert len(the_cluster(world).members) == 3


def test_a_removed_member_without_etcd_is_told_by_its_tend(fresh):
    fresh.mesh("ab", mode="cloud")
    sign(fresh, "a", "b")
    remover, host = fresh.loaded("a"), fresh.host("b")
    removals = [remover.roster.raws[one] for one in remover.view.removed[fresh.loaded("b").key]]
    with store.locked(host):
        store.merge_into(host, fresh.loaded("b"), removals)
    assert fresh.tend_step("b", "removed").result is Result.FAILED
    assert [failure.code for failure in files.load_failures(host).entries] == ["node-removed"]


def test_a_removed_leader_is_taken_out_and_the_other_members_serve(world):
    world.etcd.lead("c")
    remove(world, "a", "c")
    world.timers("a", "b", seconds=10.0)
    assert voters(world) == "ab"
    assert world.formed("ab")
