"""`keel mesh etcd recover` adds a member whose data is lost or corrupt to etcd again."""

from datetime import timedelta
from functools import partial

import pytest

from keel.cli.etcd import upkeep as cli_etcd
from keel.mesh.etcd.cluster import add_learners, learner_plan, member_place
from keel.mesh.etcdmsg import save_received
from keel.mesh.etcdstate import Lived, Stage, files
from keel.mesh.membership.members import find
from keel.places.unit_names import FAST_TIMER
from keel.results.errors import EtcdError, KeelError, LockHeld, PeerError, Refused
from keel.results.outcome import Done, Result
from keel.values.record_types import replace
from keel.values.types import LOCALHOST
from tests.fakes.etcd import UNIT
from tests.flow.arranged import given
from tests.flow.commands import typed
from tests.flow.etcd.cluster.member_replacement_kit import (
    lose,
    own_id,
    recover,
    refused,
    whole_again,
)
from tests.flow.growing import FOUNDERS, grow, learners, off, the_cluster, three_voters, voters
from tests.flow.held import warned

pytestmark = pytest.mark.simulated_hours
world = given(three_voters)


def preview(world, name):
    plan = world.plan(name, member_place.recover, world.loaded(name))
    return [(step.action, step.subject) for step in plan.steps]


@pytest.mark.parametrize("name", ["b", "a"], ids=["a member", "the signer itself"])
def test_a_member_with_lost_data_rejoins_with_a_new_id(world, name):
    lose(world, name)
    before = own_id(world, name)
    assert preview(world, name) == [
        ("remove-member", name),
        ("add-learner", name),
        ("send-record", name),
        ("set-data-aside", "/var/lib/keel-etcd/data"),
        ("start-etcd", "etcd.service"),
    ]
    assert (own_id(world, name), learners(world)) == (before, [])
    assert isinstance(recover(world, name), Done)
    assert learners(world) == [name]
    assert world.net.nodes["a"].units.unit(FAST_TIMER).active
    whole_again(world, name)
    assert own_id(world, name) != before


def test_a_member_that_was_removed_from_etcd_manually_can_rejoin(world):
    """The signer has no record of the old member ID."""
    for _ in range(2):
        del the_cluster(world).members[own_id(world, "b")]
        world.net.clock.sleep(20)
        assert isinstance(recover(world, "b"), Done)
        whole_again(world, "b")


def test_no_further_record_is_signed_while_a_replaced_member_has_not_started(world):
    lose(world, "b")
    guard = world.etcd.guards["b"]
    world.etcd.guards["b"] = lambda: False
    recover(world, "b")
    world.timers(*FOUNDERS, seconds=7.0)
    before = files.load_bootstrap_log(world.host("a")).epoch
    world.timers(*FOUNDERS, seconds=7.0, rounds=2)
    assert files.load_bootstrap_log(world.host("a")).epoch == before
    world.etcd.guards["b"] = guard
    whole_again(world, "b")


def test_the_signer_s_replacement_costs_no_other_member_its_data(world):
    """c has not recorded its first leader yet, so it would accept a new member ID unasked."""
    host = world.host("c")
    before = replace(files.load_cluster(host), stage=Stage.STARTING, member_id=None)
    host.save(host.paths.etcd_cluster, before)
    lose(world, "a")
    recover(world, "a")
    world.timers("a", seconds=7.0, rounds=4)
    after = files.load_cluster(host)
    assert after.epoch > before.epoch
    assert (after.attempt, after.replaced) == (before.attempt, None)
    whole_again(world, "a")


def test_the_old_data_is_moved_aside(world):
    node = world.net.nodes["b"]
    node.units.stop(UNIT)
    world.net.clock.sleep(20)
    recover(world, "b")
    whole_again(world, "b")
    kept = [name for name in node.files.names(node.paths.etcd_data.parent) if "data." in name]
    assert len(kept) == 1


def test_replacing_a_corrupt_member_clears_the_alarm(world):
    world.etcd.corrupt.add("b")
    assert world.tend_step("a", "membership").result is Result.NOTHING
    before = own_id(world, "b")
    recover(world, "b")
    world.etcd.corrupt.clear()
    with pytest.raises(EtcdError):
        world.host("a").etcd_at(LOCALHOST).put(b"late", b"no")
    whole_again(world, "b")
    assert own_id(world, "b") != before
    assert the_cluster(world).alarms == set()
    world.host("a").etcd_at(LOCALHOST).put(b"late", b"kept")


