"""`keel mesh rotate-key` replaces the WireGuard key, and never cuts off a member permanently."""

import shutil

import pytest

from keel.mesh.lifecycle import rekey, rekey_policy
from keel.mesh.membership.key_pairs import wg_pair
from keel.mesh.membership.trust_store import with_block
from keel.mesh.node import store
from keel.mesh.wireguard import tunnel
from keel.places.unit_names import SYNC_TIMER
from keel.results.errors import DiskTrouble, Exit, PeerError
from keel.results.outcome import Done, Incomplete
from keel.values.types import Secret
from tests.flow.arranged import given
from tests.flow.cli.dry_runs_kit import disks
from tests.flow.commands import document, typed
from tests.flow.etcd.signer.move_and_replace_kit import move, signers
from tests.flow.faults.full_disk import Refusing, Trouble
from tests.flow.growing import three_in_a_cluster
from tests.flow.held import codes, says, warned
from tests.flow.lifecycle.rotate_key_kit import (
    ROSTER,
    assert_rotated,
    ends_push,
    has_stored_key,
    is_open,
    key_of,
    kill,
    mesh_of,
    reaches,
    relayed_by_a,
    rotate,
    starts_push,
    stored_keys,
    three,
    two,
    when,
)
from tests.flow.replace import replace_kit

world = given(three)
pair = given(two)
relayed = given(relayed_by_a)
cluster = given(three_in_a_cluster)


def key_changes(world, name):
    return sum(text.startswith("wg raise") for text in world.net.nodes[name].effects.done)


def block(world, name, whom):
    host = world.host(name)
    trust = with_block(
        world.loaded(name).trust, world.loaded(whom).key, why="", now=host.clock.now()
    )
    store.save_trust(host, trust)


def cut_during_push(world, name, other):
    """Rotate the key. The link to the other member fails just before the push, and stays cut."""
    others = set(world.net.nodes) - {other}
    when(world, name, starts_push(world, name), lambda: world.net.partition(other, others))
    outcome = rotate(world, name)
    world.kicks.clear()
    return outcome


# --- the command


def test_the_command_replaces_the_key_and_keeps_the_member(world):
    old, address = key_of(world, "b"), world.loaded("b").address
    status, out, err = typed(world, "b", "mesh rotate-key")
    assert (status, out) == (0, "Replaced the WireGuard key of b, and erased the old key.")
    assert err[-1].startswith("keel: hint: if you back up this machine's disk")
    assert_rotated(world, "b", old, "ac")
    world.settle()
    assert world.loaded("b").address == address
    assert [codes(world, name) for name in "abc"] == [[], [], []]


def test_the_only_member_rotates_its_key_twice(tmp_path):
    world = mesh_of(tmp_path, "a")
    for _ in range(2):
        old = key_of(world, "a")
        status, result = document(world, "a", "mesh rotate-key")
        assert_rotated(world, "a", old, "")
        expected = {"name": "a", "public_key": key_of(world, "a"), "missing": []}
        assert (status, result) == (0, {"schema": "keel.rotate-key/1", **expected})


def test_a_dry_run_shows_the_remaining_steps_and_changes_nothing(pair):
    def actions(line="mesh rotate-key"):
        before = disks(pair), key_of(pair, "a")
        steps = document(pair, "a", f"{line} --dry-run")[1]["steps"]
        assert (disks(pair), key_of(pair, "a")) == before
        return [step["action"] for step in steps]

    assert actions() == ["make-key", "sign-self", "tell-members", "switch-key", "erase-key"]
    kill(pair, "a", starts_push)
    assert actions() == ["tell-members", "erase-key"]
    assert actions("mesh sync")[0] == "rotate-key"


def test_a_member_behind_nat_keeps_its_endpoint_on_the_other_members(tmp_path):
    world = mesh_of(tmp_path, "ab", "b")
    peers = world.net.nodes["a"].wireguard.devices["keel0"].peers
    learned = peers[key_of(world, "b")].endpoint
    assert learned not in world.member("a", "b").endpoints
    kill(world, "b", ends_push)
    assert peers[world.loaded("b").key_rotation.new.public].endpoint == learned


# --- refusals


def open_an_invite(world):
    world.invite("a")


def switch_b_off(world):
    world.off("b")


