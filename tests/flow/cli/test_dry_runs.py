"""`--dry-run` of the mesh commands shows what the command would do, and changes nothing."""

import base64
import json
from contextlib import contextmanager
from datetime import timedelta
from ipaddress import IPv4Address
from typing import Any

import pytest

from keel.formats import codec
from keel.mesh.invite.files import load_invites
from keel.mesh.invite.token import encode_token
from keel.mesh.membership.trust_store import with_block
from keel.mesh.monitoring.alerting import alert_records, notify
from keel.mesh.monitoring.problems.problem import Severity
from keel.mesh.node import store
from keel.places.unit_names import CHANNEL_SOCKET
from keel.ports import WgPeer
from keel.values.record_types import replace
from keel.values.types import SigningKey, WgKey
from tests.cases import cases
from tests.cli.manual_kit import VERBS
from tests.flow.arranged import given
from tests.flow.cli.dry_runs_kit import disks
from tests.flow.commands import typed
from tests.flow.monitoring.alerting_kit import CHANNELS, two_with_alert_channels
from tests.flow.network.pending_change_kit import (
    edit,
    mesh_of,
    open_removal,
    open_reset,
    settled_and_dead,
    three_members,
)
from tests.flow.removing import sign

DAMAGED_CHANGE = "a network change whose file is damaged"
world = given(three_members)


@contextmanager
def nothing_happens(world):
    """Assert that no file changes, no node has an effect, and no message is sent."""
    before = disks(world), done(world)
    yield
    assert (disks(world), done(world)) == before


def done(world):
    effects = [list(node.effects.done) for node in world.net.nodes.values()]
    return len(world.kicks), len(world.net.exchanges), effects


def shown(world, name, line):
    """Return a dry run's steps. Assert that text and JSON agree, and that nothing changes."""
    with nothing_happens(world):
        status, out, err = typed(world, name, f"{line} --dry-run")
        assert (status, err) == (0, [])
        document: dict[str, Any] = json.loads(typed(world, name, f"{line} --dry-run --json")[1])
    assert document["schema"] == "keel.plan/1"
    found = [(step["action"], step["subject"]) for step in document["steps"]]
    lines = [f"  - {step['why']}" for step in document["steps"]]
    heading = "This command would:" if lines else "There is nothing to do."
    assert out.splitlines() == [f"Dry run: nothing was changed. {heading}", *lines]
    return found


def refused_alike(world, name, line):
    """Assert that the dry run and the command are refused with the same text. Return the rule."""
    with nothing_happens(world):
        dry = typed(world, name, f"{line} --dry-run")
    assert typed(world, name, line) == dry
    rule: str = json.loads(typed(world, name, f"{line} --dry-run --json")[1])["rule"]
    return rule


def test_trust_add_and_drop_show_the_root_and_the_self_record(world):
    add, drop = "mesh trust add --root b", "mesh trust drop --root b"
    assert shown(world, "a", add) == [("add-root", "b"), ("sign-self", "this node")]
    assert shown(world, "a", drop) == []
    assert typed(world, "a", add)[:2] == (0, "Made b a trust root of this node.")
    assert shown(world, "a", add) == []
    assert typed(world, "a", add)[:2] == (
        0,
        "Nothing to do: b is already a trust root of this node.",
    )
    assert shown(world, "a", drop) == [("drop-root", "b"), ("sign-self", "this node")]
    # Only roots that the operator added are announced, so dropping the inviter signs no record.
    assert shown(world, "b", "mesh trust drop --root a") == [("drop-root", "a")]
    assert shown(world, "b", "mesh trust add --root a")[0] == ("add-root", "a")


def test_trust_add_shows_that_a_block_is_lifted(world):
    host, node = world.host("a"), world.loaded("a")
    blocked = with_block(node.trust, world.loaded("b").key, why="", now=host.clock.now())
    store.save_trust(host, blocked)
    line = "mesh trust add --root b"
    whole = [("lift-block", "b"), ("add-root", "b"), ("sign-self", "this node")]
    assert shown(world, "a", line) == whole
    assert typed(world, "a", line)[:2] == (0, "Unblocked b, and made it a trust root of this node.")
    assert len(world.kicks) == 1  # the sync that adds b's peer again
    world.settle()
    trusting = world.loaded("a").trust
    again = with_block(trusting, world.loaded("b").key, why="", now=host.clock.now())
    store.save_trust(host, again)
    assert shown(world, "a", line) == [("lift-block", "b")]


