"""etcd's part of a removal: the checks before, the change of the list, and the output."""

from datetime import UTC, datetime, timedelta

import pytest

from keel.cli.remove import removal_notes
from keel.mesh.etcd.cluster import member_removal
from keel.mesh.etcd.cluster.quorum_policy import Override
from keel.mesh.etcdstate import Stage, files
from keel.mesh.etcdstate.state import State
from keel.mesh.lifecycle import remove as remove_flow
from keel.mesh.membership import dsse
from keel.mesh.node import store
from keel.mesh.node.pending_change import Means
from keel.mesh.reconcile import apply
from keel.places.unit_names import TEND_UNIT
from keel.results.errors import Exit, Refused
from keel.results.outcome import Done, Incomplete, Result
from keel.values.record_types import replace
from keel.values.types import LOCALHOST, Nonce
from tests.cases import cases
from tests.earlier_release import new_vote
from tests.fakes.etcd import UNIT, Member
from tests.flow.arranged import arranged, given
from tests.flow.faults.kill import tolerate
from tests.flow.growing import five_voters, grow, off, the_cluster, three_voters, voters
from tests.flow.held import warned
from tests.flow.lifecycle.join_refusals_kit import disk
from tests.flow.network.pending_change_kit import over_ssh
from tests.flow.removing import before, finish, remove, sign
from tests.flow.world import World
from tests.raises import raises


@given
@arranged
def world(scratch):
    """a, b and c are voters, and a is the signer. d is a member without etcd."""
    made = World(scratch)
    for name in "abc":
        made.node(name)
    made.node("d", mode="cloud")
    made.create("a")
    for name in "bcd":
        made.admit(name)
    made.rest("a", "b", "c")
    made.timers(seconds=60.0)
    return made


def listed(world):
    """Return the names of the nodes that etcd lists."""
    at = {world.loaded(name).address.packed.hex(): name for name in "abc"}
    return {at[one.name.removeprefix("keel-")] for one in the_cluster(world).members.values()}


def crash(world, name):
    world.off(name, seconds=10)


def two_voters(world):
    remove(world, "a", "c")
    world.net.clock.sleep(10)
    assert listed(world) == {"a", "b"}
    return world


def still_counted(world, name):
    """Return the node's warnings about removed members that etcd still lists."""
    return [one["text"] for one in warned(world, name) if one["code"] == "etcd-still-listed"]


def take_out(world, by):
    return member_removal.drop_removed_members(State(world.host(by), world.loaded(by)))


def serves(world, name):
    return tolerate(lambda: world.host(name).etcd_at(LOCALHOST).put(b"k", b"v")) is None


# --- the checks before a removal


@pytest.mark.simulated_hours
def test_a_node_that_is_not_in_etcd_yet_can_be_removed(world):
    world.admit("e")
    assert before(world, "b", "e") == ()


def _one_down(world):
    crash(world, "b")


def _no_quorum(world):
    crash(world, "b")
    crash(world, "c")


def _own_etcd_down(world):
    """Stop the etcd of the node that removes, so that one voter is already missing."""
    world.net.nodes["a"].units.stop(UNIT)
    world.net.clock.sleep(10)


@cases(
    "arrange, by",
    {
        "one of the others is down": (_one_down, "a"),
        "there is no quorum now": (_no_quorum, "a"),
        "this node's own etcd is down": (_own_etcd_down, "a"),
        "run on a node without etcd": (_one_down, "d"),
    },
)
def test_a_removal_that_would_cost_the_quorum_is_refused(world, arrange, by):
    arrange(world)
    unchanged = disk(world.net.nodes[by])
    with pytest.raises(Refused) as caught:
        before(world, by, "c")
    assert (caught.value.rule, caught.value.exit) == ("removal-no-quorum", Exit.REFUSED)
    assert disk(world.net.nodes[by]) == unchanged
    assert len(the_cluster(world).members) == 3
    assert isinstance(before(world, by, "c", Override(without_quorum=True)), tuple)


def test_a_node_without_etcd_does_not_count_a_waiting_node_as_a_voter(world):
    world.node("e")
    world.net.cut("a", "e")
    world.admit("e", "b")
    world.sync("d")
    assert files.load_cluster(world.host("e")).stage is Stage.IDLE
    assert world.member("d", "e") is not None
    assert before(world, "d", "c")


def test_one_of_two_voters_is_removed_from_etcd_first(world):
    two_voters(world)
    (told,) = before(world, "a", "b", Override(one_voter=True))
    assert "etcd has only 1 voter" in told
    assert listed(world) == {"a"}
    assert world.loaded("b").key not in world.loaded("a").view.removed
    assert remove(world, "a", "b").waiting == ()
    assert serves(world, "a")


