"""The encrypted copy of the signer's files, and its way to every member."""

import shutil

import pytest

from keel.mesh.etcd.rotation.phases import RotationPhase
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.records import SIGNER_COPY, SignerCopy
from keel.mesh.recovery import files, signer_escrow
from keel.results.errors import Exit
from keel.results.outcome import Result
from keel.values.record_types import replace
from tests.cases import cases
from tests.fakes import age
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.etcd.rotation.rotation_kit import until
from tests.flow.recovery.key_kit import (
    assert_current,
    key_file,
    keyed_cluster,
    newest,
    stored,
)
from tests.flow.threats.threats_kit import keep, run

pytestmark = pytest.mark.simulated_hours

world = given(keyed_cluster)


def issue(world, name="laptop", on="b"):
    run(world, on, f"mesh etcd credentials {name} --out {world.net.nodes[on].root}/{name}")


def copy_file(world, name):
    return world.host(name).paths.recovery / newest(world, name).file.digest


def maintain(world, name):
    return signer_escrow.maintain(State(world.host(name)))


# --- after every change


@cases("member", {"on-a-member": "b", "on-the-signer": "a"})
def test_a_new_credential_and_its_revocation_reach_the_members_without_a_timer(world, member):
    counters = [newest(world, "c").counter]
    issue(world, on=member)
    assert_current(world, "abc")
    counters.append(newest(world, "c").counter)
    run(world, member, "mesh etcd credentials laptop --revoke")
    assert_current(world, "abc")
    assert counters[0] < counters[1] < newest(world, "c").counter


def test_a_grant_is_copied_and_late_joiners_hold_the_copy(world):
    before = newest(world, "a")
    world.admit("d")
    world.admit("x", by="b", mode="local")
    world.timers(seconds=7, rounds=2)
    assert newest(world, "x").content != before.content
    assert_current(world, "abcdx")


def test_the_revocation_of_a_removed_member_is_copied(world):
    before = newest(world, "b")
    run(world, "a", "mesh remove c")
    assert newest(world, "b").content != before.content
    assert_current(world, "ab")


def test_the_same_key_opens_the_new_root_after_a_rotation(world):
    before = newest(world, "c")
    run(world, "a", "mesh etcd replace-ca-now --confirm a")
    until(world, RotationPhase.IDLE)
    world.timers()
    assert newest(world, "c").root != before.root
    assert_current(world, "abc")
    run(world, "c", f"mesh recovery-key --check {key_file(world)}")


def test_each_later_signer_inherits_the_key(world):
    for source, target in ("ab", "ba"):
        run(world, source, f"mesh etcd signer move {target}")
        world.timers(seconds=7, rounds=2)
        issue(world, f"after-{target}", on="c")
        assert_current(world, "abc", signer=target)


def test_until_a_new_signer_has_published_the_copy_of_the_old_one_is_kept_and_used(world):
    before = stored(world, "c")
    assert typed(world, "a", "mesh etcd signer move b")[0] == Exit.DONE
    world.off("b")
    world.timers("a", "c")
    assert newest(world, "c") is None
    assert stored(world, "c") >= before
    run(world, "c", f"mesh recovery-key --check {key_file(world)}")


def test_a_pass_that_began_before_the_signer_moved_publishes_nothing(world):
    state, before = State(world.host("a")), newest(world, "a")
    assert signer_escrow.newest(state) == before
    assert state.authority is not None
    run(world, "a", "mesh etcd signer move b")
    world.host("a").paths.signer_compared.touch()
    signer_escrow.maintain(state)
    copies = world.loaded("a").roster.bodies(SignerCopy)
    assert max(copy.counter for copy in copies if copy.ed25519 == before.ed25519) == before.counter


@cases("name", {"signer": "a", "member": "b"})
def test_an_idle_tend_prints_one_line_and_writes_no_recovery_file(world, name):
    before, node = newest(world, name), world.net.nodes[name]
    world.timers(rounds=2)
    node.new_life()
    assert typed(world, name, "mesh etcd tend") == (Exit.DONE, "Nothing to do.", [])
    assert [effect for effect in node.effects.done if "recovery" in effect] == []
    assert newest(world, name) == before


# --- damage


@cases("name", {"signer": "a", "member": "b"})
def test_damaged_files_are_replaced(world, name):
    for number, file in enumerate(sorted(world.host(name).paths.recovery.iterdir())):
        data = file.read_bytes()
        file.write_bytes(data + b"more" if number else data[::-1])
    assert world.tend_step(name, "recovery").result is Result.DONE
    world.settle()
    assert_current(world, "abc")