def test_the_corrupt_member_is_found_if_the_alarm_names_no_member(world):
    """etcd 3.5 names no member. The alarm stays until all voters have the same data."""
    world.etcd.nameless = True
    world.etcd.corrupt.add("b")
    for name in "abc":
        (warning,) = [one for one in warned(world, name) if one["code"] == "etcd-corrupt"]
        assert warning["text"].startswith("the etcd data on b is corrupt")
        assert "recover` on b" in warning["remedy"]
    assert "alarm" not in world.tend_step("a", "membership").text
    recover(world, "b")
    world.etcd.corrupt.clear()
    whole_again(world, "b")
    assert the_cluster(world).alarms == set()
    world.host("a").etcd_at(LOCALHOST).put(b"late", b"kept")


@pytest.mark.parametrize("nameless", [True, False], ids=["etcd 3.5", "etcd 3.6"])
@pytest.mark.parametrize("bad", ["a", "b"], ids=["the signer", "another member"])
def test_a_corrupt_member_is_stopped_and_still_named_on_every_member(world, bad, nameless):
    world.etcd.nameless, world.etcd.corrupt = nameless, {bad}
    world.tends("abc")
    assert set(world.etcd.processes) == set("abc") - {bad}
    node = world.net.nodes[bad]
    node.units.start_without_effect(UNIT)  # as a boot does
    world.tends("abc")
    assert bad not in world.etcd.processes
    for name in "abc":
        told = {one["code"]: one for one in warned(world, name)}
        assert told["etcd-corrupt"]["text"].startswith(f"the etcd data on {bad} is corrupt")
    (down,) = [one for one in warned(world, bad) if one["code"] == "etcd-down"]
    assert "keel stopped etcd because this member's data is corrupt" in down["text"]
    recover(world, bad)
    world.etcd.corrupt.clear()
    whole_again(world, bad)
    assert the_cluster(world).alarms == set()
    assert [name for name in node.files.names(node.paths.etcd_data.parent) if "corrupt" in name]
    lose(world, bad)
    (down,) = [one for one in warned(world, bad) if one["code"] == "etcd-down"]
    assert "corrupt" not in down["text"]


def test_a_corrupt_member_keeps_running_while_the_quorum_needs_it(world):
    world.etcd.corrupt.add("b")
    world.net.nodes["c"].units.stop(UNIT)
    world.tends("ab")
    assert set(world.etcd.processes) == {"a", "b"}


def test_a_member_that_etcd_names_wrongly_is_not_stopped(world):
    """A corrupt leader raises the alarm for the followers that differ from it."""
    the_cluster(world).alarms.add(own_id(world, "b"))
    world.tends("abc")
    assert set(world.etcd.processes) == set("abc")


def test_without_a_majority_the_operator_must_find_the_corrupt_member(world):
    world.etcd.nameless = True
    world.etcd.corrupt |= {"b"}
    world.net.nodes["c"].units.stop(UNIT)
    (told,) = [one for one in warned(world, "a") if one["code"] == "etcd-corrupt"]
    assert "on a member is corrupt" in told["text"]
    assert "keel mesh etcd compare" in told["remedy"]


def test_the_operator_compares_two_voters_and_removes_the_corrupt_voter(world):
    """etcd's alarm names no member, and neither of two voters is a majority."""
    typed(world, "a", "mesh remove c")
    world.tends("ab")
    many = {f"key{number:03}".encode(): b"so" for number in range(120)}
    the_cluster(world).data |= {b"long": b"x" * 99 + b"right", **many}
    out = typed(world, "a", "mesh etcd compare b")[1]
    assert out == "The keys and values on a and b are identical."
    world.etcd.nameless, world.etcd.corrupt = True, {"b"}
    world.etcd.wrong["b"] = {b"long": b"x" * 99 + b"wrong", **dict.fromkeys(many, b"other")}
    status, out, err = typed(world, "a", "mesh etcd compare b")
    shown = [line.split() for line in out.splitlines()]
    assert (status, shown[0], len(shown)) == (0, ["KEY", "a", "b"], 101)
    assert shown[1] == ["key000", "'so'", "'other'"]
    assert err == ["keel: found differences in 21 more keys"]
    typed(world, "a", "mesh remove b --one-voter --confirm b")
    typed(world, "a", "network confirm")  # No other member is left to confirm the change.
    world.etcd.corrupt.clear()
    world.tends("a")
    assert voters(world) == "a"
    assert the_cluster(world).alarms == set()
    world.host("a").etcd_at(LOCALHOST).put(b"late", b"kept")


