"""`keel mesh remove` on simulated nodes: removals by right, stored votes, and blocks."""

import pytest

from keel.mesh.channel import broadcast, rpc
from keel.mesh.etcdmsg import PROBE, Probe, ProbeAnswer
from keel.mesh.lifecycle import leave, remove, trust
from keel.mesh.node import catch_up, self_record, store
from keel.mesh.node.store import others
from keel.places.unit_names import TEND_UNIT
from keel.results.errors import KeelError, PeerError, Refused
from keel.results.outcome import Done
from tests.earlier_release import vote_out
from tests.flow.arranged import arranged, given
from tests.flow.growing import three_in_a_cluster
from tests.flow.held import codes
from tests.flow.network.pending_change_kit import mesh_of
from tests.flow.world import World
from tests.raises import raises


def removed(world, name, whom):
    done = world.remove(name, whom, typed=whom)
    assert isinstance(done, Done)
    return done.value


def live(world, name):
    """Return the names of the members in this node's roster, as one string."""
    return "".join(sorted(member.display for member in world.loaded(name).view.members))


def lets_in(world, name, whom):
    return world.loaded(whom).address in world.peers(name)


@given
@arranged
def world(scratch):
    """Four members, all admitted by a."""
    made = World(scratch)
    mesh_of(made, "abcd")
    return made


def test_a_removal_by_the_inviter_reaches_every_member_at_once(world):
    gone = world.loaded("b").address
    found = removed(world, "a", "b")
    assert found.counts
    assert (set(found.told), found.not_told) == ({"c", "d"}, ())
    assert [gone in world.peers(name) for name in "acd"] == [False] * 3
    assert [live(world, name) for name in "acd"] == ["acd"] * 3


@pytest.mark.parametrize(
    ("seconds", "told"),
    [pytest.param(14.0, True, id="14 s"), pytest.param(16.0, False, id="16 s")],
)
def test_a_member_counts_as_notified_if_it_responds_within_15_seconds(world, seconds, told):
    world.net.delay("a", "d", seconds / 2)
    host, node = world.host("a"), world.loaded("a")
    begun = host.clock.monotonic()
    heard, silent = broadcast.push_records(
        host, node, others(node), (self_record.newest(node) or b"",)
    )
    assert host.clock.monotonic() - begun == min(seconds, 15.0)
    assert ("d" in heard, "d" in silent) == (told, not told)


def test_nothing_is_signed_before_the_change_is_confirmed(world):
    node = world.net.nodes["a"]
    node.machine.sessions = (world.loaded("b").address,)
    before = world.loaded("a").roster.raws
    world.remove("a", "b")
    assert not lets_in(world, "a", "b")
    assert world.loaded("a").roster.raws == before
    world.timers("a")
    assert world.loaded("a").roster.raws == before
    world.confirm("a")
    assert live(world, "a") == "acd"


def test_a_member_with_a_pending_removal_cannot_use_the_channel(world):
    node = world.net.nodes["a"]
    node.machine.sessions = (world.loaded("b").address,)
    world.remove("a", "b")
    b = world.loaded("b")
    me = b.view.by_key(world.loaded("a").key)
    assert me is not None
    with pytest.raises(PeerError):
        rpc.call(world.host("b"), b, me, PROBE, Probe(), ProbeAnswer)


def test_a_member_that_was_offline_catches_up_before_it_serves_a_removed_member(world):
    """After its boot, d refuses b's requests until it has synced with another member."""
    world.net.nodes["d"].power_off()
    assert removed(world, "a", "b").not_told == ("d",)
    world.boot("d")
    b = world.loaded("b")
    d = b.view.by_key(world.loaded("d").key)
    assert d is not None
    assert lets_in(world, "d", "b")

    def ask():
        try:
            rpc.call(world.host("b"), b, d, PROBE, Probe(), ProbeAnswer)
        except PeerError as error:
            return error.reason
        return "obeyed"

    assert ask() == "channel-behind"
    world.settle()
    assert not lets_in(world, "d", "b")
    assert ask() in ("unreachable", "timeout")
    assert live(world, "d") == "acd"


