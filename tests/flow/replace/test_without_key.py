"""In a mesh without a recovery key, the printed commands lead back to a whole mesh."""

import re

import pytest

from keel.types import LOCALHOST
from tests.flow.commands import document
from tests.flow.growing import five_voters, three_voters
from tests.flow.replace.replace_kit import (
    assert_whole,
    command,
    commands,
    die,
    disk_of,
    follow_next,
    join,
    join_all,
    key,
    living,
    member_names,
    refused,
    replace,
    run,
    tokens,
    until_voters,
    without_etcd,
)

pytestmark = pytest.mark.lives


def vote_as_printed(world, remedy):
    lines = re.findall(r"`keel ([^`]+)` on (\w+) to vote", remedy)
    assert lines, remedy
    for line, at in lines:
        run(world, at, line)
        world.settle()


def invite(world, at, hosts):
    for host in hosts:
        join(world, host, run(world, at, "mesh invite"))


def test_the_inviter_replaces_a_member_and_the_others_name_the_inviter(tmp_path):
    world = three_voters(tmp_path)
    die(world, "c")
    error = refused(world, "b", "mesh replace c")
    assert error["rule"] == "replace-no-right"
    assert error["remedy"] == "run `keel mesh replace c` on a (the inviter)"
    join_all(world, replace(world, "a", "c", ""), "x")
    assert_whole(world, "abx", "abc")


def test_the_founder_alone_replaces_the_two_members_that_it_invited(tmp_path):
    world = three_voters(tmp_path)
    die(world, "bc")
    join_all(world, replace(world, "a", "b c", ""), "xy")
    assert_whole(world, "axy", "abc")


def test_the_founder_is_replaced_by_votes_and_an_export(tmp_path):
    world = three_voters(tmp_path)
    passphrase, export = tmp_path / "passphrase", world.net.nodes["a"].root / "export"
    passphrase.write_text("four random words are easy\n")
    run(world, "a", f"mesh etcd signer export {export} --passphrase-file {passphrase}")
    die(world, "a")
    assert "`keel mesh replace a --from PATH`" in refused(world, "b", "mesh replace a")["remedy"]
    error = refused(world, "b", f"mesh replace a --from {disk_of(world, 'a')}")
    vote_as_printed(world, error["remedy"])
    result = replace(world, "b", "a", f"--from {export} --passphrase-file {passphrase}")
    join_all(world, result, "x")
    assert_whole(world, "bcx", "abc")


def test_the_founder_is_replaced_with_a_new_root(tmp_path):
    world = three_voters(tmp_path)
    die(world, "a")
    new_root = command(refused(world, "b", "mesh replace a")["remedy"], "mesh etcd signer")
    follow_next(world, "b", document(world, "b", new_root)[1])
    world.timers(*"bc", seconds=7.0, rounds=8)
    join_all(world, replace(world, "b", "a", ""), "x")
    until_voters(world, "bcx")
    assert member_names(world, "x") == "abc"
    assert world.host("x").etcd_at(LOCALHOST).get(b"early") == b"kept"


def test_votes_remove_the_founder_of_a_mesh_without_etcd(tmp_path):
    world = without_etcd(tmp_path)
    die(world, "a")
    vote_as_printed(world, refused(world, "c", "mesh replace a")["remedy"])
    join(world, "x", tokens(replace(world, "c", "a", ""))["a"], mode="cloud")
    assert member_names(world, "x") == "abc"


def test_members_without_etcd_outvote_a_lost_quorum(tmp_path):
    world = three_voters(tmp_path)
    for name in "lm":
        world.admit(name, mode="local")
    world.timers(*living(world))
    die(world, "ab")
    source = f"--from {disk_of(world, 'a')}"
    vote_as_printed(world, refused(world, "c", f"mesh replace a b {source}")["remedy"])
    join_all(world, replace(world, "c", "a b", source), "xy")
    assert_whole(world, "cxy", "abclm")


def test_without_a_majority_the_senior_member_creates_a_key(tmp_path):
    world = five_voters(tmp_path)
    die(world, "cde", a=1)
    remedy = refused(world, "b", "mesh replace c d e")["remedy"]
    assert remedy.startswith("run `keel mesh recovery-key FILE` on a.")
    run(world, "a", command(remedy, "mesh recovery-key").replace("FILE", str(key(world))))
    world.settle()
    replace(world, "b", "c d e")
    until_voters(world, "ab")
    assert member_names(world, "a") == "ab"


def test_without_a_majority_new_members_make_one(tmp_path):
    world = three_voters(tmp_path)
    die(world, "ab")
    source = f"--from {disk_of(world, 'a')}"
    take_over, reset, _, _ = commands(refused(world, "c", f"mesh replace a b {source}")["remedy"])
    run(world, "c", take_over.replace("--from PATH", source))
    assert commands(refused(world, "c", "mesh replace a b")["remedy"]) == [
        reset,
        "mesh invite",
        "mesh replace a b",
    ]
    run(world, "c", reset)
    assert commands(refused(world, "c", "mesh replace a b")["remedy"]) == [
        "mesh invite",
        "mesh replace a b",
    ]
    invite(world, "c", "de")
    until_voters(world, "cde")
    vote_as_printed(world, refused(world, "c", "mesh replace a b")["remedy"])
    join_all(world, replace(world, "c", "a b", ""), "xy")
    assert_whole(world, "cdexy", "abcde")


def test_without_keys_and_quorum_the_data_moves_into_a_new_mesh(tmp_path):
    world = three_voters(tmp_path)
    die(world, "ab")
    error = refused(world, "c", "mesh replace a b")
    assert error["rule"] == "replace-no-signer"
    _, save, leave, create, new_invite, restore = commands(error["remedy"])
    snapshot = run(world, "c", save)
    run(world, "c", leave)
    run(world, "c", create.replace("FILE", str(world.net.nodes["c"].root / "new.key")))
    for host in "de":
        join(world, host, run(world, "c", new_invite))
    until_voters(world, "cde")
    run(world, "c", restore.replace("SNAPSHOT", snapshot))
    assert_whole(world, "cde", "cde")


@pytest.mark.parametrize("newest", "de", ids=["on the new signer", "on another survivor"])
def test_a_reset_follows_the_replacement_of_the_signer(tmp_path, newest):
    world = five_voters(tmp_path)
    die(world, "abc", **{name: 1 for name in "de" if name != newest})
    run(world, "d", f"mesh etcd signer replace --from {disk_of(world, 'a')}")
    world.settle()
    line = "mesh etcd reset --dead a --dead b --dead c"
    run(world, newest, f"{line} --dry-run")
    run(world, newest, line)
    until_voters(world, "de")
    assert world.host("d").etcd_at(LOCALHOST).get(b"early") == b"kept"
