"""Reading a missing, foreign or damaged state file raises an error with its path."""

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import cast

import pytest

from keel.mesh.etcdstate import files, signer
from keel.mesh.etcdstate.state import State
from keel.mesh.invite.files import load_invites, load_pending_join
from keel.mesh.monitoring.observing import status
from keel.mesh.node import self_record, store
from keel.ports import Files, Host
from keel.results.errors import StateCorrupt
from keel.values.record_types import replace
from tests.flow.arranged import arranged, given
from tests.flow.world import World


@given
@arranged
def world(scratch):
    """a has created a mesh, is the signer, and has an open invite."""
    made = World(scratch)
    made.node("a")
    made.create("a")
    made.invite("a")
    return made


def read_all(host):
    node = store.load(host)
    load_invites(host)
    load_pending_join(host, node.mesh)
    files.load_pinned(host)
    _ = State(host).authority
    signer.signer_epoch(State(host))


class Changing:
    """Files that another process changes just after `place` is listed for the first time."""

    def __init__(self, files, place, change):
        self._files = files
        self._place = place
        self._changes = [change]

    def names(self, path):
        listed = self._files.names(path)
        if path == self._place and self._changes:
            self._changes.pop()()
        return listed

    def __getattr__(self, name):
        return getattr(self._files, name)


def seen_while(world, place, change):
    host = world.host("a")
    return replace(host, files=cast(Files, Changing(host.files, place, change)))


def test_a_record_that_is_replaced_while_it_is_read_is_no_damage(world):
    """This happens if `keel mesh status` runs while a sync stores a newer record."""
    host = world.host("a")

    def says_more():
        self_record.refresh(host, world.spec("a"), world.loaded("a"), lived=1)

    found = store.load(seen_while(world, host.paths.roster, says_more))
    assert found.roster == world.loaded("a").roster
    me = found.view.by_key(found.key)
    assert me.lived == 1


def test_an_invite_that_is_deleted_while_it_is_read_is_no_damage(world):
    host = world.host("a")
    (invite,) = load_invites(host)
    ends = partial(host.files.remove, host.paths.invite(invite.invite))
    assert load_invites(seen_while(world, host.paths.invites, ends)) == ()


class Haunted(Changing):
    """Files whose listing of `place` always includes a file that does not exist."""

    def names(self, path):
        listed = super().names(path)
        return (*listed, GHOST) if path == self._place else listed


GHOST = "0" * 64


def test_a_record_that_is_listed_and_never_there_is_damage(world):
    host = world.host("a")
    haunted = Haunted(host.files, host.paths.roster, lambda: None)
    with pytest.raises(StateCorrupt) as corrupt:
        store.load(replace(host, files=cast(Files, haunted)))
    assert corrupt.value.path == host.paths.roster / GHOST


def gone(path):
    path.unlink()
    return path


def garbled(path):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(b"garbage")
    return path


def misnamed(path):
    return path.rename(path.with_name("0" * 64 if len(path.name) == 64 else "0" * 32 + ".json"))


def forged(path):
    """Damage the signature. The file's name is still the hash of the signed content."""
    raw = path.read_bytes()
    at = raw.index(b'"sig":"') + len(b'"sig":"')
    path.write_bytes(raw[:at] + (b"A" if raw[at : at + 1] != b"A" else b"B") + raw[at + 1 :])
    return path


def a_record(host):
    return host.paths.roster / host.files.names(host.paths.roster)[0]


def an_invite(host):
    return host.paths.invites / host.files.names(host.paths.invites)[0]


def a_pending_join(host):
    return host.paths.pending_join(store.require(host).mesh) / "join.json"


DAMAGE: dict[str, tuple[Callable[[Host], Path], Callable[[Path], Path]]] = {
    "no genesis": (lambda host: host.paths.genesis, gone),
    "no trust store": (lambda host: host.paths.trust, gone),
    "no key": (lambda host: host.paths.wireguard_key, gone),
    "a record under another's name": (a_record, misnamed),
    "a record of a forged signature": (a_record, forged),
    "an invite under another's name": (an_invite, misnamed),
    "window": (lambda host: host.paths.pending_change, garbled),
    "pending join": (a_pending_join, garbled),
    "fingerprint of the root": (lambda host: host.paths.etcd_pinned, garbled),
}


@pytest.mark.parametrize("name", DAMAGE)
def test_a_damaged_file_is_reported_with_its_path_and_the_hint_moves_nothing(world, name):
    """The hint must not advise moving files, because they may include the only root key."""
    host = world.host("a")
    find, spoil = DAMAGE[name]
    path = find(host)
    read_all(host)
    spoiled = spoil(path)
    with pytest.raises(StateCorrupt) as caught:
        read_all(host)
    stopped_at, told = caught.value.path, caught.value.remedy()
    if spoil is not forged:
        assert stopped_at == spoiled
    assert stopped_at.parent == spoiled.parent
    assert f"restore {stopped_at} from a backup, and no other file" in told
    assert "move" not in told


def test_a_root_with_the_wrong_key_is_not_used(world):
    host = world.host("a")
    path = host.paths.generation(1) / "root.key"
    path.write_bytes((host.paths.intermediate(1) / "key.pem").read_bytes())
    with pytest.raises(StateCorrupt) as caught:
        read_all(host)
    assert caught.value.path == path
    assert "key-match" in caught.value.problem


def test_another_record_in_place_of_the_signers_statement_is_rejected(world):
    host = world.host("a")
    host.paths.signer_statement.write_bytes(host.paths.genesis.read_bytes())
    with pytest.raises(StateCorrupt) as caught:
        read_all(host)
    assert caught.value.path == host.paths.signer_statement


def test_a_granted_intermediate_counts_until_the_next_one_is_granted(world):
    """Until a request is granted, the new intermediate's directory has only a key."""
    host = world.host("a")
    files.make_key(host, host.paths.intermediate(2) / "key.pem")
    granted = files.load_intermediate(host)
    assert granted[0] == 1


def test_a_damaged_liveness_file_does_not_stop_the_status(world):
    host = world.host("a")
    garbled(host.paths.liveness)
    assert status.collect(host, world.spec("a")).members == ()
