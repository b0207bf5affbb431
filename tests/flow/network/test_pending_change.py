"""A pending network change is either confirmed or undone, also after a crash or a reboot."""

from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from ipaddress import IPv4Address

import pytest

from keel.mesh.invite.files import load_invites
from keel.mesh.lifecycle import invite_cancellation, leave, remove, trust
from keel.mesh.node import store
from keel.mesh.node.pending_change import settings_of
from keel.mesh.reconcile import apply
from keel.mesh.wireguard import commit_confirm
from keel.results.errors import KeelError, ProcFailed, Refused
from keel.results.outcome import Incomplete
from tests.fakes.clock import START
from tests.flow.arranged import given
from tests.flow.faults.kill import tolerate
from tests.flow.network.pending_change_kit import (
    edit,
    mesh_of,
    open_removal,
    open_reset,
    over_ssh,
    seen,
    settled_and_dead,
    three_members,
)
from tests.flow.world import World
from tests.raises import raises

world = given(three_members)


def roster_members(world, name):
    """Return the members in this node's roster, with their endpoints."""
    return [(m.name, m.address, m.endpoints) for m in world.loaded(name).view.members]


OPEN = {"removal": open_removal, "settings": open_reset}


def killed(world):
    world.net.nodes["a"].new_life()
    world.net.clock.sleep(121)


def rebooted(world):
    world.net.nodes["a"].power_off()
    world.boot("a")


def timer_lost(world):
    """Stop the undo timer, as an operator might, and run a sync."""
    world.net.nodes["a"].units.timers.clear()
    world.sync("a")


def by_hand(world):
    assert len(world.undo("a").changed) == 1


def record_torn(world):
    world.net.nodes["a"].paths.pending_change.write_bytes(b"{")
    world.net.clock.sleep(121)


def record_torn_and_rebooted(world):
    world.net.nodes["a"].paths.pending_change.write_bytes(b"{")
    rebooted(world)


UNDONE_BY = {
    "the timer, after a kill": killed,
    "a reboot": rebooted,
    "the sync, when the timer is gone": timer_lost,
    "the operator": by_hand,
    "the timer, with the record torn": record_torn,
    "a reboot, with the record torn": record_torn_and_rebooted,
}


def reports_of_undoing(world):
    """Return a's messages that name the removal or the new settings as undone."""
    said = world.net.nodes["a"].console.said
    undone = [text for text in said if "Undid" in text or "was undone" in text]
    return [text for text in undone if "removal of b" in text or "WireGuard port" in text]


@pytest.mark.parametrize("undo", [rebooted, timer_lost])
@pytest.mark.parametrize("change", OPEN)
def test_a_change_that_has_lost_its_timer_is_reported_as_undone(world, change, undo):
    OPEN[change](world)
    undo(world)
    assert len(reports_of_undoing(world)) == 1


@pytest.mark.parametrize("undo", UNDONE_BY)
@pytest.mark.parametrize("change", OPEN)
def test_an_unconfirmed_change_is_undone_completely(world, change, undo):
    before, told = seen(world, "a"), roster_members(world, "a")
    OPEN[change](world)
    assert seen(world, "a") != before
    UNDONE_BY[undo](world)
    assert seen(world, "a") == before
    assert not store.change_is_pending(world.host("a"))
    assert not world.host("a").units.scheduled(commit_confirm.UNDO_UNIT)
    world.settle()
    world.timers()
    assert roster_members(world, "a") == told
    assert world.agree("abc")


@pytest.mark.parametrize("change", OPEN)
def test_a_change_stays_in_effect_while_its_timer_runs(world, change):
    OPEN[change](world)
    armed = seen(world, "a")
    world.timers("a")
    world.up("a")
    assert seen(world, "a") == armed
    world.net.clock.sleep(119 - world.net.clock.monotonic() % 1 - 60)
    assert store.change_is_pending(world.host("a"))


