"""`keel mesh recovery-key`."""

import base64
import stat

import pytest

from keel.mesh.etcd.backup import encryption
from keel.mesh.membership.records import (
    KINDS,
    RECOVERY_KEY,
    RecoveryKey,
)
from keel.mesh.recovery import key as recovery_key
from keel.ports import Completed
from keel.results.errors import Exit
from tests.cases import cases
from tests.fakes import age
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.growing import three_in_a_cluster
from tests.flow.recovery.key_kit import (
    assert_current,
    disk,
    key_file,
    keyed_cluster,
    keyed_mesh,
    recipient_at,
    recipient_in,
    refused,
    stored,
    type_first,
)
from tests.flow.threats.threats_kit import run, three_without_etcd

pytestmark = pytest.mark.simulated_hours

plain = given(three_without_etcd, has_key=False)
cluster = given(three_in_a_cluster, has_key=False)
mesh = given(keyed_mesh)
world = given(keyed_cluster)

COMMAND = "mesh recovery-key"
OWN = age.recipient_of(b"own")


def own_key(world):
    file = key_file(world, "own.key")
    file.write_bytes(age.key_file(b"own"))
    return file


def works(world, name, file):
    return typed(world, name, f"{COMMAND} --check {file}")[0] == Exit.DONE


# --- the first key


def test_the_command_writes_a_key_and_waits_until_every_member_can_use_it(cluster):
    file = key_file(cluster)
    cluster.net.clock.after(2.0, cluster.settle)
    assert typed(cluster, "a", f"{COMMAND} {file}") == (
        Exit.DONE,
        f"Created the recovery key of the mesh in {file}.",
        [f"keel: hint: copy {file} to a safe place outside the mesh, then delete it here"],
    )
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    assert {recipient_at(cluster, name) for name in "abc"} == {recipient_in(file)}
    assert_current(cluster, "abc")


def test_a_member_that_was_off_is_named_and_gets_the_files_later(plain):
    file = key_file(plain)
    plain.off("c")
    plain.net.clock.after(25.0, plain.settle)
    status, answer = document(plain, "a", f"{COMMAND} {file}")
    assert (status, answer["schema"]) == (Exit.DONE, "keel.recovery-key/1")
    assert (answer["created"], answer["not_reached"]) == (True, ["c"])
    assert (answer["path"], answer["recipient"]) == (str(file), recipient_in(file))
    plain.boot("c")
    plain.settle()
    assert stored(plain, "c") == stored(plain, "a") != set()


def test_a_second_run_changes_nothing(mesh):
    file, before = key_file(mesh), disk(mesh, "a")
    content = file.read_bytes()
    _, output, _ = typed(mesh, "a", f"{COMMAND} {file}")
    assert output == "Nothing to do: this key is already the recovery key of the mesh."
    assert (file.read_bytes(), disk(mesh, "a")) == (content, before)


def test_a_dry_run_lists_the_steps_and_writes_nothing(plain):
    file, before = key_file(plain), disk(plain, "a")
    status, output, _ = typed(plain, "a", f"{COMMAND} {file} --dry-run")
    assert status == Exit.DONE
    assert f"write a new private key to {file}" in output
    _, output, _ = typed(plain, "a", f"{COMMAND} --recipient {OWN} --dry-run")
    assert "make the given key the recovery key of the mesh" in output
    assert "private key" not in output
    assert not file.exists()
    assert disk(plain, "a") == before