def test_trust_and_its_dry_run_are_refused_alike(world):
    assert refused_alike(world, "a", "mesh trust add --root a") == "trust-self"
    assert refused_alike(world, "a", "mesh trust drop --root x") == "member-unknown"
    world.open_window("a", "c")
    for verb in ("add", "drop"):
        assert refused_alike(world, "a", f"mesh trust {verb} --root b") == "window-open"


def test_a_dry_run_of_invite_creates_no_invite(world):
    line = "mesh invite --life 30m"
    for dry in (line, f"{line} --wait"):
        assert shown(world, "a", dry) == [
            ("make-invite", "one node"),
            ("add-peer", "who has the token"),
        ]
    expiry = typed(world, "a", f"{line} --dry-run")[1].splitlines()[1].rpartition(" ")[2]
    assert typed(world, "a", line)[2][0].endswith(f"is valid for one node until {expiry}")
    with nothing_happens(world):  # --list changes nothing, so --dry-run has no effect
        listed = typed(world, "a", "mesh invite --list --dry-run")
        assert listed == typed(world, "a", "mesh invite --list")


def test_a_failed_dry_run_of_sync_records_no_failure(world):
    host = world.host("a")
    host.files.write(host.paths.trust, b"damaged")
    assert typed(world, "a", "mesh sync --dry-run")[0] == 3
    assert not host.files.exists(host.paths.sync_failed)


def test_invite_and_its_dry_run_are_refused_alike(world):
    world.node("x", mode="cloud")
    assert refused_alike(world, "x", "mesh invite") == "not-in-mesh"
    assert refused_alike(world, "a", "mesh invite --life 25h") == "invite-life"
    for _ in range(16):
        world.invite("b")
    assert refused_alike(world, "b", "mesh invite") == "invite-too-many"
    world.net.nodes["b"].machine.hosts = ()
    assert refused_alike(world, "b", "mesh invite") == "no-endpoint"
    world.open_window("a", "c")
    assert refused_alike(world, "a", "mesh invite") == "window-open"
    world.net.nodes["a"].clock.wrong_by = timedelta(days=-1)
    assert refused_alike(world, "a", "mesh invite") == "clock-off"


def test_cancelling_a_claimed_invite_removes_the_joining_node(world):
    token = world.invite("a")
    line = f"mesh invite --cancel {token.invite[:8]}"
    assert shown(world, "a", line) == [("cancel-invite", token.invite)]
    world.node("d", mode="cloud")
    joiner = world.net.nodes["d"]
    joiner.effects.crash_on = lambda text: text.startswith("post") and "hello" in text
    assert joiner.dies(lambda: world.join("d", token))
    assert shown(world, "a", line) == [
        ("cancel-invite", token.invite),
        ("sign-removal", "d"),
        ("tell-members", "b, c"),
    ]
    joiner.new_life()
    world.net.cut("a", "d")
    assert typed(world, "a", line)[0] == 0
    assert set(world.loaded("a").view.removed) == {world.loaded("d").key}
    assert refused_alike(world, "a", line) == "invite-closed"
    assert refused_alike(world, "a", "mesh invite --cancel ffff") == "invite-unknown"


def test_cancelling_an_invite_on_the_only_member_notifies_no_member(fresh):
    mesh_of(fresh, "a")
    token = fresh.invite("a")
    fresh.node("d", mode="cloud")
    joiner = fresh.net.nodes["d"]
    joiner.effects.crash_on = lambda text: text.startswith("post") and "hello" in text
    assert joiner.dies(lambda: fresh.join("d", token))
    found = shown(fresh, "a", f"mesh invite --cancel {token.invite}")
    assert found == [("cancel-invite", token.invite), ("sign-removal", "d")]
    fresh.open_window("a", "d")
    assert refused_alike(fresh, "a", f"mesh invite --cancel {token.invite}") == "window-open"
    fresh.undo("a")
    sign(fresh, "a", "a")
    assert refused_alike(fresh, "a", f"mesh invite --cancel {token.invite}") == "signer-not-live"


def test_create_shows_its_steps(fresh):
    """The dry run tries age-keygen, which is its only effect."""
    fresh.node("a", mode="cloud")
    before = disks(fresh)
    steps = json.loads(typed(fresh, "a", "mesh create --dry-run --json")[1])["steps"]
    actions = [step["action"] for step in steps]
    assert actions == ["make-keys", "found-mesh", "raise", "write", "sign-recovery-key"]
    assert (disks(fresh), done(fresh)) == (before, (0, 0, [["run age-keygen"]]))


