"""The hints about a dead machine, and the procedures of docs/recovery.md, work as printed."""

import shutil
from pathlib import Path

import pytest

from keel.ports import Completed
from keel.values.types import LOCALHOST
from tests.earlier_release import vote_out
from tests.flow.commands import document, typed
from tests.flow.growing import three_voters
from tests.flow.replace.replace_kit import (
    assert_whole,
    command,
    die,
    disk_of,
    hint_of,
    join,
    join_all,
    join_line,
    key,
    member_names,
    replace,
    run,
    signer_dead,
    signer_replaced,
    three,
    tokens,
    two_dead,
    until_voters,
    with_key,
)
from tests.flow.world import SPEC, World

pytestmark = pytest.mark.simulated_hours


def labels(output):
    return "".join(line.partition(": keel1.")[0] for line in output.splitlines())


def follow(world, at, hint):
    """Type the hint's `replace` with the recovery key, and return its output."""
    return run(world, at, f"{with_key(world, command(hint, 'mesh replace'))} --yes")


def test_a_join_with_a_taken_name_leads_to_replace(tmp_path):
    world = signer_dead(tmp_path)
    world.node("x").paths.spec.write_text(SPEC.format(mode="cloud_advanced", name="a"))
    status, error = document(world, "x", join_line(world, "x", run(world, "b", "mesh invite")))
    assert (status, error["rule"]) == (3, "join-name")
    join(world, "x", follow(world, "b", error["remedy"]))
    assert_whole(world, "bcx", "abc")


def test_member_down_leads_to_replace(tmp_path):
    world = signer_dead(tmp_path)
    world.timers(*"bc", rounds=2)
    assert labels(follow(world, "c", hint_of(world, "c", "member-down"))) == "a"


def test_etcd_no_quorum_leads_to_replace(tmp_path):
    world = two_dead(tmp_path)
    world.timers("c", rounds=2)
    assert labels(follow(world, "c", hint_of(world, "c", "etcd-no-quorum"))) == "ab"
    until_voters(world, "c")


def test_signer_lost_leads_to_replace(tmp_path):
    world = signer_dead(tmp_path)
    run(world, "b", f"mesh remove a --key {key(world)} --confirm a")
    world.timers(*"bc")
    join(world, "x", follow(world, "c", hint_of(world, "c", "signer-lost")))
    assert_whole(world, "bcx", "abc")


def test_signer_lost_without_a_key_leads_to_a_key_and_then_to_replace(tmp_path):
    world = three_voters(tmp_path, has_key=False)
    die(world, "a")
    vote_out(world, "a", "bc")
    world.timers(*"bc")
    line = command(hint_of(world, "b", "signer-lost"), "mesh replace a")
    add_key, again = document(world, "b", f"{line} --yes")[1]["next"]
    assert add_key["command"] == "keel mesh recovery-key FILE"
    senior = add_key["on"].replace("this node", "b")
    key = str(world.net.nodes[senior].root / "recovery.key")
    run(world, senior, f"mesh recovery-key {key}")
    output = run(world, "b", f"{again['command'].removeprefix('keel ').replace('FILE', key)} --yes")
    Path(key).unlink()
    join(world, "x", output)
    assert_whole(world, "bcx", "abc")


def test_the_removal_of_a_dead_signer_leads_to_replace(tmp_path):
    world = signer_dead(tmp_path)
    status, error = document(world, "b", "mesh remove a")
    assert status == 3
    assert labels(follow(world, "b", error["remedy"])) == "a"


def test_a_removal_that_only_blocks_leads_to_the_recovery_key(tmp_path):
    world = three(tmp_path)
    die(world, "c")
    status, _, err = typed(world, "b", "mesh remove c")
    assert status == 6
    run(world, "b", with_key(world, command("\n".join(err), "mesh remove c --key")))
    assert member_names(world, "a") == "ab"


def test_signer_replace_leads_to_replace(tmp_path):
    world = signer_dead(tmp_path)
    status, error = document(world, "b", "mesh etcd signer replace")
    assert status == 3
    assert labels(follow(world, "b", error["remedy"])) == "a"


def test_signer_replace_with_the_old_disk_leads_to_replace(tmp_path):
    world = signer_dead(tmp_path)
    status, _, err = typed(world, "b", f"mesh etcd signer replace --from {disk_of(world, 'a')}")
    assert status == 0
    assert labels(follow(world, "b", err[-1])) == "a"