def test_a_node_that_was_cut_off_is_behind_until_a_member_responds(world):
    world.net.partition("d", "abc")
    world.sync("d")
    host = world.host("d")
    world.sync("d")
    with raises(Refused, "channel-behind"):
        catch_up.refuse_while_behind(host, "b")
    world.timers("d", seconds=300, rounds=2)  # A new outage would start tends too.
    tends = world.net.nodes["d"].units.unit(TEND_UNIT)
    before = tends.starts
    world.sync("d")
    assert tends.starts == before
    world.net.heal()
    world.sync("d")
    catch_up.refuse_while_behind(host, "b")
    # The tend starts without its timer: for catching up, and for the end of the outage.
    assert tends.starts == before + 2


def test_the_only_member_is_never_behind(fresh):
    fresh.node("a", mode="cloud")
    fresh.create("a")
    fresh.boot("a")
    assert fresh.host("a").files.exists(fresh.host("a").paths.catching_up)
    fresh.sync("a")
    catch_up.refuse_while_behind(fresh.host("a"), "b")


def test_members_that_trust_each_other_may_remove_each_other(world):
    world.trust("b", "c")
    world.trust("c", "b")
    world.timers()
    found = removed(world, "b", "c")
    assert found.counts
    assert "c" not in live(world, "a")


@pytest.mark.parametrize("who", ["one", "joined"])
def test_trust_on_one_side_gives_no_right_to_remove(world, who):
    if who == "one":
        world.trust("b", "c")
        world.timers()
        found = removed(world, "b", "c")
    else:  # a joiner trusts its inviter automatically, which gives no right
        world.trust("a", "b")
        world.timers()
        found = removed(world, "b", "a")
    assert not found.counts


def test_a_removal_without_the_right_only_blocks_the_member_on_this_node(world):
    records = world.loaded("b").roster.raws
    found = removed(world, "b", "c")
    assert (found.counts, found.told) == (False, ())
    assert not lets_in(world, "b", "c")
    assert lets_in(world, "a", "c")
    assert world.loaded("b").roster.raws == records
    world.timers()
    assert not lets_in(world, "b", "c")
    assert [live(world, name) for name in "abcd"] == ["abcd"] * 4


def test_a_second_block_changes_nothing(world):
    removed(world, "b", "c")
    assert not world.plan("b", remove.remove, "c")
    again = world.remove("b", "c")
    assert isinstance(again, Done)
    assert again.changed == ()


def test_trust_lifts_a_block_and_trust_list_shows_both(world):
    def listed():
        return {row["name"]: row["root"] for row in trust.listing(world.host("b"))}["c"]

    removed(world, "b", "c")
    assert listed() == "blocked"
    assert "member-blocked" in codes(world, "b")
    world.trust("b", "c")
    world.settle()
    assert lets_in(world, "b", "c")
    assert listed() == "operator"
    assert "member-blocked" not in codes(world, "b")


def test_the_warning_about_a_block_disappears_when_the_member_is_removed(world):
    removed(world, "b", "c")
    assert "member-blocked" in codes(world, "b")
    removed(world, "a", "c")
    world.settle()
    assert "member-blocked" not in codes(world, "b")


def test_the_votes_of_an_earlier_release_remove_a_member_once_they_are_a_majority(fresh):
    world = fresh
    mesh_of(world, "abcd", has_key=False)
    vote_out(world, "d", "bc")
    assert [live(world, name) for name in "abc"] == ["abcd"] * 3
    vote_out(world, "d", "a")
    world.timers()
    assert [live(world, name) for name in "abc"] == ["abc"] * 3
    assert not lets_in(world, "a", "d")


