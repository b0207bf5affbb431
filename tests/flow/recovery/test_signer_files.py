"""Every command that reads the signer's keys takes the recovery key, an export and a directory."""

import re
import shutil

import pytest

from keel.mesh.etcdstate.state import State
from keel.mesh.recovery.signer_files import open_from
from keel.mesh.replace import signer_role
from keel.results.errors import Refused
from tests.cli.test_passphrase import fifo
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.etcd.signer.move_and_replace_kit import WORDS, export, rounds, signs_for_all
from tests.flow.replace.replace_kit import die, disk_of, key, machines, run, three
from tests.raises import raises

world = given(three)

TAKE_OVER = "mesh etcd signer replace --from"


def backup(world):
    return shutil.copytree(disk_of(world, "a"), world.net.nodes["b"].root / "backup", symlinks=True)


def exported(world):
    words = world.net.nodes["b"].root / "words"
    words.write_bytes(WORDS.reveal())
    words.chmod(0o600)
    return f"{export(world)} --passphrase-file {words}"


SOURCES = [key, backup, pytest.param(exported, marks=pytest.mark.simulated_hours)]


@pytest.mark.simulated_hours
@pytest.mark.parametrize("source", SOURCES)
def test_another_member_takes_over_with_the_same_root(world, source):
    roots, path = State(world.host("b")).roots, source(world)
    die(world, "a")
    assert run(world, "b", f"{TAKE_OVER} {path}") == "Made this node the signer instead of a."
    rounds(world, "bc")
    signs_for_all(world, "b", "bc")
    assert State(world.host("b")).roots == roots


@pytest.mark.parametrize("source", SOURCES)
def test_a_replacement_keeps_the_root(world, source):
    roots, path = State(world.host("b")).roots, source(world)
    die(world, "a")
    run(world, "b", f"mesh replace a --key {key(world)} --yes --from {path}")
    assert State(world.host("b")).authority.certificate == roots[0]


@pytest.mark.parametrize("source", SOURCES)
def test_a_program_gets_a_certificate_while_the_signer_is_off(world, source):
    path, out = source(world), world.net.nodes["b"].root / "rescue"
    die(world, "a")
    run(world, "b", f"mesh etcd credentials rescue --out {out} --bundle {path}")
    assert len(list(out.iterdir())) == 3


@pytest.mark.simulated_hours
def test_a_second_takeover_does_not_displace_the_first(world):
    die(world, "a")
    run(world, "b", f"{TAKE_OVER} {key(world)}")
    status, error = document(world, "c", f"{TAKE_OVER} {key(world)}")
    assert (status, error["rule"]) == (3, "signer-newer")


@pytest.mark.simulated_hours
def test_a_signer_that_was_replaced_during_its_prompt_does_not_take_its_role_back(world):
    host = world.host("a")
    shutil.rmtree(host.paths.roots)

    def open_slowly():
        opened = open_from(host, key(world), None)
        die(world, "a")
        run(world, "b", f"{TAKE_OVER} {key(world)}")
        world.boot("a")
        world.sync("a")
        return opened

    with raises(Refused, "signer-newer"):
        signer_role.take(host, world.loaded("a"), open_slowly)


@pytest.mark.parametrize("line", ["signer", "credentials shop --owner nobody"])
def test_the_hint_beside_a_silent_signer_works_with_the_recovery_key(world, line, monkeypatch):
    monkeypatch.chdir(world.net.nodes["b"].root)
    die(world, "a")
    hint = typed(world, "b", f"mesh etcd {line}")[2][-1]
    (command,) = re.findall("`keel (.*)`", hint)
    run(world, "b", command.replace("FILE", str(key(world))))


def test_the_recovery_key_in_from_needs_no_second_option(world):
    die(world, "a")
    run(world, "b", f"mesh replace a --yes --from {key(world)}")
    assert world.loaded("b").view.named("a") == ()


def test_the_recovery_key_may_come_through_a_pipe(world):
    pipe = world.net.nodes["b"].root / "pipe"
    die(world, "a")
    with fifo(pipe, key(world).read_bytes()):
        run(world, "b", f"{TAKE_OVER} {pipe}")


def test_another_file_is_refused_with_the_recovery_key_as_the_first_advice(world):
    notes = world.net.nodes["b"].root / "notes"
    notes.write_text("The key is in the safe.\n")
    die(world, "a")
    before = machines(world)
    status, error = document(world, "b", f"{TAKE_OVER} {notes}")
    assert (status, error["rule"]) == (3, "signer-state")
    assert error["remedy"].startswith("name the mesh's recovery key, ")
    assert machines(world) == before