def test_a_reset_without_the_signer_leads_to_replace(tmp_path):
    world = two_dead(tmp_path)
    status, error = document(world, "c", "mesh etcd reset --dead a --dead b")
    assert (status, error["rule"]) == (3, "reset-no-signer")
    assert labels(follow(world, "c", error["remedy"])) == "ab"


def test_a_working_machine_is_swapped_for_one_that_joins_first(tmp_path):
    world = three_voters(tmp_path)
    join(world, "d", run(world, "b", "mesh invite"))
    until_voters(world, "abcd")
    run(world, "a", "mesh etcd signer move b")
    run(world, "a", "mesh leave --confirm a")
    assert_whole(world, "bcd", "bcd")


def test_a_working_machine_is_swapped_under_its_name(tmp_path):
    world = three_voters(tmp_path)
    run(world, "a", "mesh etcd signer move b")
    run(world, "a", "mesh leave --confirm a")
    join_all(world, replace(world, "c", "a", ""), "x")
    assert_whole(world, "bcx", "abc")


def test_a_new_mesh_restores_the_copy_of_a_mesh_that_is_lost(tmp_path):
    lost = three(tmp_path / "lost")
    copy = tmp_path / "copy"

    def keep(call):
        option = "--property=StandardInput=file:"
        (source,) = (word.removeprefix(option) for word in call.argv if word.startswith(option))
        shutil.copy(source, copy)
        return b""

    node = lost.net.nodes["a"]
    node.proc.answers["systemd-run",] = keep
    with node.paths.spec.open("a") as spec:
        spec.write("backup: {copies: [{type: command, argv: [/bin/far]}]}\n")
    run(lost, "a", "mesh etcd backup now")
    run(lost, "a", "mesh etcd backup copy")

    world = World(tmp_path / "new")
    world.cluster("xyz")
    assert typed(world, "x", f"mesh etcd restore {copy}")[0] != 0
    run(world, "x", f"mesh etcd restore {copy} --key {key(lost)}")
    assert world.host("y").etcd_at(LOCALHOST).get(b"early") == b"kept"
    recipient = lost.loaded("a").view.recovery_key.recipient
    run(world, "x", f"mesh recovery-key --recipient {recipient} --replace")
    run(world, "y", f"mesh recovery-key --check {key(lost)}")


def test_the_status_after_an_interrupted_replace_leads_to_the_same_command(tmp_path):
    world = two_dead(tmp_path)
    answers = world.net.nodes["c"].proc.answers
    restore = answers["etcdutl", "snapshot", "restore"]
    answers["etcdutl", "snapshot", "restore"] = Completed(returncode=-9, stdout=b"", stderr=b"")
    assert typed(world, "c", f"mesh replace a b --key {key(world)} --yes")[0] != 0
    assert member_names(world, "c") == "c"
    answers["etcdutl", "snapshot", "restore"] = restore
    hints = {hint_of(world, "c", code) for code in ("etcd-no-quorum", "etcd-still-listed")}
    (line,) = {command(hint, "mesh replace") for hint in hints}
    assert run(world, "c", f"{with_key(world, line)} --yes").startswith("a: keel1.")


def test_a_replaced_machine_that_joins_again_is_told_of_its_removal(tmp_path):
    world = signer_replaced(tmp_path)
    world.boot("a")
    token = run(world, "b", "mesh invite")
    file = key(world).with_name("token")
    file.write_text(token)
    file.chmod(0o600)
    _, error = document(world, "a", f"mesh join --token-file {file}")
    assert "was removed" in error["summary"]
    assert "keel mesh leave" in error["remedy"]


def test_the_join_points_out_another_name_in_the_spec(tmp_path):
    world = signer_dead(tmp_path)
    line = join_line(world, "x", tokens(replace(world, "b", "a"))["a"])
    spec = world.host("x").paths.spec
    _, _, notes = typed(world, "x", line)
    assert f"keel: hint: set node.name in {spec} to a" in notes


def test_replace_says_nothing_of_settings_that_the_mesh_does_not_have(tmp_path):
    world = signer_dead(tmp_path)
    _, _, notes = typed(world, "b", f"mesh replace a --key {key(world)} --yes")
    assert not any("keel spec copy" in note for note in notes)