def test_killed_before_any_effect_the_command_completes_when_it_is_run_again(tmp_path):
    """The last effects only wait for the members."""
    for number in range(200):
        world = three_in_a_cluster(tmp_path / str(number), has_key=False)
        node, file = world.net.nodes["a"], key_file(world)
        line = f"{COMMAND} {file}"
        node.new_life()
        node.effects.crash_at = number
        assert node.dies(lambda: typed(world, "a", line))  # noqa: B023
        has_sent = recipient_at(world, "b") and recipient_at(world, "c")
        node.new_life()
        if recipient_at(world, "a"):
            recovery_key.unlock(node.host, world.loaded("a"), file)
        world.net.clock.after(2.0, world.settle)
        run(world, "a", line)
        assert len(world.loaded("b").roster.bodies(RecoveryKey)) == 1
        world.tend("a")
        assert_current(world, "ab")
        copies = [path for path in file.parent.iterdir() if path.read_bytes() == file.read_bytes()]
        assert copies == [file]
        if has_sent:
            break
    assert 15 < number < 199


def test_the_operator_s_own_key_is_used_with_recipient(plain):
    status, output, notes = typed(plain, "a", f"{COMMAND} --recipient {OWN}")
    assert (status, output) == (Exit.DONE, "Made your key the recovery key of the mesh.")
    assert stored(plain, "b") == stored(plain, "a")
    file = own_key(plain)
    output = type_first(plain, "c", notes[-1], COMMAND, file)
    assert output == f"{file} is the recovery key of this mesh."


def test_a_backup_key_never_becomes_the_recovery_key(cluster):
    file = own_key(cluster)
    spec = cluster.net.nodes["a"].paths.spec
    spec.write_text(f"{spec.read_text()}backup: {{recipient: {OWN}}}\n")
    cluster.timers()
    refused(cluster, "a", f"{COMMAND} {file}", "file-taken")
    assert document(cluster, "a", f"{COMMAND} --check {file}")[1]["rule"] == "no-recovery-key"
    assert stored(cluster, "a") == set()
    run(cluster, "a", f"{COMMAND} {key_file(cluster)}")
    assert not works(cluster, "a", file)


def test_no_private_key_is_in_a_file_an_argument_or_the_output(world):
    old, new = key_file(world), key_file(world, "new.key", on="b")
    secrets = [*_secrets(world, old)]
    lines = (f"{COMMAND} {new} --replace --key {old}", f"{COMMAND} --check {new}", "mesh log")
    seen = []
    for line in lines:
        seen.append(repr(typed(world, "b", line)).encode())
        world.timers()
    secrets += _secrets(world, new)
    for name, node in world.net.nodes.items():
        paths = set(node.root.rglob("*")) - {old, new}
        seen += [path.read_bytes() for path in paths if path.is_file()]
        seen.append(repr(([call.argv for call in node.proc.calls], node.console.said)).encode())
        (root_key,) = world.host("a").paths.roots.glob("*/root.key")
        holders = [
            path for path, data in disk(world, name).items() if root_key.read_bytes() in data
        ]
        assert holders == ([root_key] if name == "a" else [])
    everything = b"\n".join(seen)
    for secret in secrets:
        for form in (secret, secret.hex().encode(), secret.hex().upper().encode()):
            assert form not in everything
        assert base64.b64encode(secret).rstrip(b"=") not in everything


def _secrets(world, file):
    host, node = world.host("b"), world.loaded("b")
    keys = recovery_key.unlock(host, node, file)
    encrypted = host.paths.recovery / node.view.recovery_key.seed.digest
    return (
        file.read_text().partition(age.PRIVATE)[2].strip().encode(),
        encryption.decrypt_secret(host, encrypted, file).reveal(),
        keys.signing.seed.reveal(),
        keys.sealing.private.reveal(),
    )


# --- --check


def test_check_opens_the_signer_s_keys_on_any_member_and_changes_nothing(world):
    world.off("a")
    before = disk(world, "c")
    status, output, _ = typed(world, "c", f"{COMMAND} --check {key_file(world)}")
    assert status == Exit.DONE
    assert output.splitlines()[1].startswith("The key opens the signer's keys as of 20")
    _, answer = document(world, "c", f"{COMMAND} --check {key_file(world)}")
    assert answer["schema"] == "keel.recovery-check/1"
    assert answer["signer_copy"].endswith("Z")
    assert disk(world, "c") == before