REDEEMS = ["first-contact", "redeem"]
ENDS = ["become-member", "raise", "confirm"]


def token_file(world, token, name="d"):
    """Write the token to a file, and return the command line that joins with it."""
    path = world.net.nodes[name].root / "token"
    path.write_text(encode_token(token))
    return f"mesh join --token-file {path}"


def actions(world, name, line):
    return [action for action, _ in shown(world, name, line)]


def dies_before(world, token, what):
    """Kill d's join just before this effect."""
    node = world.net.nodes["d"]
    node.effects.crash_on = lambda text: what in text
    assert node.dies(lambda: world.join("d", token))
    node.new_life()


def test_join_shows_its_steps_without_contacting_the_inviter(world):
    world.node("d", mode="cloud")
    token = world.invite("a")
    line = token_file(world, token)
    assert shown(world, "d", line) == [
        ("make-keys", "this node"),
        ("first-contact", str(token.endpoints[0])),
        ("redeem", f"invite {token.invite}"),
        ("become-member", f"mesh {token.mesh}"),
        ("raise", "interface"),
        ("confirm", "the inviter"),
    ]
    assert typed(world, "d", line)[0] == 0  # the invite is unused
    assert shown(world, "d", line) == [("raise", "interface"), ("say-hello", "a")]
    text = typed(world, "d", f"{line} --dry-run")[1]
    assert "check that a accepts this node as a member, and use the invite only if not" in text
    expected = f"Nothing to do: this node is already a member of mesh {token.mesh}."
    assert typed(world, "d", line)[:2] == (0, expected)


def test_join_shows_its_steps_for_etcd(world):
    world.node("d")
    line = token_file(world, replace(world.invite("a"), endpoints=()))
    found = shown(world, "d", line)
    steps = ["make-keys", "make-request", *REDEEMS, *ENDS, "settle"]
    assert [action for action, _ in found] == steps
    assert ("first-contact", "the inviter") in found


def test_an_interrupted_join_shows_the_remaining_steps(world):
    world.node("d", mode="cloud")
    token, other = world.invite("a"), world.invite("b")
    line = token_file(world, token)
    dies_before(world, token, "/v1/join")
    assert actions(world, "d", line) == [*REDEEMS, *ENDS]
    dies_before(world, token, "mesh/.genesis")
    assert actions(world, "d", line) == ENDS
    assert actions(world, "d", token_file(world, other)) == ["make-keys", *REDEEMS, *ENDS]
    dies_before(world, token, "/v1/hello")
    line = token_file(world, token)
    assert shown(world, "d", line) == [("raise", "interface"), ("confirm", "a")]
    # An invite other than the pending one is redeemed with the same keys.
    assert actions(world, "d", token_file(world, other)) == [*REDEEMS, *ENDS]
    line = token_file(world, token)
    assert typed(world, "d", line)[:2] == (0, "Joined the mesh as d.")


def test_a_member_that_does_not_know_the_inviter_redeems_the_invite_with_its_own_keys(world):
    stranger = replace(world.invite("a"), inviter=SigningKey("0" * 64))
    assert actions(world, "b", token_file(world, stranger, "b")) == [*REDEEMS, *ENDS]


def test_a_dry_run_does_not_discard_the_unfinished_join_to_another_mesh(world):
    for name in "dx":
        world.node(name, mode="cloud")
    world.create("x")
    token, other = world.invite("a"), world.invite("x")
    assert shown(world, "d", "mesh join --discard-pending") == []
    dies_before(world, token, "/v1/join")
    line = token_file(world, other)
    assert refused_alike(world, "d", line) == "pending-join"
    found = shown(world, "d", f"{line} --discard-pending")
    assert found[:2] == [("discard-pending", token.mesh), ("make-keys", "this node")]
    assert shown(world, "d", "mesh join --discard-pending") == [
        ("lower", "keel0"),
        ("discard-pending", token.mesh),
    ]
    assert typed(world, "d", "mesh join --discard-pending")[0] == 0
    assert world.host("d").files.names(world.host("d").paths.pending_joins) == ()


def test_a_member_that_discards_an_unfinished_join_keeps_its_interface(world):
    world.node("d", mode="cloud")
    token = world.invite("a")
    dies_before(world, token, "/v1/hello")
    found = shown(world, "d", "mesh join --discard-pending")
    assert found == [("discard-pending", token.mesh)]