def test_a_later_pass_retries_disarming_the_alarm_of_a_former_member(world):
    the_cluster(world).alarms.add(7)
    world.etcd.lost_requests["disarm"] = 1
    assert "alarm" not in world.tend_step("a", "membership").text
    assert "alarm" in world.tend_step("a", "membership").text
    assert the_cluster(world).alarms == set()
    the_cluster(world).alarms.add(own_id(world, "b"))
    # The alarm of a current member stays until that member is replaced.
    assert "alarm" not in world.tend_step("a", "membership").text


def test_a_replaced_member_adopts_the_disk_counter_that_the_signer_remembers(world):
    host = world.host("b")
    world.net.nodes["b"].units.stop(UNIT)
    world.net.clock.sleep(20)
    known = world.member("a", "b")
    host.save(host.paths.disk_counter, Lived(counter=0))
    recover(world, "b")
    assert files.load_disk_counter(host).counter >= known.lived


def test_the_command_does_not_run_beside_a_pass(world):
    lose(world, "b")
    node = world.net.nodes["b"]
    with node.locks.hold(node.paths.tend_lock, what="the tend"), pytest.raises(LockHeld):
        recover(world, "b")


@pytest.mark.parametrize("kind", ["remove", "add_learner"])
@pytest.mark.parametrize("lost", ["answer", "request"])
def test_a_change_without_a_response_is_made_exactly_once(world, kind, lost):
    losses = world.etcd.lost_answers if lost == "answer" else world.etcd.lost_requests
    lose(world, "b")
    losses[kind] = 1
    recover(world, "b")
    whole_again(world, "b")
    assert losses[kind] == 0


@pytest.mark.parametrize("lost", ["request", "reply"])
def test_the_tend_continues_a_replacement_after_a_lost_message(world, lost):
    lose(world, "b")
    world.net.lose(lost, source="b", path="/v1/etcd", count=1, skip=1)
    with pytest.raises(PeerError):
        recover(world, "b")
    assert save_received.wants_replacement(world.host("b"), world.loaded("b").key)
    whole_again(world, "b")


def test_no_request_is_saved_while_the_signer_is_offline(world):
    lose(world, "b")
    off(world, "a")
    with pytest.raises(PeerError):
        recover(world, "b")
    assert not save_received.wants_replacement(world.host("b"), world.loaded("b").key)


def test_a_replacement_waits_while_another_voter_is_down(world):
    for name in "de":
        world.join(name, world.invite("a"))
    grow(world, *"abcde")
    world.timers(*"abcde")
    lose(world, "b")
    off(world, "c")
    report = cli_etcd.recover.run(world.host("b"))
    assert report.text.splitlines() == [
        "Requested the replacement. The etcd timer completes it automatically.",
        f"Pending: the replacement of this member is waiting for c: {learner_plan.VOTER_DOWN}",
    ]
    assert voters(world) == "acde"
    waiting = world.tend_step("b", "replacement").waiting
    assert [one.waiting_for for one in waiting] == ["c"]
    world.boot("c")
    grow(world, *"abcde")


def test_the_replacement_is_canceled_if_the_voter_serves_again(world):
    node = world.net.nodes["b"]
    node.units.stop(UNIT)
    world.net.clock.sleep(20)
    world.net.lose("request", source="b", path="/v1/etcd", count=1, skip=1)
    with pytest.raises(PeerError):
        recover(world, "b")
    before = own_id(world, "b")
    node.units.start(UNIT, block=False)
    world.net.clock.sleep(20)
    world.net.clock.sleep(member_place.REPLACE_SECONDS)
    step = world.tend_step("b", "replacement")
    assert step.text == "canceled the replacement because this member's etcd is serving again"
    whole_again(world, "b")
    assert own_id(world, "b") == before