def change_the_network(world):
    world.open_window("a", "b")


def block_b(world):
    block(world, "a", "b")


def stage_the_signer(world):
    host = world.host("a")
    host.files.make_dir(host.paths.etcd)
    host.files.write(host.paths.signer_state, b"{}")


def leave_the_join_unconfirmed(world):
    host = world.host("a")
    host.files.make_dir(host.paths.pending_join(world.loaded("a").mesh))


def hear_of_a_clone(world):
    tunnel.merge_records(world.host("a"), world.spec("a"), (says(world, "a"),))


def mask_the_timer(world):
    world.net.nodes["a"].units.unit(SYNC_TIMER).masked = True


def be_removed(world):
    world.host("a").files.write(world.host("a").paths.told_removed, b"")


@pytest.mark.parametrize(
    ("cause", "rule"),
    [
        (open_an_invite, "rekey-invite-open"),
        (switch_b_off, "rekey-member-silent"),
        (change_the_network, "window-open"),
        (block_b, "rekey-member-blocked"),
        (stage_the_signer, "rekey-signer-move"),
        (leave_the_join_unconfirmed, "rekey-joining"),
        (hear_of_a_clone, "rekey-clone"),
        (mask_the_timer, "unit-masked"),
        (be_removed, "node-removed"),
    ],
)
def test_a_refusal_changes_nothing(pair, cause, rule):
    cause(pair)
    before = disks(pair)
    for option in ("", "--dry-run"):
        status, refusal = document(pair, "a", f"mesh rotate-key {option}")
        assert (status, refusal["rule"]) == (3, rule)
    assert disks(pair) == before


# --- interruptions


@pytest.mark.parametrize(
    ("point", "detail"),
    [
        (has_stored_key, "the old key is still in use"),
        (starts_push, "the new key is in use, but the old key is kept"),
        (ends_push, "the new key is in use, but the old key is kept"),
    ],
)
def test_status_shows_an_interrupted_rotation_and_the_next_sync_finishes_it(pair, point, detail):
    old = key_of(pair, "a")
    kill(pair, "a", point)
    (warning,) = (one for one in warned(pair, "a") if one["code"] == "key-rotation-open")
    assert warning["text"].endswith(detail)
    assert isinstance(pair.sync("a"), Done)
    assert "Finished the rotation of the WireGuard key." in pair.net.nodes["a"].console.said
    assert_rotated(pair, "a", old, "b")
    assert codes(pair, "a") == []


def test_the_waiting_sync_ends_the_push_of_a_killed_command_without_a_second_full_push(pair):
    old = key_of(pair, "a")
    node = pair.net.nodes["a"]
    node.effects.crash_on = ends_push(pair, "a")
    assert node.dies(lambda: rotate(pair, "a"))
    assert not reaches(pair, "a", "b")
    node.new_life()
    killed = pair.net.clock.monotonic()
    pair.settle()
    assert pair.net.clock.monotonic() - killed == 0
    assert_rotated(pair, "a", old, "b")


@pytest.mark.parametrize("point", [has_stored_key, starts_push])
def test_the_command_finishes_a_rotation_after_a_reboot(pair, point):
    kill(pair, "a", point)
    rotation = pair.loaded("a").key_rotation
    pair.boot("a")
    assert isinstance(rotate(pair, "a"), Done)
    assert key_of(pair, "a") == rotation.new.public
    assert_rotated(pair, "a", rotation.old.public, "b")


def test_a_sync_creates_a_missing_interface_before_it_continues(pair):
    old = key_of(pair, "a")
    kill(pair, "a", starts_push)
    pair.host("a").wireguard.drop_interface("keel0")
    pair.sync("a")
    assert_rotated(pair, "a", old, "b")


def test_ctrl_c_during_the_push_switches_the_interface_on_time(pair):
    times = []

    def interrupt():
        times.append(pair.net.clock.monotonic())
        raise KeyboardInterrupt

    def has_pushed(text):
        return text.startswith("answer ") and pair.loaded("a").uses_next_key

    when(pair, "a", has_pushed, interrupt)
    with pytest.raises(KeyboardInterrupt):
        rotate(pair, "a")
    assert pair.net.clock.monotonic() - times[0] == pytest.approx(rekey_policy.PUSH_SECONDS)
    assert is_open(pair, "a")
    assert reaches(pair, "a", "b")