@pytest.mark.parametrize("change", OPEN)
def test_a_change_that_the_operator_confirms_is_permanent(world, change):
    OPEN[change](world)
    armed = seen(world, "a")
    assert world.confirm("a").changed
    assert not store.change_is_pending(world.host("a"))
    world.net.clock.sleep(200)
    world.timers("a")
    rebooted(world)
    assert seen(world, "a") == armed


def test_settings_that_await_confirmation_are_no_difference(world):
    open_reset(world)
    found = [one.name for one in apply.compare(world.host("a")).differences]
    assert [name for name in found if name.startswith("wireguard.")] == []


LEAPS = {
    "+1h": timedelta(hours=1),
    "-1d": timedelta(days=-1),
    "1970": datetime(1970, 1, 1, tzinfo=UTC) - START,
    "+10y": timedelta(days=3650),
}


def members_of(world, name):
    """Like `seen`, but without the temporary peers of used invites."""
    port, mtu, peers = seen(world, name)
    return port, mtu, peers & {world.loaded(each).address for each in "abc"}


@pytest.mark.parametrize("by", LEAPS.values(), ids=LEAPS)
@pytest.mark.parametrize("change", OPEN)
def test_a_clock_jump_neither_hastens_nor_prevents_the_undo(world, change, by):
    """systemd's timer uses the monotonic clock."""
    clock, before, told = (
        world.net.nodes["a"].clock,
        members_of(world, "a"),
        roster_members(world, "a"),
    )
    OPEN[change](world)
    clock.wrong_by = by
    world.net.clock.sleep(30)
    world.timers("a", seconds=60)
    assert store.change_is_pending(world.host("a"))
    clock.wrong_by = -by if abs(by) < timedelta(days=2) else timedelta()
    world.timers("a", seconds=31)
    assert not store.change_is_pending(world.host("a"))
    assert members_of(world, "a") == before
    clock.wrong_by = timedelta()
    world.timers(rounds=4)
    assert roster_members(world, "a") == told
    assert world.agree("abc")


def test_new_settings_are_confirmed_if_most_members_respond(world):
    over_ssh(world, "a", IPv4Address("198.51.100.7"))
    edit(world, "a", "port: 51820", "port: 51999")
    done = apply.apply(world.host("a"))
    assert done.changed == ("change the WireGuard port from 51820 to 51999",)
    assert not store.change_is_pending(world.host("a"))
    assert seen(world, "a")[0] == 51999
    assert apply.compare(world.host("a")).differences == ()


def test_new_settings_are_undone_unless_most_members_respond(world):
    before = seen(world, "a")
    edit(world, "a", "port: 51820", "port: 51999")

    def deaf(text):
        if text.startswith("wg raise"):
            world.net.cut("a", "b")
        return False

    world.net.nodes["a"].effects.crash_on = deaf
    with raises(Refused, "window-unconfirmed") as refused:
        apply.apply(world.host("a"))
    assert "b did not respond" in refused.value.summary()
    assert "`keel mesh sync --at a=ADDRESS:51999`" in refused.value.remedy()
    assert seen(world, "a") == before
    assert [one.name for one in apply.compare(world.host("a")).differences] == ["wireguard.port"]
    assert any(
        "1 of 2 responded, waiting for b" in text for text in world.net.nodes["a"].console.waited
    )


def test_an_edit_of_the_spec_takes_no_effect_before_it_is_applied(world):
    before = seen(world, "a")
    edit(world, "a", "port: 51820", "port: 51999, mtu: 1300")
    world.timers("a")
    rebooted(world)
    assert seen(world, "a") == before
    assert settings_of(world.spec("a")).port == 51820
    found = [one.name for one in apply.compare(world.host("a")).differences]
    assert [name for name in found if "unit" not in name] == ["wireguard.mtu", "wireguard.port"]


