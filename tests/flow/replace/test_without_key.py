"""In a mesh without a recovery key, the printed commands lead back to a whole mesh."""

import pytest

from keel.values.types import LOCALHOST
from tests.earlier_release import vote_out
from tests.flow.growing import five_voters, three_voters
from tests.flow.replace.replace_kit import (
    assert_whole,
    command,
    commands,
    die,
    disk_of,
    join,
    join_all,
    member_names,
    refused,
    replace,
    run,
    until_voters,
)

pytestmark = pytest.mark.simulated_hours


def test_the_inviter_replaces_a_member_and_the_others_ask_for_a_key(tmp_path):
    world = three_voters(tmp_path, has_key=False)
    die(world, "c")
    error = refused(world, "b", "mesh replace c")
    assert error["rule"] == "replace-no-right"
    assert commands(error["remedy"]) == ["mesh recovery-key FILE", "mesh replace c --key FILE"]
    join_all(world, replace(world, "a", "c", ""), "x")
    assert_whole(world, "abx", "abc")


def test_the_founder_alone_replaces_the_two_members_that_it_invited(tmp_path):
    world = three_voters(tmp_path, has_key=False)
    die(world, "bc")
    join_all(world, replace(world, "a", "b c", ""), "xy")
    assert_whole(world, "axy", "abc")


def test_a_founder_that_an_earlier_release_voted_out_is_replaced_with_an_export(tmp_path):
    world = three_voters(tmp_path, has_key=False)
    passphrase, export = tmp_path / "passphrase", world.net.nodes["a"].root / "export"
    passphrase.write_text("four random words are easy\n")
    run(world, "a", f"mesh etcd signer export {export} --passphrase-file {passphrase}")
    die(world, "a")
    vote_out(world, "a", "bc")
    result = replace(world, "b", "a", f"--from {export} --passphrase-file {passphrase}")
    join_all(world, result, "x")
    assert_whole(world, "bcx", "abc")


def test_the_senior_member_creates_a_key(tmp_path):
    world = five_voters(tmp_path, has_key=False)
    die(world, "cde", a=1)
    remedy = refused(world, "b", "mesh replace c d e")["remedy"]
    assert remedy.startswith("run `keel mesh recovery-key FILE` on a ")
    file = world.net.nodes["a"].root / "recovery.key"
    run(world, "a", command(remedy, "mesh recovery-key").replace("FILE", str(file)))
    world.settle()
    replace(world, "b", "c d e", f"--key {file}")
    until_voters(world, "ab")
    assert member_names(world, "a") == "ab"


def test_without_keys_and_quorum_the_data_moves_into_a_new_mesh(tmp_path):
    world = three_voters(tmp_path, has_key=False)
    die(world, "ab")
    error = refused(world, "c", "mesh replace a b")
    assert error["rule"] == "replace-no-signer"
    assert '"Moving the data into a new mesh"' in error["remedy"]
    snapshot = run(world, "c", "mesh etcd reset --only-snapshot")
    run(world, "c", "mesh leave --without-quorum --end-cluster --confirm c --yes")
    run(world, "c", f"mesh create --recovery-key {world.net.nodes['c'].root / 'new.key'}")
    (world.net.nodes["c"].root / "new.key").unlink()
    for host in "de":
        join(world, host, run(world, "c", "mesh invite"))
    until_voters(world, "cde")
    run(world, "c", f"mesh etcd restore {snapshot}")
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