def test_the_command_waits_for_the_sync_that_could_take_over(pair):
    host, clock = pair.host("a"), pair.net.clock
    clock.every(1.0, lambda: host.paths.rekey_standby.write_bytes(b""))
    begun = clock.monotonic()
    rotate(pair, "a")
    assert rekey_policy.PUSH_SECONDS < clock.monotonic() - begun < rekey.STANDBY_SECONDS


def test_a_second_command_on_the_same_node_keeps_the_key_of_the_first(pair):
    host, first = pair.host("a"), Secret(bytes(range(32)))
    path = host.paths.next_wireguard_key
    when(pair, "a", lambda text: "rekey.lock" in text, lambda: store.save_key(host, path, first))
    rotate(pair, "a")
    assert key_of(pair, "a") == wg_pair(first).public


def test_a_full_disk_before_the_new_record_interrupts_no_connection(pair):
    old, node = key_of(pair, "a"), pair.net.nodes["a"]
    kill(pair, "a", has_stored_key)
    node.disk.refuse = Refusing(Trouble.FULL, 1)
    with pytest.raises(DiskTrouble):
        rotate(pair, "a")
    pair.boot("a")
    pair.settle()
    assert key_of(pair, "a") == old
    assert reaches(pair, "a", "b")
    node.disk.refuse = lambda _: None
    pair.sync("a")
    assert_rotated(pair, "a", old, "b")


@pytest.mark.simulated_hours
def test_the_hint_leads_to_the_full_disk_of_another_member(pair):
    old, other = key_of(pair, "a"), pair.net.nodes["b"]
    other.disk.refuse = Refusing(Trouble.FULL, 0)
    status, _, err = typed(pair, "a", "mesh rotate-key")
    assert status == Exit.INCOMPLETE
    assert "run `keel mesh sync` on b" in err[-1]
    assert "free some disk space" in "\n".join(typed(pair, "b", "mesh sync")[2])
    other.disk.refuse = lambda _: None
    pair.sync("a")
    assert_rotated(pair, "a", old, "b")


def test_a_sync_still_runs_if_the_disk_is_too_full_to_erase_the_old_key(pair):
    kill(pair, "a", ends_push)
    pair.net.nodes["a"].disk.refuse = Refusing(Trouble.FULL, 0)
    assert isinstance(pair.sync("a"), Done)
    assert any(text.startswith("Failed to continue") for text in pair.net.nodes["a"].console.said)
    assert is_open(pair, "a")


def test_a_member_with_a_full_disk_keeps_the_old_key_in_use(pair):
    old = key_of(pair, "a")
    pair.net.nodes["b"].disk.refuse = Refusing(Trouble.FULL, 0)
    pair.net.default_one_way_seconds = 1.0  # fewer retries
    assert isinstance(rotate(pair, "a"), Incomplete)
    assert key_of(pair, "a") == old
    assert reaches(pair, "a", "b")


def test_a_node_that_lost_its_record_with_the_new_key_fetches_it_under_that_key(pair):
    old = key_of(pair, "a")
    kill(pair, "a", ends_push)
    host = pair.host("a")
    host.files.write(host.paths.roster / pair.loaded("a").me.self_hashes[0], b"damaged")
    pair.boot("a")
    assert key_of(pair, "a") == old
    pair.settle()
    assert_rotated(pair, "a", old, "b")


# --- members that miss the push


def test_a_lost_push_is_repeated_under_the_old_key(pair):
    old = key_of(pair, "a")
    when(pair, "a", starts_push(pair, "a"), lambda: pair.net.lose("request", path=ROSTER))
    assert isinstance(rotate(pair, "a"), Done)
    assert_rotated(pair, "a", old, "b")


def test_a_member_that_got_the_push_passes_it_on(world):
    kill(world, "a", starts_push)
    node, new = world.net.nodes["a"], world.loaded("a").key_rotation.new.public
    world.net.cut("a", "c")
    node.effects.crash_on = lambda text: text.startswith("answer ")
    assert node.dies(lambda: world.sync("a"))
    assert world.member("c", "a").wireguard != new
    world.settle()
    assert world.member("c", "a").wireguard == new


