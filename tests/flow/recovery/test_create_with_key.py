"""The recovery key of `keel mesh create`, with and without an option."""

import errno
import stat

import pytest

from keel.mesh.etcd.backup import encryption
from keel.mesh.membership.records import RecoveryKey
from keel.mesh.node import store
from keel.ports import Completed
from keel.results.errors import Exit
from tests.fakes import age
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.recovery.key_kit import (
    assert_current,
    disk,
    key_file,
    recipient_at,
    recipient_in,
    refused,
    type_first,
)
from tests.flow.threats.threats_kit import run, three_without_etcd
from tests.flow.world import World

plain = given(three_without_etcd, has_key=False)

OWN = age.recipient_of(b"own")
PLAIN = "mesh create"
WITH_FILE = "mesh create --recovery-key"
WITH_RECIPIENT = "mesh create --recovery-recipient"


def one_machine(scratch):
    world = World(scratch)
    world.node("a")
    return world


@pytest.fixture
def world(tmp_path):
    return one_machine(tmp_path)


def own_key(world):
    file = key_file(world, "own.key")
    file.write_bytes(age.key_file(b"own"))
    return file


def default_file(world, name="a"):
    return world.net.nodes[name].root / "root/recovery.key"


def actions(world, line):
    return [step["action"] for step in document(world, "a", f"{line} --dry-run")[1]["steps"]]


def test_one_command_makes_the_mesh_and_a_key_that_opens_the_signer_s_keys(world):
    file = key_file(world)
    status, answer = document(world, "a", f"{WITH_FILE} {file}")
    assert status == Exit.DONE
    assert answer["recovery_key"] == {"recipient": recipient_in(file), "path": str(file)}
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    assert_current(world, "a")


def test_a_public_key_is_enough(world):
    _, answer = document(world, "a", f"{WITH_RECIPIENT} {OWN}")
    assert answer["recovery_key"] == {"recipient": OWN, "path": None}
    assert_current(world, "a", key=own_key(world))
    assert document(world, "a", f"{WITH_RECIPIENT} {OWN}") == (Exit.DONE, answer)


def test_without_an_option_the_key_is_written_to_the_home_of_root(world):
    file = default_file(world)
    status, answer = document(world, "a", PLAIN)
    assert status == Exit.DONE
    assert answer["recovery_key"] == {"recipient": recipient_in(file), "path": str(file)}
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    assert_current(world, "a", key=file)
    assert document(world, "a", PLAIN) == (Exit.DONE, answer)
    moved = file.rename(key_file(world))
    _, again = document(world, "a", PLAIN)
    assert again["recovery_key"] == {"recipient": recipient_in(moved), "path": None}
    assert not file.exists()


@pytest.mark.parametrize("is_interrupted", [False, True])
def test_the_default_file_is_never_overwritten_and_the_hint_works(world, is_interrupted):
    if is_interrupted:
        world.create("a", has_key=False)
    default_file(world).write_bytes(age.key_file(b"own"))
    type_first(world, "a", refused(world, "a", PLAIN, "file-taken"), PLAIN)
    assert_current(world, "a")
    assert document(world, "a", PLAIN)[1]["recovery_key"]["path"] is None
    assert default_file(world).read_bytes() == age.key_file(b"own")


def test_without_the_default_directory_the_hint_works(world):
    default_file(world).parent.rmdir()
    type_first(world, "a", refused(world, "a", PLAIN, "directory-missing"), PLAIN)
    assert_current(world, "a")


def test_a_key_that_another_command_has_just_written_is_kept(world):
    answers, file = world.net.nodes["a"].proc.answers, default_file(world)
    keygen = answers["age-keygen",]

    def overtaken(call):
        if store.load(world.host("a")) is not None:
            file.write_bytes(b"other")
        return keygen(call)

    answers["age-keygen",] = overtaken
    assert document(world, "a", PLAIN)[0] != Exit.DONE
    assert (file.read_bytes(), recipient_at(world, "a")) == (b"other", None)


@pytest.mark.parametrize("name", "ab")
def test_without_an_option_an_older_mesh_stays_without_a_key(plain, name):
    status, answer = document(plain, name, PLAIN)
    assert (status, answer["recovery_key"]) == (Exit.DONE, None)
    assert not default_file(plain, name).exists()


def test_create_with_an_option_adds_the_key_to_a_mesh_that_has_none(world):
    file = key_file(world)
    world.create("a", has_key=False)
    assert actions(world, f"{WITH_FILE} {file}")[:2] == ["write", "sign-recovery-key"]
    run(world, "a", f"{WITH_FILE} {file}")
    assert_current(world, "a")


def test_a_dry_run_lists_the_steps_of_both_and_writes_nothing(world):
    file = key_file(world)
    *mesh_steps, write, sign = actions(world, PLAIN)
    assert "found-mesh" in mesh_steps
    assert (write, sign, default_file(world).exists()) == ("write", "sign-recovery-key", False)
    assert actions(world, f"{WITH_FILE} {file}") == [*mesh_steps, "write", "sign-recovery-key"]
    assert actions(world, f"{WITH_RECIPIENT} {OWN}") == [*mesh_steps, "sign-recovery-key"]
    assert (file.exists(), store.load(world.host("a"))) == (False, None)


