"""A living signer has lost the root's key, and gets it back without the loss of any member."""

import shutil

import pytest

from keel.mesh.etcd.signer import record as signer_record, state as signer_state
from keel.mesh.etcdstate.state import State
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.etcd.signer.move_and_replace_kit import WORDS, export, rounds, signs_for_all
from tests.flow.held import status_json
from tests.flow.replace.replace_kit import (
    command,
    die,
    disk_of,
    follow_next,
    key,
    machines,
    refused,
    replace,
    run,
    three,
    three_and_a_local,
)

world = given(three)
with_a_local = given(three_and_a_local)

REGAIN = "mesh etcd signer replace --from"


def lose_root_key(world):
    shutil.rmtree(world.host("a").paths.roots)


def backup(world):
    return shutil.copytree(disk_of(world, "a"), world.net.nodes["a"].root / "backup", symlinks=True)


def exported(world):
    words = world.net.nodes["a"].root / "words"
    words.write_bytes(WORDS.reveal())
    words.chmod(0o600)
    return f"{export(world)} --passphrase-file {words}"


def refusal(world, line):
    before = machines(world)
    status, error = document(world, "a", line)
    assert status == 3, error
    assert machines(world) == before
    return error


def advises_new_root(world):
    return "revocation-incomplete" in [
        one["code"] for one in status_json(world.host("a"))["advice"]
    ]


def sign_unpublished_record(world, name):
    """That member has taken over, and has lost power before it could tell any other member."""
    files = signer_state.collect(world.host("a"), world.loaded("a"))
    host = world.host(name)
    host.paths.signing.write_bytes(signer_record.draft_takeover(host, world.loaded(name), files))


@pytest.mark.parametrize("source", [key, backup, exported])
def test_the_signer_signs_again_with_the_same_root(world, source):
    roots, path = State(world.host("a")).roots, source(world)
    lose_root_key(world)
    run(world, "a", f"{REGAIN} {path}")
    signs_for_all(world, "a", "abc")
    assert State(world.host("a")).roots == roots
    assert not advises_new_root(world)


def test_the_key_comes_back_beside_its_certificate(world):
    (world.host("a").paths.generation(1) / "root.key").unlink()
    world.tend("a")
    assert REGAIN in str(status_json(world.host("a"))["warnings"])
    run(world, "a", f"{REGAIN} {key(world)}")
    signs_for_all(world, "a", "abc")


@pytest.mark.parametrize(
    "line",
    [
        "mesh etcd signer replace",
        "mesh etcd signer move b",
        "mesh etcd rotate-ca start",
        f"{REGAIN} /",
    ],
)
def test_each_refusal_names_the_command_that_brings_the_key_back(world, line):
    lose_root_key(world)
    hinted = command(refusal(world, line)["remedy"], "mesh etcd signer replace")
    run(world, "a", hinted.replace("PATH", str(key(world))))
    assert State(world.host("a")).authority is not None


def test_the_status_names_only_that_command(world):
    lose_root_key(world)
    world.tend("a")
    warnings = status_json(world.host("a"))["warnings"]
    (hinted,) = {step["command"] for one in warnings for step in one["next"]}
    run(world, "a", hinted.removeprefix("keel ").replace("FILE", str(key(world))))
    assert State(world.host("a")).authority is not None


def test_a_revocation_from_the_signers_own_ledger_needs_no_new_root(world):
    """The copy lacks the certificate, but the signer has lost no line."""
    run(world, "c", f"mesh etcd credentials app --out {world.net.nodes['c'].root / 'app'}")
    serial = State(world.host("a")).ledger.lines[-1].serial
    lose_root_key(world)
    die(world, "c")
    replace(world, "a", "c")
    assert serial in State(world.host("a")).ledger.revoked
    assert not advises_new_root(world)


def test_the_plan_says_that_a_new_credential_needs_its_command_again(world):
    run(world, "c", f"mesh etcd credentials app --out {world.net.nodes['c'].root / 'app'}")
    die(world, "c")
    plan = typed(world, "a", f"mesh replace c --key {key(world)} --dry-run")[1]
    assert "--owner USER --run COMMAND" in plan


def test_a_line_that_cannot_be_read_makes_the_ledger_doubtful(world):
    lose_root_key(world)
    ledger = world.host("a").paths.ledger
    ledger.write_bytes(b"damaged\n" + ledger.read_bytes())
    run(world, "a", f"{REGAIN} {key(world)}")
    rounds(world)
    assert advises_new_root(world)


def test_a_member_with_a_newer_signing_record_prevents_it(world):
    sign_unpublished_record(world, "b")
    lose_root_key(world)
    assert refusal(world, f"{REGAIN} {key(world)}")["rule"] == "signer-newer"
    die(world, "c")
    assert refused(world, "a", f"mesh replace c --key {key(world)}")["rule"] == "signer-newer"


def test_too_few_members_prevent_it(with_a_local):
    world = with_a_local
    lose_root_key(world)
    die(world, "cl")
    assert refused(world, "a", f"mesh replace l --key {key(world)}")["rule"] == "replace-too-few"
    error = refusal(world, f"{REGAIN} {key(world)}")
    assert error["rule"] == "replace-too-few"
    follow_next(world, "a", error)
    assert State(world.host("a")).authority is not None