def test_the_removal_of_one_of_two_voters_says_how_to_add_the_member_again(world):
    two_voters(world)
    over_ssh(world, "a", world.loaded("b").address)  # only the operator may confirm
    begun = world.remove("a", "b", typed="b", consent=Override(one_voter=True))
    assert isinstance(begun, Incomplete)
    world.net.clock.sleep(121)
    assert world.loaded("b").address in world.peers("a")
    assert listed(world) == {"a"}
    (way,) = [one for one in world.net.nodes["a"].console.said if "undone" in one]
    assert "`keel mesh etcd recover` on b" in way


def test_the_removal_is_refused_if_etcd_does_not_remove_one_of_two_voters(world):
    two_voters(world)
    seen = before(world, "a", "d")
    assert seen == ()
    world.etcd.refusals["remove"] = 99
    with raises(Refused, "removal-not-taken-out"):
        before(world, "a", "b", Override(one_voter=True))
    assert listed(world) == {"a", "b"}


def test_the_removal_of_one_of_two_voters_is_retried_after_an_error(world):
    """etcd returns such an error when the leader removes itself."""
    two_voters(world)
    world.etcd.refusals["remove"] = 1
    assert before(world, "a", "b", Override(one_voter=True)) != ()
    assert listed(world) == {"a"}


# --- the removal from etcd's list


def test_a_removal_on_another_member_makes_the_signer_revoke_the_certificates(world):
    world.trust("b", "c")
    world.trust("c", "b")
    for name in "cba":
        world.sync(name)
    found = remove(world, "b", "c")
    assert found.waiting == ()
    assert found.holds[1] == "the signer revoked the etcd certificates of c (CRL 2)"
    assert listed(world) == {"a", "b"}


def test_the_voters_complete_a_removal_by_a_node_without_etcd(world):
    world.trust("d", "c")
    world.trust("c", "d")
    for name in "cda":
        world.sync(name)
    found = remove(world, "d", "c")
    assert found.holds[0] == "this node runs no etcd. If c is in etcd, the other members remove it"
    world.timers("a", "b")
    assert listed(world) == {"a", "b"}


def test_removing_a_member_without_etcd_does_not_change_etcd(world):
    found = remove(world, "a", "d")
    assert found == member_removal.Enforced()
    assert listed(world) == {"a", "b", "c"}


def test_any_voter_completes_a_removal_once_the_quorum_is_back(world):
    crash(world, "b")
    sign(world, "a", "c")
    remover = world.net.nodes["a"]
    remover.effects.done.clear()
    found = finish(world, "a", "c")
    assert found.waiting[0].what == "the removal of c from etcd"
    assert f"start {TEND_UNIT}" in remover.effects.done
    assert listed(world) == {"a", "b", "c"}
    step = take_out(world, "a")
    assert step.result is Result.WAITING
    assert still_counted(world, "a") == [
        "c was removed from the mesh, but is still a member of the etcd cluster"
    ]
    world.kicks.clear()  # b, not a, must complete the removal.
    world.boot("b")
    world.settle()
    world.net.clock.sleep(10)
    world.timers("b")
    assert listed(world) == {"a", "b"}
    assert any("etcd remove" in str(one) for one in world.net.nodes["b"].effects.done)


@pytest.mark.parametrize(
    ("healed_after", "done"),
    [pytest.param(14.0, True, id="an election"), pytest.param(34.0, False, id="an outage")],
)
def test_the_command_waits_for_an_election_but_not_for_an_outage(world, healed_after, done):
    world.etcd.lead("b")  # a is cut off from this leader below.
    sign(world, "a", "c")
    world.net.cut("a", "b")
    world.net.clock.sleep(10)
    world.net.clock.after(healed_after, world.net.heal)
    found = finish(world, "a", "c")
    assert (found.waiting == ()) is done
    world.net.clock.sleep(30)
    world.timers("a")
    assert listed(world) == {"a", "b"}


def test_the_tend_retries_a_removal_every_few_seconds_for_ten_minutes(
    world,
):
    """A vote that is dated far in the future does not extend the ten minutes."""
    crash(world, "b")
    sign(world, "a", "c")
    liar, end = world.loaded("d"), datetime(9999, 12, 31, 23, 59, 59, tzinfo=UTC)
    vote = new_vote(
        liar.roster, liar.identity.signing, world.loaded("b").key, now=end, nonce=Nonce("ab" * 16)
    )
    with store.locked(world.host("a")):
        store.merge_into(world.host("a"), world.loaded("a"), (dsse.encode(vote),))
    for minutes, soon in ((0, True), (9, True), (2, False)):
        world.net.clock.sleep(60.0 * minutes)
        step = take_out(world, "a")
        assert (step.result, step.open) == (Result.WAITING, soon)