def test_the_old_key_stays_for_a_member_that_was_cut_off_and_hears_no_other_member(world):
    old = key_of(world, "a")
    outcome = cut_during_push(world, "a", "c")
    assert outcome.missing == ("c did not confirm the new key",)
    assert reaches(world, "a", "b")
    assert old in stored_keys(world, "a")
    world.net.heal()
    world.net.cut("b", "c")
    world.net.clock.sleep(rekey_policy.SLOW_PAUSE_SECONDS)
    world.sync("a")
    assert_rotated(world, "a", old, "bc")


def test_retries_for_a_dead_member_become_rare_and_its_removal_ends_the_rotation(world):
    old = key_of(world, "a")
    cut_during_push(world, "a", "c")
    status, out, err = typed(world, "a", "mesh rotate-key")
    assert status == 4
    assert out.endswith("is not finished: c did not confirm the new key.")
    assert err[-1].endswith("The sync timer continues the rotation")
    world.net.nodes["a"].new_life()
    rekey.resume(world.host("a"), world.spec("a"))
    assert key_changes(world, "a") == 0
    world.remove("a", "c")
    world.sync("a")
    assert_rotated(world, "a", old, "b")


def test_the_old_key_stays_for_a_member_that_was_blocked_after_the_push(pair):
    old = key_of(pair, "a")
    kill(pair, "a", starts_push)
    block(pair, "a", "b")
    pair.sync("a")
    assert is_open(pair, "a")
    pair.trust("a", "b")
    pair.timers(*"ab")
    pair.sync("a")
    assert_rotated(pair, "a", old, "b")


def test_a_member_with_a_backup_from_before_the_rotation_returns_by_a_new_invite(pair, tmp_path):
    roster = pair.host("b").paths.roster
    shutil.copytree(roster, tmp_path / "backup")
    rotate(pair, "a")
    pair.settle()
    shutil.rmtree(roster)
    shutil.copytree(tmp_path / "backup", roster)
    pair.boot("b")
    pair.settle()
    assert not reaches(pair, "a", "b")
    pair.join("b", pair.invite("a"))
    assert reaches(pair, "a", "b")


def test_a_restored_member_needs_its_new_key_and_nothing_else(pair, tmp_path):
    paths = pair.host("b").paths
    shutil.copytree(paths.mesh, tmp_path / "backup")
    rotate(pair, "b")
    pair.settle()
    new = paths.wireguard_key.read_bytes()
    shutil.rmtree(paths.mesh)
    shutil.copytree(tmp_path / "backup", paths.mesh)
    pair.boot("b")
    pair.settle()
    assert not reaches(pair, "a", "b")
    paths.wireguard_key.write_bytes(new)
    pair.up("b")
    pair.timers(*"ba")
    assert [codes(pair, name) for name in "ab"] == [[], []]


# --- relays


def test_a_relayed_member_gets_the_new_key_before_its_relay(relayed):
    old = key_of(relayed, "b")
    kill(relayed, "b", starts_push)
    relayed.net.exchanges.clear()
    relayed.sync("b")
    first = relayed.net.exchanges[0]
    assert (first.target, first.outcome) == ("c", "answer cannot return")
    assert_rotated(relayed, "b", old, "ac")


def test_a_relayed_member_that_misses_the_push_gets_the_new_key_from_its_relay(relayed):
    old = key_of(relayed, "b")
    kill(relayed, "b", starts_push)
    relayed.net.lose("request", source="b", target="c", count=3)
    rekey.resume(relayed.host("b"), relayed.spec("b"))
    assert not reaches(relayed, "b", "c")
    relayed.net.losses.clear()
    relayed.settle()
    relayed.sync("b")
    assert_rotated(relayed, "b", old, "ac")


@pytest.mark.parametrize("name", "ab")
def test_the_relay_or_a_relayed_member_reboots_before_the_push(relayed, name):
    old = key_of(relayed, name)
    kill(relayed, name, starts_push)
    relayed.boot(name)
    relayed.settle()
    relayed.find_paths(seconds=60)
    relayed.sync(name)
    assert_rotated(relayed, name, old, "abc")
    assert reaches(relayed, "b", "c")


# --- two rotations at once


