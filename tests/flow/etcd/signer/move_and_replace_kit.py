"""Helpers that test_move_and_replace.py shares with other tests."""

from keel.mesh.etcd.credentials import commands as credential_commands
from keel.mesh.etcd.credentials.commands import ListedProgram
from keel.mesh.etcd.signer import (
    export as signer_export,
    move as signer_move,
)
from keel.mesh.etcdstate import signer
from keel.mesh.etcdstate.state import State
from keel.mesh.recovery.signer_files import open_from
from keel.mesh.replace import signer_role
from keel.values.types import Secret
from tests.flow.commands import typed
from tests.flow.growing import FOUNDERS
from tests.flow.held import crl, failed

WORDS = Secret(b"four random words are easy")


def signers(world, names=FOUNDERS):
    return [name for name in names if State(world.host(name)).authority is not None]


def obeyed(world, name):
    found = signer.signer_member(State(world.host(name), world.loaded(name)))
    return found.display


def rounds(world, names=FOUNDERS, count=2):
    world.timers(*names, seconds=5.0, rounds=count)


def move(world, source, target):
    host, node = world.host(source), world.loaded(source)
    return signer_move.move(host, node, world.member(source, target))


def signs_for_all(world, name, names):
    """Assert that all members accept `name` as the signer, and that it signs and revokes."""
    rounds(world, names, 3)
    assert signers(world, names) == [name]
    for one in names:
        assert obeyed(world, one) == name
        assert failed(world, one) == [], failed(world, one)
    other = next(one for one in names if one != name)
    host, node = world.host(other), world.loaded(other)
    made = credential_commands.provide(host, node, "haproxy", "haproxy", None)
    assert isinstance(made, ListedProgram)
    before = crl(world, name).number
    credential_commands.revoke(host, node, "haproxy")
    assert crl(world, name).number == before + 1


def export(world):
    file = world.net.nodes["a"].root / "signer.export"
    host, node = world.host("a"), world.loaded("a")
    signer_export.export(host, node, file, lambda: WORDS)
    return file


def replace(world, name, file, words=WORDS):
    host = world.host(name)
    signer_role.take(host, world.loaded(name), lambda: open_from(host, file, lambda: words))


def gone(world):
    world.net.nodes["a"].power_off()
    world.kicks.clear()
    world.net.clock.sleep(60)


# --- the command line


def exported(world, name="a"):
    """Run `signer export` as a script would, with the passphrase in a file."""
    root = world.net.nodes[name].root
    (root / "words").write_text("four random words are easy\nand not these\n")
    line = f"mesh etcd signer export {root}/keys --passphrase-file {root}/words"
    return typed(world, name, line)


# --- a certificate from an export, without the signer


def offline(world, name, *options):
    root, place = world.net.nodes["a"].root, world.net.nodes[name].root / "backup"
    line = f"--bundle {root}/keys --passphrase-file {root}/words --out {place}"
    return typed(world, name, " ".join(("mesh etcd credentials backup", line, *options)))