def test_the_second_of_two_removals_waits_if_another_voter_has_failed(tmp_path):
    """etcd would allow the second removal, because it counts the removed voter as healthy."""
    world = five_voters(tmp_path)
    for name in "de":
        sign(world, "a", name)

    def b_fails(text):
        if text.startswith("etcd answer remove"):
            world.net.nodes["b"].power_off()
        return False

    world.net.nodes["a"].effects.crash_on = b_fails
    step = take_out(world, "a")
    assert [one.waiting_for for one in step.waiting] == ["b"]
    assert len(voters(world)) == 4
    assert serves(world, "a")


def test_the_tend_changes_nothing_if_etcd_lists_no_removed_member(world):
    assert take_out(world, "b").result is Result.NOTHING
    remove(world, "a", "d")
    world.timers("b")
    node = world.net.nodes["b"]
    node.effects.done.clear()
    assert take_out(world, "b").result is Result.NOTHING
    assert node.effects.done == []


def test_a_removed_member_that_was_added_manually_is_removed_again(world):
    """The members have already seen a list without c. The signer's next record lists c again."""
    address = world.loaded("c").address.compressed
    remove(world, "a", "c")
    world.timers("a", "b")
    assert listed(world) == {"a", "b"}
    world.host("a").etcd_at(LOCALHOST).add_learner(f"https://[{address}]:2380")
    world.timers("a", "b", seconds=10.0, rounds=2)
    assert len(the_cluster(world).members) == 2


# --- on the removed node


def test_a_node_that_learns_of_its_removal_stops_etcd_and_gives_a_hint(world):
    host = world.host("c")
    sign(world, "a", "c")
    raws = [world.loaded("a").roster.raws[r] for r in _removals(world, "a", "c")]
    with store.locked(host):
        store.merge_into(host, world.loaded("c"), raws)
    found, _ = world.tend("c")
    assert (found.name, found.result) == ("removed", Result.FAILED)
    (kept,) = files.load_failures(host).entries
    assert (kept.code, "keel mesh leave" in kept.remedy) == ("node-removed", True)
    state = host.units.state(UNIT)
    assert (state.active, state.enabled) == ("inactive", "disabled")


def test_a_removed_node_does_not_start_etcd_after_a_boot(world):
    host = world.host("c")
    remove(world, "a", "c")
    raws = [world.loaded("a").roster.raws[r] for r in _removals(world, "a", "c")]
    with store.locked(host):
        store.merge_into(host, world.loaded("c"), raws)
    world.refused.clear()
    world.boot("c")
    assert [getattr(error, "rule", "") for name, error in world.refused if name == "c"][-1:] == [
        "start-removed"
    ]


def _removals(world, at, name):
    return world.loaded(at).view.removed[world.loaded(name).key]


# --- `keel mesh remove`


def test_remove_reports_the_completed_parts(world):
    done = world.remove("a", "c")
    assert isinstance(done, Done)
    found = done.value
    assert (found.counts, found.etcd, found.enforced.waiting) == (True, "", ())
    assert found.enforced.holds == (
        "c was removed from etcd",
        "revoked the etcd certificates of c (CRL 2)",
    )
    assert "c was removed from etcd" in removal_notes(found)
    assert listed(world) == {"a", "b"}
    assert any("etcd has only 2 voters" in text for text in world.net.nodes["a"].console.said)


def test_remove_reports_the_parts_that_are_not_finished(world):
    crash(world, "b")
    for typed, rule in ((None, "name-not-typed"), ("b", "name-not-typed")):
        with raises(Refused, rule):
            world.remove("a", "c", typed=typed, consent=Override(without_quorum=True))
    with pytest.raises(Refused, match="no quorum"):
        world.remove("a", "c")
    with pytest.raises(Refused, match="no quorum"):
        world.plan("a", remove_flow.remove, "c")
    done = world.remove("a", "c", typed="c", consent=Override(without_quorum=True))
    if isinstance(done, Incomplete):
        done = world.confirm("a")
    found = done.value
    (waiting,) = found.enforced.waiting
    assert waiting.what == "the removal of c from etcd"
    assert f"not finished yet: {waiting.text}" in removal_notes(found)
    assert world.loaded("c").key in world.loaded("a").view.removed
    assert listed(world) == {"a", "b", "c"}


def test_a_dry_run_removes_no_member_from_etcd(world):
    two_voters(world)
    with raises(Refused, "removal-one-voter"):
        world.plan("a", remove_flow.remove, "b")
    assert world.plan("a", remove_flow.remove, "b", consent=Override(one_voter=True))
    assert listed(world) == {"a", "b"}


@arranged
def a_voter_whom_the_signer_did_not_admit(scratch):
    """Like `world`, but d has admitted b."""
    made = World(scratch)
    for name in "abc":
        made.node(name)
    made.node("d", mode="cloud")
    made.create("a")
    for name, inviter in (("d", "a"), ("b", "d"), ("c", "a")):
        made.admit(name, inviter)
    made.timers(*"abcd", seconds=30.0)
    made.rest("a", "b", "c")
    made.timers(seconds=60.0)
    return made