def test_new_endpoints_are_published_at_once_and_withdrawn_by_the_undo(world):
    over_ssh(world, "a", world.loaded("b").address)
    old = world.member("b", "a")
    edit(world, "a", "port: 51820", 'port: 51820, endpoints: ["203.0.113.77:51820"]')
    assert apply.apply(world.host("a")).value.waiting is not None
    world.timers()
    told = world.member("b", "a")
    assert [str(one) for one in told.endpoints] == ["203.0.113.77:51820"]
    world.net.clock.sleep(121)
    world.timers()
    back = world.member("b", "a")
    assert back.endpoints == old.endpoints


@pytest.mark.parametrize("ended", UNDONE_BY)
@pytest.mark.parametrize("change", OPEN)
def test_a_confirmed_change_stays_and_is_not_reported_as_undone(world, change, ended):
    OPEN[change](world)
    settled_and_dead(world)
    armed = seen(world, "a")
    if ended == "the operator":
        assert world.undo("a").changed == ()
    else:
        UNDONE_BY[ended](world)
    assert seen(world, "a") == armed
    assert not store.change_is_pending(world.host("a"))
    assert not reports_of_undoing(world)


def test_a_confirmation_during_an_undo_is_refused_and_the_sync_finishes_the_undo(world):
    before = seen(world, "a")
    open_removal(world)
    node = world.net.nodes["a"]
    node.effects.crash_on = lambda text: text.startswith("wg raise")
    assert node.dies(lambda: world.undo("a"))
    node.new_life()
    with raises(Refused, "window-none"):
        world.confirm("a")
    world.sync("a")
    assert seen(world, "a") == before
    assert not store.change_is_pending(node.host)


def test_the_operator_may_confirm_while_the_command_waits_for_the_members(world):
    """The operator confirms in another session, while the command is still waiting."""
    node = world.net.nodes["a"]

    def silent(text):
        if text.startswith("wg remove"):
            world.net.cut("a", "c")
            world.net.clock.after(15, lambda: world.confirm("a") and None)
        return False

    node.effects.crash_on = silent
    assert world.remove("a", "b").value.counts
    assert not store.change_is_pending(node.host)
    assert len(world.loaded("a").view.members) == 2


REFUSED_MEANWHILE: dict[str, Callable[[World], object]] = {
    "invite": lambda world: world.make_invite("a"),
    "invite --cancel": lambda world: invite_cancellation.cancel(
        world.host("a"), world.spec("a"), load_invites(world.host("a"))[0].invite
    ),
    "join": lambda world: world.join("a", world.tokens["a"]),
    "leave": lambda world: leave.leave(world.host("a"), world.spec("a")),
    "trust add": lambda world: trust.change(world.host("a"), world.spec("a"), "c", add=True),
    "trust drop": lambda world: trust.change(world.host("a"), world.spec("a"), "c", add=False),
    "spec apply": lambda world: apply.apply(world.host("a")),
    "remove": lambda world: world.remove("a", "c"),
    "remove --dry-run": lambda world: world.plan("a", remove.remove, "c"),
}


@pytest.mark.parametrize("change", REFUSED_MEANWHILE)
def test_other_changes_are_refused_while_a_change_is_pending(world, change):
    world.tokens["a"] = world.invite("b")
    world.invite("a")
    open_removal(world)
    node = world.net.nodes["a"]
    before = {p: p.read_bytes() for p in node.paths.mesh.rglob("*") if p.is_file()}
    machine = seen(world, "a")
    with pytest.raises(KeelError) as refused:
        REFUSED_MEANWHILE[change](world)
    assert isinstance(refused.value, Refused)
    assert (refused.value.rule, refused.value.exit) == ("window-open", 3)
    assert {p: p.read_bytes() for p in node.paths.mesh.rglob("*") if p.is_file()} == before
    assert seen(world, "a") == machine


def test_the_removal_of_the_only_other_member_sends_no_request(fresh):
    mesh_of(fresh, "ab")
    lines = fresh.net.nodes["a"].console.waited
    before, carried = len(lines), len(fresh.net.exchanges)
    assert isinstance(fresh.remove("a", "b"), Incomplete)
    assert (lines[before:], fresh.net.exchanges[carried:]) == ([], [])