@pytest.mark.parametrize("order", ["ab", "ba"])
@pytest.mark.parametrize("point", [has_stored_key, starts_push])
def test_two_members_rotate_one_after_the_other(pair, order, point):
    """The first member is killed, so the second member begins before the first has finished."""
    old = {name: key_of(pair, name) for name in "ab"}
    first, second = order
    kill(pair, first, point)
    kill(pair, second, has_stored_key)
    for name in (second, first, second):
        pair.sync(name)
    assert_rotated(pair, "a", old["a"], "b")
    assert_rotated(pair, "b", old["b"], "a")


def test_of_two_announced_rotations_only_one_takes_the_new_key(pair):
    lower, higher = sorted("ab", key=lambda name: pair.loaded(name).key)
    for name in "ab":
        kill(pair, name, has_stored_key)
    pair.up(lower)  # signs the announcement
    rekey.resume(pair.host(higher), pair.spec(higher))
    assert pair.net.nodes[higher].console.said[-1].endswith(f"{lower} is rotating its key first.")
    assert not pair.loaded(higher).uses_next_key
    rekey.resume(pair.host(lower), pair.spec(lower))
    assert not is_open(pair, lower)


# --- everything else that depends on the key


def test_an_invite_from_before_the_new_record_delays_the_rotation_and_works(pair):
    old = key_of(pair, "a")
    kill(pair, "a", has_stored_key)
    token = pair.invite("a")
    pair.sync("a")
    assert key_of(pair, "a") == old
    pair.join("x", token)
    pair.settle()
    assert_rotated(pair, "a", old, "bx")


def test_an_invite_from_after_the_new_record_has_the_new_key(pair):
    old = key_of(pair, "a")
    kill(pair, "a", starts_push)
    pair.join("x", pair.invite("a"))
    pair.settle()
    assert_rotated(pair, "a", old, "bx")


def test_a_node_joins_through_another_member_after_the_rotation(pair):
    old, token = key_of(pair, "a"), pair.invite("b")
    rotate(pair, "a")
    pair.join("x", token)
    pair.settle()
    assert_rotated(pair, "a", old, "bx")


def test_the_old_key_stays_if_a_clone_answers_with_a_newer_record(pair):
    old = key_of(pair, "a")
    kill(pair, "a", starts_push)
    tunnel.merge_records(pair.host("b"), pair.spec("b"), (says(pair, "a", wireguard=old),))
    pair.sync("a")
    assert key_of(pair, "a") == old
    assert reaches(pair, "a", "b")
    tunnel.merge_records(pair.host("a"), pair.spec("a"), (says(pair, "a"),))
    assert "clone" in codes(pair, "a")


def test_a_node_leaves_during_a_rotation(pair):
    kill(pair, "b", has_stored_key)
    assert pair.leave("b").told == ("a",)


def test_a_removed_node_does_not_continue_its_rotation(world):
    kill(world, "b", has_stored_key)
    world.remove("a", "b")
    records = tuple(world.loaded("a").roster.raws.values())
    tunnel.merge_records(world.host("b"), world.spec("b"), records)
    assert world.loaded("b").is_removed
    world.net.nodes["b"].new_life()
    rekey.resume(world.host("b"), world.spec("b"))
    assert key_changes(world, "b") == 0


def test_the_signer_moves_to_a_member_that_has_rotated_its_key(cluster):
    rotate(cluster, "b")
    move(cluster, "a", "b")
    assert signers(cluster) == ["b"]


def test_a_rotation_during_the_transfer_fails_the_move_and_loses_no_key(cluster):
    when(cluster, "a", lambda text: text.endswith("/v1/etcd"), lambda: rotate(cluster, "b"))
    with pytest.raises(PeerError) as failure:
        move(cluster, "a", "b")
    assert failure.value.reason == "signer-state"
    assert signers(cluster) == ["a"]
    move(cluster, "a", "b")
    assert signers(cluster) == ["b"]


@pytest.mark.simulated_hours
def test_replace_works_while_a_rotation_waits_for_the_dead_members(tmp_path):
    world = replace_kit.three(tmp_path)
    old = key_of(world, "c")
    kill(world, "c", starts_push)
    replace_kit.die(world, "ab")
    world.sync("c")
    replace_kit.join_all(world, replace_kit.replace(world, "c", "a b"), "xy")
    replace_kit.assert_whole(world, "cxy", "abc")
    assert_rotated(world, "c", old, "xy")