def test_one_of_two_voters_cannot_be_blocked(tmp_path):
    """b's WireGuard peer would go at once, while etcd still lists b. So etcd would stop."""
    world = two_voters(a_voter_whom_the_signer_did_not_admit(tmp_path))
    unchanged = disk(world.net.nodes["a"])
    for consent in (None, Override(one_voter=True), Override(without_quorum=True)):
        with pytest.raises(Refused) as dry:
            world.plan("a", remove_flow.remove, "b", consent=consent)
        with pytest.raises(Refused) as caught:
            world.remove("a", "b", typed="b", consent=consent)
        assert caught.value.rule == dry.value.rule == "removal-ends-cluster"
    assert (disk(world.net.nodes["a"]), listed(world)) == (unchanged, {"a", "b"})
    assert serves(world, "a")


def test_a_block_gives_no_warning_about_fault_tolerance(world):
    subject = world.member("b", "c")
    host, node = replace(world.host("b"), dry_run=True), world.loaded("b")
    told: dict[Means, list[str]] = {Means.BLOCK: [], Means.REMOVAL: []}
    for means, warnings in told.items():
        member_removal.check_removal(
            host, node, subject, command="keel mesh remove c", means=means, warn=warnings.append
        )
    assert told[Means.BLOCK] == []
    assert told[Means.REMOVAL]


def test_a_block_on_a_node_without_etcd_skips_the_quorum_check(tmp_path):
    world = a_voter_whom_the_signer_did_not_admit(tmp_path)
    crash(world, "b")
    assert world.plan("d", remove_flow.remove, "c")


def test_a_network_change_that_begins_during_the_quorum_check_stops_a_removal(tmp_path):
    world = a_voter_whom_the_signer_did_not_admit(tmp_path)
    world.trust("a", "b")
    world.remove("a", "b")  # This only blocks b on a.
    world.trust("b", "a")
    for name in "ba":
        world.sync(name)
    world.net.delay("a", "c", 1.0)
    world.net.clock.after(1.0, lambda: world.open_window("a", "d"))
    before = world.loaded("a").roster.raws
    with raises(Refused, "window-open"):
        world.remove("a", "b")
    assert world.loaded("a").roster.raws == before


def test_a_block_reports_that_the_member_stays_in_etcd(world):
    done = world.remove("b", "c")
    if isinstance(done, Incomplete):
        done = world.confirm("b")
    found = done.value
    assert found.etcd == "c stays in etcd until it is removed from the mesh"
    assert found.enforced == member_removal.Enforced()
    assert listed(world) == {"a", "b", "c"}


# --- other obstacles


def test_a_part_of_a_removal_that_fails_is_reported_as_waiting(world):
    sign(world, "a", "c")
    world.net.nodes["a"].clock.wrong_by = timedelta(seconds=600)
    world.sync("a")
    world.settle()
    found = finish(world, "a", "c")
    assert found.holds == ()
    assert found.waiting[-1].waiting_for == "the etcd timer"
    assert "clock" in found.waiting[-1].why


def test_the_next_pass_soon_retries_a_removal_that_etcd_refused(world):
    world.etcd.refusals["remove"] = 99
    found = remove(world, "a", "c")
    assert found.waiting[0].what == "the removal of c from etcd"
    step = take_out(world, "a")
    assert (step.result, step.open) == (Result.WAITING, True)
    world.etcd.refusals.clear()
    assert take_out(world, "a").result is Result.DONE


def test_an_unknown_member_of_etcd_does_not_stop_a_removal_and_stays_listed(world):
    stranger = Member(0xABCDEF, "https://[fd00::9]:2380", learner=True)
    the_cluster(world).members[stranger.id] = stranger
    assert before(world, "a", "c")
    remove(world, "a", "c")
    assert stranger.id in the_cluster(world).members


def test_any_member_can_be_removed_before_there_is_a_cluster(fresh):
    fresh.node("a", mode="cloud")
    fresh.node("b")
    fresh.create("a")
    fresh.admit("b")
    assert before(fresh, "a", "b") == ()


@pytest.mark.simulated_hours
def test_a_lost_quorum_does_not_reopen_a_removal_that_is_finished(tmp_path):
    world = three_voters(tmp_path)
    world.join("d", world.invite("a"))
    grow(world, *"abcd")
    world.remove("a", "d")
    world.timers(*"abc", rounds=3)
    off(world, "b")
    off(world, "c")
    world.net.clock.sleep(30)
    assert world.tend_step("a", "expulsion").waiting == ()


def test_after_a_removal_the_signer_does_not_differ_from_its_spec(world):
    remove(world, "a", "c")
    world.rest("a", "b")
    assert apply.compare(world.host("a")).differences == ()
