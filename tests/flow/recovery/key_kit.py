"""Meshes with a recovery key, and what the tests of that key ask of them."""

import re
import shutil

from keel.mesh.etcd.signer import state as signer_state
from keel.mesh.etcdstate.state import State
from keel.mesh.recovery import files, key as recovery_key, signer_escrow
from tests.flow.arranged import arranged
from tests.flow.commands import document, typed
from tests.flow.growing import three_in_a_cluster
from tests.flow.threats.threats_kit import three_without_etcd


@arranged
def keyed_mesh(scratch):
    """a has admitted b and c, and none of them runs etcd. x is a machine outside the mesh."""
    return _with_key(three_without_etcd(scratch))


@arranged
def keyed_cluster(scratch):
    """a, b and c are voters, and a is the signer."""
    return _with_key(three_in_a_cluster(scratch))


def _with_key(world):
    shutil.copy(world.recovery_key(), key_file(world))
    world.timers(*"abc", seconds=1)
    return world


def key_file(world, name="recovery.key", *, on="a"):
    """A file in the operator's directory. Every node can read it, and only `on` can write it."""
    home = world.net.nodes[on].root / "operator"
    home.mkdir(exist_ok=True)
    return home / name


def recipient_at(world, name):
    key = world.loaded(name).view.recovery_key
    return key and key.recipient


def recipient_in(file):
    return re.search(r"public key: (\w+)", file.read_text())[1]


def stored(world, name):
    """The names of the recovery files on a node."""
    host = world.host(name)
    return set(host.files.names(host.paths.recovery))


def newest(world, name):
    return signer_escrow.newest(State(world.host(name)))


def assert_current(world, names, signer="a", key=None):
    """Each node has only the seed and one copy, and the key opens the signer's present files."""
    present = signer_state.collect(world.host(signer), world.loaded(signer))
    assert any(file.name.endswith("root.key") for file in present.files)
    for name in names:
        state = State(world.host(name))
        wanted = signer_escrow.wanted(state)
        assert stored(world, name) == {ref.digest for ref in wanted}, name
        assert all(files.load(state.host, ref) for ref in wanted), name
        keys = recovery_key.unlock(state.host, state.node, key or key_file(world))
        opened = signer_escrow.open_newest(state, keys)
        assert opened.is_newest, name
        assert (opened.state.signer, opened.state.files) == (present.signer, present.files), name


def disk(world, name):
    """The content of a node's persistent files."""
    root = world.net.nodes[name].root
    return {path: path.read_bytes() for path in (root / "var").rglob("*") if path.is_file()}


def refused(world, name, line, rule):
    """A command and its dry run are refused alike, and change nothing. Returns the hint."""
    before = disk(world, name)
    for option in ("", " --dry-run"):
        _, answer = document(world, name, line + option)
        assert answer.get("rule") == rule, answer
    assert disk(world, name) == before
    return answer["remedy"]


def type_first(world, name, hint, start, file=None):
    """Type the hint's command that starts with these words, with the key in place of FILE."""
    commands = re.findall(r"`keel ([^`]+)`", hint)
    command = next(command for command in commands if command.startswith(start))
    status, output, errors = typed(
        world, name, command.replace("FILE", str(file or key_file(world)))
    )
    assert status == 0, errors
    world.settle()
    return output
