"""Whether another member has stored the key of the signer's newest root, in encrypted form.

keel.mesh.recovery.signer_escrow makes the copy, and asks the members whether they have stored it.
The signer keeps a positive answer as a note: the file `copied` in the root's directory.

Invariants:
(B1) A root is noted as copied only after another member has reported a file with the root's key.
(B2) The note names the recovery key that opens the copy. A new recovery key makes the note invalid.
"""

from contextlib import suppress
from pathlib import Path

from keel.mesh.etcd.rotation.phases import COPY
from keel.mesh.etcdpki import certs
from keel.mesh.etcdstate import signer
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.members import Member
from keel.mesh.membership.records import RecoveryKey
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.results.errors import StateCorrupt
from keel.results.outcome import Waiting


def keepers(node: Node) -> list[Member]:
    """Return the other members that can store a copy.

    A member without a self record has not finished its join, and the signer must not wait for it.
    """
    return [member for member in store.others(node) if member.self_record is not None]


def uncopied(state: State) -> int | None:
    """Return the number of the newest root, if only this signer is known to have the root's key."""
    host, key, record = state.host, state.node.view.recovery_key, state.signing_record
    if key is None or state.authority is None or not keepers(state.node):
        return None
    number = 1 if record is None else certs.generation_of(signer.roots(record)[0])
    with suppress(StateCorrupt):  # The next pass replaces a damaged note.
        if host.files.read(_note_path(host, number)) == key.key.encode():
            return None
    has_key = host.files.exists(host.paths.generation(number) / "root.key")
    return number if has_key else None


def until_copied(state: State) -> tuple[Waiting, ...]:
    """Return what the newest root is waiting for, before it may sign in a rotation."""
    number = uncopied(state)
    if number is None:
        return ()
    why = f"no other member has stored the encrypted key of root g{number} yet"
    return (Waiting(what=COPY, waiting_for="another member", why=why),)


def note_copied(host: Host, number: int, key: RecoveryKey) -> None:
    """Note that another member has a file with this root's key, which `key` opens (B1, B2)."""
    with store.locked(host):
        # The root's directory is gone if another member has become the signer in the meantime.
        if host.files.exists(host.paths.generation(number)):
            host.files.write(_note_path(host, number), key.key.encode())


def _note_path(host: Host, number: int) -> Path:
    return host.paths.generation(number) / "copied"