def test_check_works_on_a_member_that_runs_no_etcd(world):
    world.admit("x", mode="local")
    world.timers()
    assert works(world, "x", key_file(world))


@cases(
    "content, problem",
    {
        "another-key": (age.key_file(b"own"), "is not the recovery key of this mesh"),
        "no-key": (b"hello\n", "contains no usable private key"),
        "no-file": (None, "no such file"),
    },
)
def test_check_refuses_a_wrong_file_and_names_the_right_key(mesh, content, problem):
    file = key_file(mesh, "wrong.key")
    if content:
        file.write_bytes(content)
    status, _, (error, hint) = typed(mesh, "b", f"{COMMAND} --check {file}")
    assert status != Exit.DONE
    assert problem in error
    assert recipient_at(mesh, "b") in hint


def test_without_the_seed_the_key_works_once_another_member_is_online(mesh):
    for name in "ab":
        mesh.off(name)
    (seed,) = mesh.host("c").paths.recovery.iterdir()
    seed.unlink()
    _, answer = document(mesh, "c", f"{COMMAND} --check {key_file(mesh)}")
    assert answer["rule"] == "recovery-file-missing"
    mesh.boot("b")
    mesh.sync("b")
    run(mesh, "c", f"{COMMAND} --check {key_file(mesh)}")


# --- --replace


def test_the_senior_member_replaces_a_lost_key(world):
    old, new = key_file(world), key_file(world, "new.key")
    hint = refused(world, "a", f"{COMMAND} {new}", "recovery-key-exists")
    type_first(world, "a", hint, COMMAND)
    assert "--replace" in hint
    _, output, _ = typed(world, "a", f"{COMMAND} {new} --replace --dry-run")
    assert "instead of the current key" in output
    run(world, "a", f"{COMMAND} {new} --replace")
    assert_current(world, "abc", key=new)
    assert not works(world, "c", old)


def test_any_member_replaces_the_key_with_the_current_key(world):
    old, new = key_file(world), key_file(world, "new.key", on="c")
    hint = refused(world, "c", f"{COMMAND} {new} --replace", "recovery-key-not-senior")
    assert hint == "run this command on a, or add --key with the current recovery key"
    refused(world, "c", f"{COMMAND} {new} --replace --key {own_key(world)}", "recovery-key-wrong")
    assert not new.exists()
    line = f"{COMMAND} {new} --replace --key {old}"
    run(world, "c", line)
    assert_current(world, "abc", key=new)
    assert typed(world, "c", line)[1].startswith("Nothing to do")


def test_the_key_is_not_handed_over_while_the_signer_is_offline(world):
    world.off("a")
    new = key_file(world, "new.key", on="b")
    line = f"{COMMAND} {new} --replace --key {key_file(world)}"
    hint = refused(world, "b", line, "recovery-key-no-signer")
    type_first(world, "b", hint.replace("FILE`", "FILE --yes`"), "mesh replace")
    run(world, "b", line)
    world.timers("b", "c")
    assert_current(world, "bc", signer="b", key=new)


def test_a_key_that_is_created_meanwhile_is_not_replaced_silently(plain):
    node = plain.net.nodes["a"]

    def overtaken(call):
        run(plain, "a", f"{COMMAND} --recipient {OWN}")
        return age.key_file(b"late")

    node.proc.answers["age-keygen",] = overtaken
    _, answer = document(plain, "a", f"{COMMAND} {key_file(plain)}")
    assert answer["rule"] == "recovery-key-overtaken"
    assert recipient_at(plain, "a") == OWN
    log = type_first(plain, "a", answer["remedy"], "mesh log")
    assert "a created the current recovery key" in log


def test_after_too_many_keys_another_member_creates_the_next(mesh):
    for number in range(1, KINDS[RECOVERY_KEY].per_signer):
        recipient = age.recipient_of(b"own" if number == 15 else bytes(number))
        recovery_key.create(mesh.host("a"), None, recipient, replace=True, old_key=None)
    new = key_file(mesh, "new.key", on="b")
    line = f"{COMMAND} {new} --replace"
    assert "on another member, with --key" in refused(mesh, "a", line, "recovery-key-too-many")
    mesh.sync("b")
    run(mesh, "b", f"{line} --key {own_key(mesh)}")
    assert works(mesh, "a", new)


