"""Follows the file of the recovery key, until the operator has taken that file off this node.

Only the node that has made the key looks for the file. A key on any other member is a copy. The
other members learn of the file from a word in this node's self record.

Invariants:
* The file counts as gone only after a look has shown that. A look that fails changes nothing.
* Once the file is gone, this node no longer looks for it. A key that the operator brings back for a
  command is a copy, and an idle sync starts no program.
* The private key stays outside the sandbox of keel's units, which hides /root. A transient unit
  looks at the file, and prints only a number.
"""

from pathlib import Path

from keel.mesh.membership.records import RecoveryKey
from keel.mesh.node import launcher, store
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.results.errors import KeelError
from keel.values.record_types import StateRecord

DESCRIPTION = "look for the file of the recovery key"
LOOK_SECONDS = 10.0
COUNT = 'if [ -f "$1" ]; then grep -c -F -e "$2" -- "$1" || [ $? = 1 ]; else echo 0; fi'
"""Prints how many lines of the file $1 have the public key $2. age writes it as a comment."""


class Note(StateRecord, frozen=True, kw_only=True):
    recipient: str
    path: str | None = None  # None once the file is gone.


def note(host: Host, recipient: str, file: Path) -> None:
    """Remember where the key of `recipient` is. The caller holds the lock."""
    host.save(host.paths.key_file_note, Note(recipient=recipient, path=str(file)))


def find(host: Host, node: Node) -> Path | None:
    """Return the key's file if this node has made the key, and still has that file."""
    key = _own_key(node)
    if key is None:
        return None
    noted = _note_about(host, key)
    # Without a note, an earlier release has made the key, or the operator has given a recipient.
    file = host.paths.first_recovery_key if noted is None else noted.path
    return None if file is None or _is_gone(host, Path(file), key) else Path(file)


def sample(host: Host, node: Node) -> bool:
    """Update the note, from which the self record takes its word. Return whether it has changed."""
    key = _own_key(node)
    if key is None:
        return False
    file = find(host, node)
    found = Note(recipient=key.recipient, path=str(file) if file else None)
    if _note_about(host, key) == found:
        return False
    with store.locked_node(host) as current:
        if current.view.recovery_key == key:  # A command may have made a new key.
            store.save_optional(host, host.paths.key_file_note, found)
    return True


def is_noted(host: Host, node: Node) -> bool:
    key = _own_key(node)
    noted = key and _note_about(host, key)
    return bool(noted and noted.path)


def _own_key(node: Node) -> RecoveryKey | None:
    key = node.view.recovery_key
    return key if key is not None and key.ed25519 == node.key else None


def _note_about(host: Host, key: RecoveryKey) -> Note | None:
    noted = store.load_optional(host, Note, host.paths.key_file_note)
    return noted if noted is not None and noted.recipient == key.recipient else None


def _is_gone(host: Host, file: Path, key: RecoveryKey) -> bool:
    argv = launcher.command_line(
        ("/bin/sh", "-c", COUNT, "sh", str(file), key.recipient),
        description=DESCRIPTION,
        seconds=LOOK_SECONDS,
        options=("--pipe",),
    )
    try:
        return host.proc.run(argv, timeout_seconds=LOOK_SECONDS).stdout.strip() == b"0"
    except KeelError as error:
        host.console.say(f"Could not look for {file}: {error.summary()}")
        return False