def test_a_pending_vote_of_an_earlier_release_is_confirmed_as_a_block(world):
    world.open_window("b", "d")
    file = world.host("b").paths.pending_change
    file.write_text(file.read_text().replace('"removal"', '"vote"'))
    assert world.confirm("b").changed == ("member/d blocked here",)
    assert (live(world, "b"), lets_in(world, "b", "d")) == ("abcd", False)


def test_removing_a_removed_member_changes_nothing(world):
    address = world.loaded("b").address
    removed(world, "a", "b")
    for text in ("b", address.compressed):
        again = world.remove("a", text)
        assert isinstance(again, Done)
        assert (again.changed, again.value.counts) == ((), True)
        assert not world.plan("a", remove.remove, text)


def test_a_concurrent_removal_by_another_member_is_reported_as_done(world):
    """a removes d while b's command is still checking the connections to the members."""
    node = world.net.nodes["b"]
    begun: list[str] = []

    def meanwhile(text):
        if text.startswith("post") and not begun:
            begun.append(text)
            removed(world, "a", "d")
        return False

    node.effects.crash_on = meanwhile
    found = removed(world, "b", "d")
    assert begun
    assert (found.name, found.counts) == ("d", True)
    assert not store.change_is_pending(node.host)
    assert live(world, "b") == "abc"
    kinds = [one.kind for one in world.loaded("b").roster.entries.values()]
    assert kinds.count("removal") == 1


def test_a_right_that_is_withdrawn_before_the_confirmation_leaves_only_a_block(world):
    world.trust("b", "c")
    world.trust("c", "b")
    world.timers()
    world.net.nodes["b"].machine.sessions = (world.loaded("c").address,)
    world.remove("b", "c")
    trust.change(world.host("c"), world.spec("c"), "b", add=False)
    world.timers("c", "a", "b")
    done = world.confirm("b")
    assert done.value is not None
    assert not done.value.counts
    assert live(world, "b") == "abcd"


def test_a_member_that_leaves_before_the_confirmation_is_not_removed_twice(world):
    node = world.net.nodes["a"]
    node.machine.sessions = (world.loaded("b").address,)
    world.remove("a", "b")
    leave.leave(world.host("b"), world.spec("b"))
    world.timers("c", "d")
    world.sync("a")
    done = world.confirm("a")
    assert done.value is not None
    assert done.value.counts
    assert len(world.loaded("a").view.removed) == 1


def test_the_dry_run_shows_the_steps_and_does_nothing(world):
    node = world.net.nodes["a"]
    node.new_life()
    assert [step.action for step in world.plan("a", remove.remove, "b").steps] == [
        "arm-window",
        "drop-peer",
        "confirm",
        "sign-removal",
        "tell-members",
    ]
    assert not [text for text in node.effects.done if not text.startswith("lock")]
    local = world.plan("b", remove.remove, "c").steps
    assert [step.action for step in local][3:] == ["block-here"]


REFUSALS = {
    "remove-self": ("a", "a", "a"),
    "member-unknown": ("a", "z", "z"),
}


@pytest.mark.parametrize("rule", REFUSALS)
def test_each_refusal_has_its_reason_and_changes_nothing(world, rule):
    name, whom, typed = REFUSALS[rule]
    node = world.net.nodes[name]
    before = {p: p.read_bytes() for p in node.paths.mesh.rglob("*") if p.is_file()}
    peers = world.peers(name)
    with pytest.raises(KeelError) as refused:
        world.remove(name, whom, typed=typed)
    assert isinstance(refused.value, Refused)
    assert (refused.value.rule, refused.value.exit) == (rule, 3)
    assert {p: p.read_bytes() for p in node.paths.mesh.rglob("*") if p.is_file()} == before
    assert world.peers(name) == peers


def test_a_signer_that_responds_cannot_be_removed(tmp_path):
    world = three_in_a_cluster(tmp_path)
    with pytest.raises(Refused) as refused:
        world.remove("b", "a", typed="a")
    assert (refused.value.rule, refused.value.exit) == ("remove-holder", 3)
    assert live(world, "b") == "abc"