# --- other refusals


def test_only_the_senior_member_creates_the_first_key(plain):
    plain.admit("x", mode="cloud")
    file = key_file(plain, on="b")
    line = f"{COMMAND} {file}"
    assert refused(plain, "c", line, "recovery-key-not-senior") == "run this command on a"
    run(plain, "a", "mesh remove c")
    run(plain, "a", "mesh leave --yes")
    assert refused(plain, "x", line, "recovery-key-not-senior") == "run this command on b"
    run(plain, "b", line)
    assert works(plain, "x", file)


def test_a_missing_directory_is_refused(plain):
    refused(plain, "a", f"{COMMAND} {key_file(plain)}/key", "directory-missing")


def test_without_age_nothing_is_written(plain):
    missing = Completed(returncode=encryption.NOT_FOUND, stdout=b"", stderr=b"")
    plain.net.nodes["a"].proc.answers["age-keygen",] = missing
    _, answer = document(plain, "a", f"{COMMAND} {key_file(plain)}")
    assert answer["rule"] == "age-missing"
    assert (key_file(plain).exists(), recipient_at(plain, "a")) == (False, None)


def test_a_key_without_a_public_part_is_not_written(plain):
    plain.net.nodes["a"].proc.answers["age-keygen",] = b"AGE-SECRET-KEY-1SECRET\n"
    status, _, errors = typed(plain, "a", f"{COMMAND} {key_file(plain)}")
    assert status != Exit.DONE
    assert "age-keygen printed no public key" in errors[0]
    assert not key_file(plain).exists()


@cases(
    "options, problem",
    {
        "nothing": ("", "give exactly one"),
        "two": (f"/key --recipient {OWN}", "give exactly one"),
        "check-and-replace": ("--check /key --replace", "cannot be combined"),
        "key-alone": ("/new --key /old", "only be used with --replace"),
        "private": ("--recipient AGE-SECRET-KEY-1SECRET", "this is a private key"),
        "damaged": (f"--recipient {OWN[:-1]}", "typing error"),
        "backup-key": (f"--recipient {'AQEB' * 10}AQE=", "must be an age key"),
    },
)
def test_wrong_options_are_a_usage_error(plain, options, problem):
    status, _, errors = typed(plain, "a", f"{COMMAND} {options}")
    assert status == Exit.USAGE
    assert problem in errors[0]
    assert "1SECRET" not in "".join(errors)


# --- files that cannot become the key


def test_a_replaced_key_file_never_becomes_the_key_again(mesh):
    assert typed(mesh, "a", f"{COMMAND} --recipient {OWN} --replace")[0] == Exit.DONE
    refused(mesh, "a", f"{COMMAND} {key_file(mesh)} --replace", "file-taken")
    assert recipient_at(mesh, "a") == OWN


def test_replace_with_the_current_file_says_how_to_get_a_new_key(mesh):
    status, output, errors = typed(mesh, "a", f"{COMMAND} {key_file(mesh)} --replace")
    assert (status, output.partition(":")[0]) == (Exit.DONE, "Nothing to do")
    assert errors[-1].endswith("name a file that does not exist")


def test_a_file_that_has_lost_its_private_key_is_refused(mesh):
    header, *_ = key_file(mesh).read_text().splitlines()
    file = key_file(mesh, "cut.key")
    file.write_text(f"{header}\n# public key: {OWN}\n")
    refused(mesh, "a", f"{COMMAND} {file} --replace", "file-taken")


def test_a_directory_is_refused_like_an_existing_file(mesh):
    refused(mesh, "a", f"{COMMAND} {key_file(mesh).parent} --replace", "file-taken")