@cases("damage", {"reversed": lambda data: data[::-1], "truncated": lambda data: data[:9]})
def test_a_damaged_file_of_another_member_is_never_stored(world, damage):
    good = copy_file(world, "b").read_bytes()
    for name in "ab":
        copy_file(world, name).write_bytes(damage(good))
    copy_file(world, "c").unlink()
    assert maintain(world, "c").result is Result.WAITING
    assert not copy_file(world, "c").exists()
    copy_file(world, "b").write_bytes(good)
    assert maintain(world, "c").result is Result.DONE
    assert copy_file(world, "c").read_bytes() == good


def test_a_file_larger_than_a_message_is_sent_in_pieces(world):
    data = bytes(range(256)) * 1000
    ref = files.save(world.host("a"), data)
    host, node = world.host("b"), world.loaded("b")
    assert files.obtain(host, node, ref, [world.member("b", "a")]) == data


def test_the_older_copy_is_kept_and_used_if_the_signer_dies_before_it_sent_the_newest(world):
    old = newest(world, "c")
    typed(world, "b", f"mesh etcd credentials laptop --out {world.net.nodes['b'].root}/laptop")
    maintain(world, "a")
    world.sync("c")
    world.off("a")
    world.timers("b", "c")
    assert newest(world, "c").counter == old.counter + 1
    assert old.file.digest in stored(world, "c")
    run(world, "c", f"mesh recovery-key --check {key_file(world)}")


def test_without_any_copy_the_check_names_the_tend_on_the_signer(world):
    for name in "abc":
        copy_file(world, name).unlink()
    line = f"mesh recovery-key --check {key_file(world)}"
    _, answer = document(world, "c", line)
    assert answer["rule"] == "recovery-copy-missing"
    assert "`keel mesh etcd tend`" in answer["remedy"]
    run(world, "a", "mesh etcd tend")
    run(world, "c", line)


def test_a_copy_that_the_key_cannot_open_is_skipped(world):
    good = newest(world, "a")
    unreadable = files.save(world.host("a"), b"not a sealed file" * 9)
    record = replace(good, counter=good.counter + 1, file=unreadable)
    keep(world, "c", [world.loaded("a").seal(SIGNER_COPY, record)])
    run(world, "c", f"mesh recovery-key --check {key_file(world)}")


def test_a_signer_whose_disk_was_restored_publishes_nothing_until_it_has_caught_up(world):
    """The links fail after the signer has learned of the newer copy, and before its first tend."""
    state = world.net.nodes["a"].root / "var/lib/keel"
    backup = shutil.copytree(state, world.scratch() / "backup")
    issue(world)
    current = newest(world, "b")
    world.off("a")
    shutil.rmtree(state)
    shutil.copytree(backup, state)
    world.boot("a")
    world.sync("a")
    world.net.partition("a", "bc")
    world.tend("a")
    assert newest(world, "a") == current
    world.net.heal()
    world.timers(rounds=3)
    assert_current(world, "abc")
    assert b"laptop" in world.host("a").paths.ledger.read_bytes()


# --- copies of snapshots


@cases("in_spec", {"the-recovery-key": None, "the-spec's-key": age.recipient_of(b"own")})
def test_snapshots_are_copied_encrypted_to_the_recovery_key_unless_the_spec_names_a_key(
    world, in_spec
):
    node, sent = world.net.nodes["a"], key_file(world, "copy")
    recipient = f", recipient: {in_spec}" if in_spec else ""
    backup = f"backup: {{copies: [{{type: command, argv: [/bin/far]}}]{recipient}}}\n"
    node.paths.spec.write_text(node.paths.spec.read_text() + backup)

    def far(call):
        (source,) = (word for word in call.argv if "StandardInput=file:" in word)
        shutil.copy(source.partition("file:")[2], sent)
        return b""

    node.proc.answers["systemd-run",] = far
    run(world, "a", "mesh etcd backup now")
    own = key_file(world, "own.key")
    own.write_bytes(age.key_file(b"own"))
    right, wrong = (own, key_file(world)) if in_spec else (key_file(world), own)
    restore = f"mesh etcd restore {sent} --dry-run --key"
    assert sent.read_bytes().startswith(age.MAGIC)
    assert "cannot be decrypted" in typed(world, "a", f"{restore} {wrong}")[2][0]
    run(world, "a", f"{restore} {right}")
