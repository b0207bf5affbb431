"""The fourth and fifth members join etcd as learners, also when requests or members fail.

The tests read the result from the simulated etcd, not from keel's own status.
"""

from datetime import timedelta

import pytest

from keel.cli.etcd import form as cli_form
from keel.mesh.etcd.cluster import add_learners, learner_plan, member_place
from keel.mesh.etcdstate import Stage, files
from keel.mesh.invite.token import EtcdHint
from keel.mesh.monitoring.deciding.etcd_report import ClusterPhase
from keel.mesh.reconcile import tend
from keel.places.unit_names import FAST_TIMER
from keel.results.errors import Refused
from keel.results.outcome import Result
from keel.values.record_types import replace
from keel.values.types import LOCALHOST, FormationId
from tests.fakes.etcd import UNIT
from tests.flow.arranged import given
from tests.flow.commands import typed
from tests.flow.growing import (
    FOUNDERS,
    grow,
    learners,
    off,
    status_of,
    the_cluster,
    three_voters,
    voters,
    waits,
    waits_for_nothing,
)

pytestmark = pytest.mark.simulated_hours
world = given(three_voters)


def test_the_fourth_member_becomes_a_learner_and_then_a_voter(world):
    token = world.invite("a")
    assert token.etcd is EtcdHint.RUNNING
    answered = world.join("d", token)
    assert (answered.etcd.state, answered.etcd.cluster_record) == (EtcdHint.RUNNING, None)
    world.tend("a")
    assert (voters(world), learners(world)) == (FOUNDERS, ["d"])
    grow(world, *"abcd")
    world.timers(*"abcd")
    assert world.host("d").etcd_at(LOCALHOST).get(b"early") == b"kept"
    assert files.load_cluster(world.host("d")).stage is Stage.FORMED
    assert world.tend_step("a", "membership").result is Result.NOTHING


def test_two_concurrent_joiners_are_added_one_after_the_other(world):
    world.etcd.catch_up_seconds = 60.0
    tokens = [world.invite("a"), world.invite("a")]
    for name, token in zip("de", tokens, strict=True):
        world.join(name, token)
    world.timers(*"abcde", seconds=1.0)
    assert waits(world, "e").startswith(
        "this node's admission to etcd is waiting for a: this node is number 1 of 1 in the queue"
    )
    world.etcd.catch_up_seconds = 6.0
    grow(world, *"abcde")
    world.timers()
    assert waits_for_nothing(world, *"abcde")
    assert [error for _, error in world.refused] == []
    for name in "de":
        assert files.load_failures(world.host(name)).entries == ()
        assert files.load_queue(world.host(name)).entries == ()
        assert world.host(name).etcd_at(LOCALHOST).get(b"early") == b"kept"


@pytest.mark.parametrize("lost", ["answer", "request"])
@pytest.mark.parametrize("kind", ["add_learner", "promote"])
def test_a_change_without_a_response_is_made_exactly_once(world, kind, lost):
    losses = world.etcd.lost_answers if lost == "answer" else world.etcd.lost_requests
    losses[kind] = 1
    world.join("d", world.invite("a"))
    grow(world, *"abcd")
    assert losses[kind] == 0
    assert len(the_cluster(world).members) == 4


def test_a_new_member_waits_for_an_offline_signer(world):
    token = world.invite("b")
    assert (token.etcd, token.holder) == (EtcdHint.RUNNING, "a")
    off(world, "a")
    world.join("d", token)
    world.timers(*"bcd")
    found = status_of(world, "d")
    assert (found.phase, {one.waiting_for for one in found.waiting}) == (
        ClusterPhase.WAITING,
        {"a"},
    )
    world.boot("a")
    grow(world, *"abcd")


def test_a_new_member_names_the_offline_voter_that_it_waits_for(world):
    off(world, "c")
    world.join("d", world.invite("a"))
    world.settle()
    step = world.tend_step("a", "membership")
    assert (step.result, step.waiting[0].waiting_for) == (Result.WAITING, "c")
    world.timers("d")
    assert waits(world, "d").endswith(
        f"the addition of d to etcd is waiting for c: {learner_plan.VOTER_DOWN}"
    )
    assert learners(world) == []
    world.boot("c")
    grow(world, *"abcd")


def pass_by(world, *names, seconds, rounds):
    """Run the timers every `seconds`, and skip the fast timer's runs in between."""
    for _ in range(rounds):
        world.timers(*names, seconds=20.0)
        world.net.clock.leap(seconds - 20.0)