def test_the_tend_reports_that_a_replacement_waits_for_the_offline_signer(world):
    lose(world, "b")
    world.net.lose("request", source="b", path="/v1/etcd", count=1, skip=1)
    with pytest.raises(PeerError):
        recover(world, "b")
    off(world, "a")
    (waiting,) = world.tend_step("b", "replacement").waiting
    assert waiting.what == "the replacement of this member"
    assert waiting.waiting_for == "a"


# --- refusals, which change nothing


def test_a_member_that_serves_is_refused(world):
    assert refused(lambda: recover(world, "b")) == "replace-serves"
    assert refused(lambda: preview(world, "b")) == "replace-serves"


def test_a_node_that_cannot_run_etcd_is_refused(world):
    world.net.nodes["b"].overlay_etcd_installed = False
    assert refused(lambda: recover(world, "b")) == "replace-not-capable"


@pytest.mark.parametrize("at", ["a", "b"])
def test_a_replacement_is_refused_during_a_pending_network_change(world, at):
    lose(world, "b")
    world.open_window(at, "c")
    before = own_id(world, "b")
    assert refused(lambda: recover(world, "b")) == "replace-window"
    assert own_id(world, "b") == before


@pytest.mark.parametrize("at", ["a", "b"])
def test_a_replacement_is_refused_with_a_wrong_clock(world, at):
    lose(world, "b")
    world.net.nodes[at].clock.wrong_by = timedelta(minutes=10)
    world.sync(at)
    before, signer = own_id(world, "b"), world.loaded("a")
    asker = find(signer.view, "b")

    def asked():
        if at == "b":
            return recover(world, "b")
        return add_learners.replace_member(world.host("a"), signer, asker, dry_run=False)

    assert refused(asked) == "clock-off"
    assert own_id(world, "b") == before


def test_a_replacement_is_refused_if_the_other_voters_are_no_quorum(world):
    lose(world, "b")
    off(world, "c")
    assert refused(lambda: recover(world, "b")) == "replace-no-quorum"
    assert not save_received.wants_replacement(world.host("b"), world.loaded("b").key)


def test_a_replacement_gives_up_the_old_id_and_waits_for_another_learner(world):
    world.etcd.guards["d"] = lambda: False
    world.join("d", world.invite("a"))
    world.tend("a")
    lose(world, "b")
    assert recover(world, "b").waiting_for == "d"
    assert (voters(world), learners(world)) == ("ac", ["d"])


def test_a_node_without_a_certificate_is_refused(world):
    off(world, "a")
    world.join("d", world.invite("b"))
    world.boot("a")
    world.net.clock.sleep(20)
    world.kicks.clear()
    world.sync("a")
    world.kicks.clear()
    assert refused(lambda: recover(world, "d")) == "replace-not-listed"


def test_a_replacement_is_refused_if_no_signer_is_known(fresh):
    fresh.node("a", mode="cloud")
    fresh.create("a")
    spec = fresh.net.nodes["a"].paths.spec
    spec.write_text(spec.read_text().replace("mode: cloud", "mode: cloud_advanced"))
    fresh.etcd.install(fresh.net.nodes["a"])
    assert refused(lambda: recover(fresh, "a")) == "replace-no-holder"


def test_another_error_of_the_signer_is_not_reported_as_a_refusal(world):
    lose(world, "b")
    world.host("a").files.write(world.host("a").paths.learner_log, b"not json")
    with pytest.raises(KeelError) as caught:
        recover(world, "b")
    assert not isinstance(caught.value, Refused)


def test_the_signer_refuses_to_replace_a_member_that_serves(world):
    """The member's own check may be wrong, so the signer checks too."""
    asker, before = find(world.loaded("a").view, "b"), own_id(world, "b")
    run = partial(
        add_learners.replace_member, world.host("a"), world.loaded("a"), asker, dry_run=False
    )
    assert refused(run) == "replace-serves"
    assert own_id(world, "b") == before


def ask_in_vain(world):
    """b loses its data and requests a replacement. The signer's response is lost."""
    lose(world, "b")
    world.net.lose("reply", source="b", target="a", path="/v1/etcd", skip=1)
    with pytest.raises(PeerError):
        recover(world, "b")