def test_join_and_its_dry_run_are_refused_alike(world):
    for name in "dx":
        world.node(name, mode="cloud")
    world.create("x")
    token = world.invite("a")
    line = token_file(world, token)
    world.net.nodes["d"].wireguard.taken.add("keel0")
    with nothing_happens(world):
        dry = typed(world, "d", f"{line} --dry-run --json")
    assert (dry[0], json.loads(dry[1])["rule"]) == (3, "interface-taken")
    world.net.nodes["d"].wireguard.taken.clear()
    edit(world, "d", "node: {name: d}\n", "")
    world.net.nodes["d"].machine.name = "_"
    assert refused_alike(world, "d", line) == "no-name"
    assert refused_alike(world, "x", token_file(world, token, "x")) == "other-mesh"
    assert refused_alike(world, "a", token_file(world, token, "a")) == "join-own-invite"
    (world.net.nodes["d"].root / "token").write_text("keel1.AAAA")
    assert refused_alike(world, "d", line) == "token-damaged"
    world.open_window("b", "c")
    assert refused_alike(world, "b", token_file(world, token, "b")) == "window-open"


@cases(
    "hours, rule",
    {
        "expired": (24.1, "join-expired"),
        "expired within the tolerance": (24.01, ""),
        "created in the future": (-0.1, "join-clock"),
        "created in the future, within the tolerance": (-0.01, ""),
    },
)
def test_a_dry_run_of_join_checks_the_times_of_the_token(world, hours, rule):
    world.node("d", mode="cloud")
    line = token_file(world, world.invite("a"))
    world.net.nodes["d"].clock.wrong_by = timedelta(hours=hours)
    if not rule:
        assert actions(world, "d", line) == ["make-keys", *REDEEMS, *ENDS]
        return
    with nothing_happens(world):
        dry = typed(world, "d", f"{line} --dry-run --json")
    real = typed(world, "d", f"{line} --json")
    assert (dry[0], json.loads(dry[1])["rule"]) == (real[0], rule)
    assert json.loads(real[1])["rule"] in ("join-clock", rule)


def test_confirm_shows_the_remaining_steps_of_a_removal(world):
    open_removal(world)
    whole = [("confirm", "the removal of b"), ("sign-removal", "b"), ("tell-members", "b")]
    assert shown(world, "a", "network confirm") == whole
    settled_and_dead(world)
    assert shown(world, "a", "network confirm") == [whole[0], whole[2]]
    assert typed(world, "a", "network confirm")[:2] == (0, "Removed b from the mesh.")
    assert refused_alike(world, "a", "network confirm") == "window-none"
    assert shown(world, "a", "network undo") == []


def test_confirming_a_removal_without_the_right_to_remove_only_blocks_the_member(world):
    world.open_window("b", "c")  # b never had the right to remove c
    assert shown(world, "b", "network confirm")[1:] == [("block-here", "c")]
    assert typed(world, "b", "network confirm")[:2] == (6, "Blocked c on this node only.")


def test_confirm_and_undo_show_the_changed_settings(world):
    open_reset(world)
    what = "the change of the WireGuard port and MTU"
    assert shown(world, "a", "network confirm") == [
        ("confirm", what),
        ("keep-settings", "port, mtu"),
    ]
    assert shown(world, "a", "network undo") == [("undo-change", what)]
    assert typed(world, "a", "network undo")[:2] == (0, f"Undid {what}.")


def test_undo_shows_a_change_whose_file_is_damaged(world):
    world.net.nodes["a"].paths.pending_change.write_bytes(b"{")
    line = "network undo"
    assert shown(world, "a", line) == [("undo-change", DAMAGED_CHANGE)]
    assert typed(world, "a", line)[:2] == (0, "Undid the pending network change.")


def test_accept_clock_has_a_dry_run(fresh):
    mesh_of(fresh, "a")
    line = "mesh doctor --accept-clock"
    now = codec.format_time(fresh.host("a").clock.now().replace(microsecond=0))
    assert shown(fresh, "a", line) == [("accept-clock", now)]
    assert typed(fresh, "a", line)[1].startswith(f"Accepted {now} as the correct time.")
    before = disks(fresh)  # The doctor sends a request to this node's own channel.
    assert typed(fresh, "a", "mesh doctor --dry-run") == typed(fresh, "a", "mesh doctor")
    assert disks(fresh) == before