def test_a_second_run_keeps_the_key_also_after_its_file_was_moved_away(world):
    file = key_file(world)
    line = f"{WITH_FILE} {file}"
    first = document(world, "a", line)
    assert document(world, "a", line) == first
    moved = file.rename(key_file(world, "moved.key"))
    status, answer = document(world, "a", line)
    assert (status, file.exists()) == (Exit.DONE, False)
    assert answer["recovery_key"] == {"recipient": recipient_in(moved), "path": None}
    assert_current(world, "a", key=moved)


def test_another_key_is_refused_and_the_hint_replaces_the_key(world):
    run(world, "a", f"{WITH_FILE} {key_file(world)}")
    refused(world, "a", f"{WITH_RECIPIENT} {OWN}", "recovery-key-exists")
    refused(world, "a", f"{WITH_FILE} {key_file(world).parent}", "recovery-key-exists")
    hint = refused(world, "a", f"{WITH_FILE} {own_key(world)}", "recovery-key-exists")
    new = key_file(world, "new.key")
    type_first(world, "a", hint, "mesh recovery-key FILE", new)
    assert recipient_at(world, "a") == recipient_in(new)


def test_a_member_that_may_not_name_the_key_is_refused(plain):
    refused(plain, "b", f"{WITH_FILE} {key_file(plain, on='b')}", "recovery-key-not-senior")


def test_a_file_that_cannot_be_used_is_refused_before_the_mesh_is_created(world):
    refused(world, "a", f"{WITH_FILE} {own_key(world)}", "file-taken")
    refused(world, "a", f"{WITH_FILE} {key_file(world)}/key", "directory-missing")
    assert store.load(world.host("a")) is None


@pytest.mark.parametrize("option", ["", "--dry-run"])
@pytest.mark.parametrize("number", [errno.EROFS, errno.EACCES, errno.ENOSPC])
@pytest.mark.parametrize("is_named", [False, True])
def test_a_directory_that_cannot_be_written_is_refused_before_any_change(
    world, is_named, number, option
):
    command = f"{WITH_FILE} {key_file(world)}" if is_named else PLAIN
    line, before = f"{command} {option}", disk(world, "a")
    world.net.nodes["a"].disk.fail["try_write"] = number
    status, answer = document(world, "a", line)
    assert (status, answer["rule"]) == (Exit.REFUSED, "directory-unwritable")
    assert disk(world, "a") == before


def test_without_age_no_mesh_is_created(world):
    missing = Completed(returncode=encryption.NOT_FOUND, stdout=b"", stderr=b"")
    world.net.nodes["a"].proc.answers |= {("age-keygen",): missing, ("age",): missing}
    refused(world, "a", PLAIN, "age-missing")
    refused(world, "a", f"{WITH_FILE} {key_file(world)}", "age-missing")
    refused(world, "a", f"{WITH_RECIPIENT} {OWN}", "age-missing")
    assert store.load(world.host("a")) is None


@pytest.mark.parametrize("command", [WITH_FILE, WITH_RECIPIENT, "mesh recovery-key"])
def test_a_private_key_on_the_command_line_is_refused_and_not_repeated(world, command):
    private = age.key_file(b"own").decode().split()[-1]
    status, output, errors = typed(world, "a", f"{command} {private}")
    assert status == Exit.USAGE
    assert private not in repr((output, errors))
    assert store.load(world.host("a")) is None


def test_a_public_key_is_not_taken_for_a_file_name(world):
    assert typed(world, "a", f"{WITH_FILE} {OWN}")[0] == Exit.USAGE
    assert store.load(world.host("a")) is None


@pytest.mark.simulated_hours
@pytest.mark.parametrize("is_named", [False, True])
def test_killed_before_any_effect_the_command_completes_when_it_is_run_again(tmp_path, is_named):
    for number in range(300):
        world = one_machine(tmp_path / str(number))
        node, file = world.net.nodes["a"], key_file(world) if is_named else default_file(world)
        line = f"{WITH_FILE} {file}" if is_named else PLAIN
        node.new_life()
        node.effects.crash_at = number
        if not node.dies(lambda: typed(world, "a", line)):  # noqa: B023
            break
        node.new_life()
        if (mesh := store.load(world.host("a"))) and mesh.view.recovery_key is None:
            assert document(world, "a", "mesh invite")[1]["rule"] == "create-unfinished"
        run(world, "a", line)
        assert not world.host("a").paths.key_due.exists()
        assert len(world.loaded("a").roster.bodies(RecoveryKey)) == 1
        assert_current(world, "a", key=file)
        copies = [path for path in file.parent.iterdir() if path.read_bytes() == file.read_bytes()]
        assert copies == [file]
    assert 30 < number < 299