def test_a_member_that_is_replaced_during_a_pass_of_the_signer_keeps_its_new_id(world):
    ask_in_vain(world)
    effects = world.net.nodes["a"].effects
    b = f"answer {world.loaded('b').address}"
    met: list[str] = []

    def takes_its_place(effect):
        if effect.startswith(b) and not met:
            met.append(effect)  # b's response, which still requests a replacement, is in transit.
            recover(world, "b")
            world.tend("b")
        return False

    effects.crash_on = takes_its_place
    world.tend("a")
    effects.crash_on = None
    assert met
    place = own_id(world, "b")
    whole_again(world, "b")
    assert own_id(world, "b") == place


def test_a_later_refusal_keeps_the_saved_request_for_the_tend(world):
    ask_in_vain(world)
    off(world, "c")
    assert refused(lambda: recover(world, "b")) == "replace-no-quorum"
    assert world.tend_step("b", "replacement").result is Result.FAILED
    assert save_received.wants_replacement(world.host("b"), world.loaded("b").key)
    world.boot("c")
    whole_again(world, "b")


def test_a_member_with_an_open_request_is_not_sent_its_record(world):
    """Otherwise etcd would start while the request remains, and b would be replaced twice."""
    ask_in_vain(world)
    before = files.load_cluster(world.host("b"))
    assert learners(world) == ["b"]
    world.tend("a")
    assert files.load_cluster(world.host("b")) == before
    world.tend("b")
    assert files.load_cluster(world.host("b")) != before
    assert not save_received.wants_replacement(world.host("b"), world.loaded("b").key)
    place = own_id(world, "b")
    whole_again(world, "b")
    assert own_id(world, "b") == place


def test_a_learner_that_lost_its_data_before_its_first_leader_gets_a_hint(world):
    """etcd lists the learner as started, so every start with an empty directory would panic."""
    world.etcd.catch_up_seconds = 10**6
    world.admit("d")
    d = world.net.nodes["d"]
    for _ in range(4):
        if any(m.learner and m.client_urls for m in the_cluster(world).members.values()):
            break
        world.timers("a", "d", seconds=5.0)
    cluster = files.load_cluster(d.host)
    d.host.save(d.host.paths.etcd_cluster, replace(cluster, stage=Stage.STARTING))
    lose(world, "d")
    world.refused.clear()
    world.tend("d")
    kept = [(one.code, one.remedy) for one in files.load_failures(d.host).entries]
    assert [code for code, _ in kept] == ["etcd-data-missing"]
    assert "`keel mesh etcd recover`" in kept[0][1]
    d.units.start_without_effect(UNIT)
    assert "start-data-missing" in [
        getattr(e, "rule", "") for who, e in world.refused if who == "d"
    ]
    assert not any("panics" in line for line in world.etcd.log)
    world.etcd.catch_up_seconds = 6.0
    assert isinstance(recover(world, "d"), Done)
    grow(world, "a", "b", "c", "d")
    world.timers("a", "b", "c", "d")
    assert files.load_failures(d.host).entries == ()
    assert d.host.etcd_at(LOCALHOST).get(b"early") == b"kept"


def test_a_replaced_learner_has_a_new_hour_to_start(world):
    world.etcd.catch_up_seconds = 10**6
    world.admit("d")
    world.timers("a", "d", seconds=5.0, rounds=4)
    world.net.clock.sleep(3600)
    lose(world, "d")
    first = own_id(world, "d")
    assert isinstance(recover(world, "d"), Done)
    second = own_id(world, "d")
    world.net.clock.sleep(10)
    world.tend("a")  # before d's etcd has started
    assert own_id(world, "d") == second != first


def test_a_pass_of_the_signer_just_before_the_removal_does_not_stop_a_replacement(world):
    lose(world, "b")
    effects = world.net.nodes["a"].effects

    def tend_first(effect):
        if effect.startswith("etcd remove"):
            effects.crash_on = None
            world.tend("a")

    effects.crash_on = tend_first
    recover(world, "b")
    assert effects.crash_on is None
    world.timers(*"abc", seconds=7.0, rounds=8)
    assert voters(world) == "abc"


def test_no_member_is_replaced_while_the_other_voters_have_different_data(world):
    world.etcd.wrong["b"] = {b"key": b"wrong"}
    lose(world, "c")
    before = set(the_cluster(world).members)
    assert refused(lambda: recover(world, "c")) == "replace-voters-differ"
    assert set(the_cluster(world).members) == before