def test_a_learner_that_never_starts_goes_to_the_end_of_the_queue_after_an_hour(world):
    guard = world.etcd.guards["d"]
    world.etcd.guards["d"] = lambda: False
    world.join("d", world.invite("a"))
    world.join("e", world.invite("a"))
    pass_by(world, *"abcde", seconds=600.0, rounds=5)
    assert learners(world) == ["d"]
    pass_by(world, *"abcde", seconds=300.0, rounds=4)
    assert voters(world) == "abce"
    assert learners(world) == ["d"]
    world.etcd.guards["d"] = guard
    grow(world, *"abcde")
    assert len(the_cluster(world).members) == 5


def test_the_fast_timer_runs_for_ten_minutes_while_a_learner_has_not_started(world):
    fast = world.net.nodes["a"].units.unit(FAST_TIMER)
    world.etcd.guards["d"] = lambda: False
    world.join("d", world.invite("a"))
    for seconds, looked_for in ((1.0, True), (540.0, True), (120.0, False)):
        world.net.clock.sleep(seconds)
        assert world.tend_step("a", "membership").waiting[0].waiting_for == "d"
        assert fast.active is looked_for


def test_a_dead_learner_is_not_promoted_and_is_reported_after_a_day(world):
    a_dead_learner(world)
    world.join("e", world.invite("a"))
    world.timers(*"abce", seconds=60.0, rounds=3)
    assert voters(world) == "abc"
    waiting = world.tend_step("a", "membership").waiting[0]
    assert (waiting.waiting_for, waiting.why) == ("d", "etcd on d does not respond")
    pass_by(world, *"abce", seconds=5 * 3600.0, rounds=6)
    assert voters(world) == "abc"
    (failure,) = files.load_failures(world.host("a")).entries
    assert failure.code == "learner-silent"
    assert "--replace-learner d" in failure.remedy
    world.boot("d")
    grow(world, *"abcde")
    world.timers("a")
    assert files.load_failures(world.host("a")).entries == ()


def test_the_hint_does_not_offer_to_drop_a_silent_learner_whose_keel_responds(world):
    a_dead_learner(world)
    world.etcd.guards["d"] = lambda: False
    world.boot("d")
    world.join("e", world.invite("a"))
    pass_by(world, *"abcde", seconds=5 * 3600.0, rounds=6)
    (failure,) = files.load_failures(world.host("a")).entries
    assert failure.remedy == "run `keel mesh status` on d and follow its hints"


# --- what keeps the signer from adding a learner


def test_no_learner_is_added_during_a_pending_network_change(world):
    token = world.invite("b")
    world.open_window("a", "c")
    world.join("d", token)
    world.tend("d")
    assert [one.waiting_for for one in world.tend_step("a", "membership").waiting] == [
        "a pending network change"
    ]
    assert learners(world) == []
    world.host("a").paths.pending_change.unlink()
    grow(world, *"abcd")


def test_a_signer_with_a_wrong_clock_adds_no_learner(world):
    off(world, "c")
    world.join("d", world.invite("a"))
    world.boot("c")
    world.net.nodes["a"].clock.wrong_by = timedelta(minutes=10)
    world.sync("a")
    assert [one.waiting_for for one in world.tend_step("a", "membership").waiting] == [
        "a correct clock"
    ]
    assert learners(world) == []


def test_the_signer_waits_for_a_leader(world):
    for name in "bc":
        off(world, name)
    (waiting,) = world.tend_step("a", "membership").waiting
    assert waiting.waiting_for == "the cluster's leader"


# --- `keel mesh etcd form --replace-learner`


def a_dead_learner(world):
    """d has caught up and is switched off. etcd itself would still promote d."""
    world.etcd.lost_requests["promote"] = 99
    world.admit("d")
    world.tend("d")
    world.net.clock.sleep(10)
    off(world, "d")
    world.etcd.lost_requests.clear()


def refused(world, name):
    with pytest.raises(Refused) as caught:
        add_learners.replace_learner(world.host("a"), world.loaded("a"), name)
    return caught.value.rule