def test_the_first_of_two_concurrent_changes_wins(world):
    """The competing change starts while the removal of b is checking the connections."""
    world.net.delay("a", "c", 1.0)
    world.net.clock.after(1.0, lambda: world.open_window("a", "c"))
    machine = seen(world, "a")
    with raises(Refused, "window-open"):
        world.remove("a", "b")
    waiting = store.load_pending_change(world.host("a"))
    assert waiting.removing is not None
    assert waiting.removing.name == "c"
    assert seen(world, "a") == machine


def new_port_at_c(world):
    edit(world, "c", "51820", "51777")
    return apply.apply(world.host("c"))


MEANWHILE_ELSEWHERE: dict[str, Callable[[World], object]] = {
    "a removal": lambda world: world.remove("c", "b"),
    "new settings": new_port_at_c,
    "trust": lambda world: trust.change(world.host("c"), world.spec("c"), "b", add=True),
    "an invite": lambda world: world.make_invite("c"),
    "a sync": lambda world: world.sync("c"),
}


@pytest.mark.parametrize("other", MEANWHILE_ELSEWHERE)
@pytest.mark.parametrize("change", OPEN)
def test_changes_on_other_members_do_not_disturb_the_undo(world, change, other):
    before = seen(world, "a")
    OPEN[change](world)
    tolerate(lambda: MEANWHILE_ELSEWHERE[other](world))
    world.settle()
    world.net.clock.sleep(125)
    world.timers(rounds=3)
    assert seen(world, "a") == before
    assert not store.change_is_pending(world.host("a"))
    assert not store.change_is_pending(world.host("c"))


def test_damaged_settings_are_rebuilt_from_the_spec(world):
    node = world.net.nodes["a"]
    before = node.paths.settings.read_bytes()
    node.paths.settings.write_bytes(b"{")
    world.sync("a")
    assert node.paths.settings.read_bytes() == before


def test_a_pending_change_refuses_a_join_and_keeps_the_invite_open(world):
    world.node("d", mode="cloud")
    token = world.invite("a")
    open_removal(world)
    before = load_invites(world.host("a"))
    with raises(Refused, "join-window"):
        world.join("d", token)
    assert load_invites(world.host("a")) == before
    world.undo("a")
    world.join("d", token)
    world.settle()
    assert len(world.loaded("a").view.members) == 4


def test_a_join_that_claimed_its_invite_before_the_change_continues(world):
    world.node("d", mode="cloud")
    token = world.invite("a")
    world.net.lose("reply", source="d", path="/v1/join", count=9999)
    with pytest.raises(KeelError):
        world.join("d", token)
    world.net.losses.clear()
    open_removal(world)
    world.join("d", token)
    world.settle()
    assert len(world.loaded("a").view.members) == 4


def test_a_change_that_the_kernel_rejects_is_undone_at_once(world):
    before = seen(world, "a")
    node = world.net.nodes["a"]
    node.wireguard.ports_taken = {51999}
    edit(world, "a", "port: 51820", "port: 51999")
    with pytest.raises(ProcFailed):
        apply.apply(node.host)
    assert not store.change_is_pending(node.host)
    assert not node.host.units.scheduled(commit_confirm.UNDO_UNIT)
    assert seen(world, "a") == before


def test_a_confirmed_removal_is_announced_even_if_the_interface_cannot_be_set(world):
    a = world.net.nodes["a"]
    a.machine.sessions = (world.loaded("b").address,)
    world.remove("a", "b")

    def fail(_interface, **_settings):
        raise ProcFailed(["wg"], 1, "no memory")

    a.wireguard.raise_interface = fail
    world.confirm("a")
    assert world.member("c", "b") is None
    assert any("no memory" in line for line in a.console.said)