def test_accept_clock_and_its_dry_run_are_refused_if_other_members_disagree(world):
    world.net.nodes["b"].clock.wrong_by = timedelta(hours=1)
    world.sync("b")
    assert refused_alike(world, "b", "mesh doctor --accept-clock") == "clock-contradicted"


def test_alert_shows_the_channels_and_the_alerts(tmp_path):
    world = two_with_alert_channels(tmp_path)
    line = "mesh etcd alert"
    names = [*notify.channel_names(world.spec("a")).values()]
    assert shown(world, "a", line) == []
    assert shown(world, "a", f"{line} --test") == [("tell", name) for name in names]
    assert "this is a test alert" in typed(world, "a", f"{line} --test --dry-run")[1]
    broken = alert_records.Alert(
        code="etcd-failed",
        subject="etcd",
        severity=Severity.CRITICAL,
        text="broken",
        remedy="nothing",
        since=world.host("a").clock.now() - timedelta(hours=1),
    )
    world.host("a").files.write(
        world.host("a").paths.alerts, codec.dumps(alert_records.Alerts(open=(broken,)))
    )
    assert shown(world, "a", line) == [("tell", name) for name in names]
    webhook, mail, command = names
    expected = [
        f"Sent the pending alerts to {webhook}.",
        f"Handed the pending alerts to the local mail server for {mail}. Check that it arrives.",
        f"Sent the pending alerts to {command}.",
    ]
    assert typed(world, "a", line)[1].splitlines() == expected
    assert shown(world, "a", line) == []


def test_a_node_without_a_mesh_sends_no_alert(fresh):
    spec = fresh.node("a").paths.spec
    spec.write_text(spec.read_text() + CHANNELS)
    assert shown(fresh, "a", "mesh etcd alert") == []
    assert refused_alike(fresh, "a", "mesh etcd alert --test") == "not-in-mesh"


FIREWALL = ("load-firewall", "inet keel")
EXCHANGE = ("exchange-records", "b, c")
UP, SYNC = "mesh up", "mesh sync"


def invites(world):
    """Return the names of the WireGuard peers of a's invites, including the used invites."""
    return [f"invite {one.invite}" for one in load_invites(world.host("a"))]


def test_up_and_sync_have_few_steps_on_a_healthy_node(world):
    assert shown(world, "a", UP) == [FIREWALL]
    assert shown(world, "a", SYNC) == [FIREWALL, EXCHANGE]


def test_up_and_sync_show_their_steps_after_a_boot(world):
    node = world.net.nodes["a"]
    node.power_off()
    node.power_on()
    used = [("set-peer", one) for one in invites(world)]
    peers = [("set-peer", "b"), ("set-peer", "c")]
    found = shown(world, "a", UP)
    assert found[:3] == [("ask-first", "this node"), ("raise", "keel0"), FIREWALL]
    assert sorted(found[3:]) == sorted([*used, *peers])
    lines = typed(world, "a", f"{UP} --dry-run")[1].splitlines()
    assert "  - bring up the WireGuard interface keel0" in lines
    listens = ("start", CHANNEL_SOCKET)
    found = shown(world, "a", SYNC)
    assert found[:3] == [("sign-self", "this node"), ("raise", "keel0"), FIREWALL]
    assert sorted(found[3:7]) == sorted([*used, *peers])
    assert found[7:] == [listens, EXCHANGE]
    assert typed(world, "a", UP)[0] == 0
    assert shown(world, "a", UP) == [FIREWALL]
    assert shown(world, "a", SYNC) == [FIREWALL, listens, EXCHANGE]


def test_up_and_sync_show_the_repair_of_manual_changes(world):
    node = world.net.nodes["a"]
    device = node.wireguard.devices["keel0"]
    b, stranger = world.loaded("b"), WgKey(base64.b64encode(bytes(32)).decode())
    del device.peers[b.identity.wireguard.public]
    node.wireguard.set_peer("keel0", WgPeer(key=stranger, allowed=b.address))
    device.port, device.mtu = 1, 1500
    node.paths.channel_drop_in.unlink()
    node.move(IPv4Address("192.0.2.200"))
    changed = [
        ("raise", "keel0"),
        FIREWALL,
        ("remove-peer", stranger),
        ("set-peer", "b"),
        ("write-channel-address", world.loaded("a").address.compressed),
    ]
    assert shown(world, "a", UP) == [*changed, ("sign-self", "this node")]
    assert shown(world, "a", SYNC) == [("sign-self", "this node"), *changed, EXCHANGE]
    out = typed(world, "a", f"{UP} --dry-run")[1].splitlines()
    assert out[1] == "  - correct the settings of the WireGuard interface keel0: port, MTU"
    assert typed(world, "a", UP)[0] == 0
    assert shown(world, "a", UP) == [FIREWALL]