def test_replace_learner_removes_only_an_offline_learner_that_blocks_another_node(world):
    assert refused(world, "b") == "replace-learner-unknown"
    a_dead_learner(world)
    assert refused(world, "b") == "replace-learner-unknown"
    assert refused(world, "d") == "replace-learner-nobody-waits"
    world.join("e", world.invite("a"))
    world.timers(*"abce")
    shown = typed(world, "a", "mesh etcd form --replace-learner d --dry-run")[1]
    assert shown.splitlines()[1:] == [
        "  - remove the learner d from etcd",
        "  - let the etcd timer add e as a learner",
    ]
    assert learners(world) == ["d"]
    world.etcd.lost_requests["remove"] = 1
    did = cli_form.form.run(world.host("a"), replace_learner="d", dry_run=False)
    assert did.text.startswith("the removal of d from etcd is waiting for the next attempt")
    did = cli_form.form.run(world.host("a"), replace_learner="d", dry_run=False)
    assert did.text == (
        "Removed the learner d from etcd. The etcd timer adds the next node in the queue."
    )
    grow(world, *"abce")
    world.boot("d")
    world.timers("d", "a")
    assert learners(world) == []  # d's data has served, so only the operator may abandon it.
    member_place.recover(world.host("d"), world.spec("d"), world.loaded("d"))
    grow(world, *"abcde")


def test_replace_learner_refuses_a_learner_that_responds(world):
    world.etcd.catch_up_seconds = 3600.0
    world.join("d", world.invite("a"))
    world.join("e", world.invite("a"))
    world.timers(*"abcde", seconds=10.0)
    assert refused(world, "d") == "replace-learner-answers"


# --- the queue, cluster records, and learners that keel did not add


def test_a_manually_added_learner_that_never_starts_is_removed(world):
    world.host("a").etcd_at(LOCALHOST).add_learner("https://[fd00::99]:2380")
    world.timers(*FOUNDERS)
    (waiting,) = world.tend_step("a", "membership").waiting
    (stranger,) = (member for member in the_cluster(world).members.values() if member.learner)
    assert waiting.why == f"etcd has not started on {stranger.id:x} yet"
    world.net.clock.sleep(3700)
    world.timers(*FOUNDERS)
    assert len(the_cluster(world).members) == 3


def position(world, name):
    """Return the node's position in the signer's queue."""
    return add_learners.queue_position(world.host("a"), world.loaded(name).key).place


def test_a_node_that_cannot_run_etcd_any_more_leaves_the_queue(world):
    off(world, "c")
    world.join("d", world.invite("a"))
    world.timers("a", "b", "d")
    spec = world.net.nodes["d"].paths.spec
    spec.write_text(spec.read_text().replace("cloud_advanced", "cloud"))
    world.timers("d")
    world.boot("c")
    world.timers(*"abcd", seconds=20.0, rounds=3)
    assert (learners(world), voters(world)) == ([], FOUNDERS)
    assert position(world, "d") is None


def test_a_node_that_the_signer_has_blocked_leaves_the_queue(world):
    off(world, "c")
    world.join("d", world.invite("b"))
    world.timers("a", "b", "d")
    assert position(world, "d") == 1
    world.remove("a", "d")
    assert world.loaded("d").key in world.loaded("a").blocked
    world.tend_step("a", "membership")
    assert position(world, "d") is None


def test_a_learner_that_was_unreachable_for_hours_gets_an_unexpired_record(world):
    world.etcd.guards["d"] = lambda: False
    world.net.lose("request", source="a", target="d", count=99)
    token = world.invite("b")
    world.join("d", token)
    world.timers(*"abcd", seconds=10.0, rounds=3)
    world.net.losses.clear()
    world.net.clock.sleep(2 * 3600)
    del world.etcd.guards["d"]
    grow(world, *"abcd", rounds=40)


def test_a_signer_whose_log_lacks_the_cluster_signs_nothing(world):
    host = world.host("a")
    log = files.load_bootstrap_log(host)
    host.save(host.paths.bootstrap_log, replace(log, formed=FormationId("ff" * 8)))
    steps = tend.tend(host)
    failed = {step.name: step.text for step in steps if step.result is Result.FAILED}
    assert "not in the signer's log" in failed["membership"]


def test_a_signer_outside_the_cluster_signs_the_new_record_only_once(world):
    host = world.host("a")
    mine = next(
        one.id
        for one in the_cluster(world).members.values()
        if world.loaded("a").address.compressed in one.peer_url
    )
    world.host("b").etcd_at(LOCALHOST).remove(mine)
    world.net.nodes["a"].units.stop(UNIT)
    world.net.clock.sleep(20)
    assert world.tend_step("a", "membership").text == "sent the etcd member list to b, c"
    before = files.load_bootstrap_log(host).epoch
    assert world.tend_step("a", "membership").result is Result.NOTHING
    assert files.load_bootstrap_log(host).epoch == before


def test_a_member_without_a_certificate_reports_that_it_waits_for_the_signer(world):
    world.node("x", mode="cloud")
    world.join("x", world.invite("a"))
    world.make_capable("x")
    assert waits(world, "x") == (
        "this node's admission to etcd is waiting for a: the signer has not issued this node's"
        " certificate yet"
    )