def test_up_shows_the_tcp_bound_if_the_spec_sets_it(world):
    world.make_capable("b")
    assert shown(world, "b", UP) == [FIREWALL, ("sign-self", "this node")]
    edit(world, "b", "network:", "network:\n  tcp_bound: host")
    bound = ("bound-tcp", "this host")
    assert shown(world, "b", UP) == [FIREWALL, bound, ("sign-self", "this node")]
    assert typed(world, "b", UP)[0] == 0
    assert shown(world, "b", UP) == [FIREWALL]
    world.net.nodes["b"].machine.unbound_tcp()
    edit(world, "b", "tcp_bound: host", "tcp_bound: off")
    assert shown(world, "b", UP) == [FIREWALL]


def test_up_names_the_peers_of_invites_and_joining_nodes(world):
    world.node("d", mode="cloud")
    dies_before(world, world.invite("a"), "/v1/hello")
    world.net.nodes["a"].wireguard.devices["keel0"].peers.clear()
    found = shown(world, "a", UP)
    assert {name for _, name in found[1:]} == {*"bcd", *invites(world)}


@pytest.mark.parametrize("line", [UP, SYNC])
def test_an_abandoned_network_change_is_undone_first(world, line):
    world.open_window("a", "b")  # its timer is gone
    undone = [("undo-change", "the removal of b"), ("raise", "interface")]
    assert shown(world, "a", line) == undone
    world.net.nodes["a"].paths.pending_change.write_bytes(b"{")
    torn = ("undo-change", DAMAGED_CHANGE)
    assert shown(world, "a", line) == [torn, undone[1]]
    assert typed(world, "a", line)[0] == 0
    assert not store.change_is_pending(world.host("a"))


def test_sync_keeps_a_pending_network_change(world):
    open_removal(world)
    assert shown(world, "a", SYNC) == [FIREWALL, ("exchange-records", "c")]


def test_sync_shows_which_invites_expire_and_which_are_deleted(world):
    token = world.invite("a", life=timedelta(minutes=1))
    for seconds, action in ((61, "end-invite"), (86400, "forget-invite")):
        world.net.clock.sleep(seconds)
        found = shown(world, "a", SYNC)
        assert [step for step, subject in found if subject == token.invite] == [action]
    world.sync("a")
    assert load_invites(world.host("a")) == ()


def test_sync_shows_the_peers_that_it_recreates(world):
    world.node("d", mode="cloud")
    dies_before(world, world.invite("a"), "/v1/hello")
    world.net.clock.sleep(61)
    renewed = [("renew-peer", one) for one in invites(world)]
    assert shown(world, "a", SYNC) == [FIREWALL, *renewed, EXCHANGE]
    world.net.nodes["b"].power_off()
    world.sync("a")
    world.net.clock.sleep(200)
    world.sync("a")
    assert ("renew-peer", "b") in shown(world, "a", SYNC)


def test_sync_shows_the_confirmation_of_an_unfinished_join(world):
    world.node("d", mode="cloud")
    dies_before(world, world.invite("a"), "/v1/hello")
    found = shown(world, "d", SYNC)
    assert found[-2:] == [("confirm", "the inviter"), ("exchange-records", "a, b, c")]


def test_sync_on_the_only_member_exchanges_no_records(fresh):
    mesh_of(fresh, "a")
    assert shown(fresh, "a", SYNC) == [FIREWALL]


@pytest.mark.parametrize("line", [UP, SYNC])
def test_up_and_sync_are_refused_without_a_mesh(fresh, line):
    fresh.node("a")
    assert refused_alike(fresh, "a", line) == "not-in-mesh"


READ_ONLY = {
    "keel diff",
    "keel mesh checks",
    "keel mesh etcd backup list",
    "keel mesh etcd compare",
    "keel mesh etcd env",
    "keel mesh etcd status",
    "keel mesh log",
    "keel mesh page",
    "keel mesh status",
    "keel mesh trust list",
    "keel spec check",
    "keel spec show",
}
A_PASS = {"keel mesh etcd tend"}
"""A tend has no dry run, because each step depends on the results of the steps before it."""


def test_every_command_that_changes_something_has_a_dry_run():
    without = {words for words, verb in VERBS if not verb.changes}
    assert without == READ_ONLY | A_PASS
