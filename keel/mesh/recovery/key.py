"""`keel mesh recovery-key`: creates the mesh's recovery key, and unlocks what that key protects.

The operator's key is an age key or an SSH key. It encrypts one random seed, from which two key
pairs follow. One signs removals that count on every member. The signer's files are encrypted to the
other (keel.mesh.recovery.signer_escrow). The roster names both public keys.

Invariants:
* The seed and the private keys that follow from it are never written to a disk unencrypted.
* (K1) The operator's key file is written first, the encrypted seed second, and the record last. So
  the mesh never has a recovery key that nobody can use.
* (K2) Only this command and `keel mesh create` name a recovery key. `backup.recipient` never
  becomes one.
* (K3) A key file that was replaced never becomes the recovery key again, because it may have
  leaked.
"""

import hashlib
import re
from pathlib import Path

from msgspec import Struct

from keel.mesh.channel import broadcast
from keel.mesh.etcd.backup import encryption, key_text
from keel.mesh.etcdstate.remedies import add_key
from keel.mesh.etcdstate.signer import revive_or_replace, signer_member
from keel.mesh.etcdstate.state import State
from keel.mesh.membership import dsse, record_builder
from keel.mesh.membership.key_pairs import KEY_BYTES, SigningPair, WgPair, signing_pair, wg_pair
from keel.mesh.membership.records import KINDS, RECOVERY_KEY, RecoveryKey
from keel.mesh.node import key_file as key_files, removed, store
from keel.mesh.node.store import Node
from keel.mesh.recovery import files, seed_offer
from keel.ports import Host
from keel.results.errors import BadSignature, BadValue, Internal, Refused
from keel.results.remedy import Remedy
from keel.values.types import Secret

_HEADER = "# The recovery key of the keel mesh {mesh}. Keep it outside the mesh.\n"
_PUBLIC_KEY = re.compile(r"^# public key: (age1\w+)$", re.MULTILINE)


class Unlocked(Struct, frozen=True, kw_only=True):
    """The private keys that the operator's key gives access to."""

    signing: SigningPair
    sealing: WgPair


def require(node: Node) -> RecoveryKey:
    if node.view.recovery_key is None:
        raise Refused("no-recovery-key", "this mesh has no recovery key", add_key(node))
    return node.view.recovery_key


def unlock(host: Host, node: Node, key_file: Path, text: Secret | None = None) -> Unlocked:
    """Decrypt the seed with the operator's private key. `text` is its text, if it was read."""
    record = require(node)
    if files.obtain(host, node, record.seed, store.others(node)) is None:
        raise Refused(
            "recovery-file-missing",
            "neither this node nor a reachable member has the file that the recovery key opens",
            "bring another member online, then run this command again. If all members with that"
            ' file are lost, see "All machines are lost" in docs/recovery.md',
        )
    try:
        file = host.paths.recovery / record.seed.digest
        seed = encryption.decrypt_secret(host, file, key_file, text)
    except (BadSignature, BadValue) as error:
        remedy = (
            "copy the mesh's recovery key to this machine, and name that file. Its public key is"
            f" {record.recipient}"
        )
        raise Refused("recovery-key-wrong", _why_wrong(key_file, error), remedy) from error
    return _derive(seed)


def _why_wrong(key_file: Path, error: BadSignature | BadValue) -> str:
    if isinstance(error, BadSignature):
        return f"{key_file} is not the recovery key of this mesh"
    if error.problem == key_text.DAMAGED or key_file.is_dir() or not key_file.exists():
        return error.summary()
    return f"{key_file} contains no usable private key"


def create(
    host: Host, file: Path | None, recipient: str | None, *, replace: bool, old_key: Path | None
) -> bool:
    """Name a recovery key: a new one that is written to `file`, or the given `recipient`. Returns
    False if the mesh already has that key."""
    node = store.require(host)
    removed.refuse_removed(host, node)
    if file is not None:
        recipient = _recipient_of_earlier_run(host, node, file)
    current = node.view.recovery_key
    if current is not None and current.recipient == recipient:
        host.begin()
        return False
    previous = _authorize(host, node, replace=replace, old_key=old_key)
    which = "the given key" if file is None else f"the key in {file}"
    instead = "" if current is None else ", instead of the current key"
    name_key = f"make {which} the recovery key of the mesh{instead}"
    host.begin(
        (recipient is None, "write", str(file), f"write a new private key to {file}"),
        (True, "sign-recovery-key", "this node", name_key),
        (True, "tell-members", "all", "give every member the files that the key opens"),
    )
    if recipient is None:
        assert file is not None  # noqa: S101  # the command requires one of the two
        recipient = _write_key(host, node, file)
    _publish(host, recipient, file, previous, replaces=current)
    return True


def _recipient_of_earlier_run(host: Host, node: Node, file: Path) -> str | None:
    """Return the public key for a file that this command wrote, or None if there is no file.

    Any other file is refused (K2), and so are a damaged file (K1) and a key that was replaced (K3).
    """
    if not host.files.exists(file):
        store.refuse_missing_directory(file)
        return None
    recipient = encryption.age_public_key(host, file) if has_header(host, node, file) else None
    current = node.view.recovery_key
    is_current = current is not None and current.recipient == recipient
    was_used = any(record.recipient == recipient for record in node.roster.bodies(RecoveryKey))
    if recipient is None or (was_used and not is_current):
        store.refuse_existing(host, file)
    return recipient


def has_header(host: Host, node: Node, file: Path) -> bool:
    """Whether keel has written the file as a key for this mesh."""
    header = _HEADER.format(mesh=node.mesh).encode()
    return file.is_file() and host.snapshots.head(file, len(header)) == header


def _authorize(host: Host, node: Node, *, replace: bool, old_key: Path | None) -> Unlocked | None:
    """Refuse unless this node may name the next key. Returns the old key if that is the proof."""
    has_key = node.view.recovery_key is not None
    if has_key and not replace:
        raise Refused(
            "recovery-key-exists",
            "this mesh already has a recovery key",
            "test your key with `keel mesh recovery-key --check FILE`. If that key is lost, run"
            " this command again with --replace",
        )
    own_records = [body for body in node.roster.bodies(RecoveryKey) if body.ed25519 == node.key]
    if len(own_records) >= KINDS[RECOVERY_KEY].per_signer:
        raise Refused(
            "recovery-key-too-many",
            f"this node has created {len(own_records)} recovery keys, which is the limit",
            "run this command on another member, with --key and the current recovery key",
        )
    if old_key is not None:
        previous = unlock(host, node, old_key)
        _refuse_without_signer(host, node)
        return previous
    senior = record_builder.senior_member(node.roster)
    if senior != node.key:
        name = node.name_of(senior)
        otherwise = ", or add --key with the current recovery key" if has_key else ""
        raise Refused(
            "recovery-key-not-senior",
            f"only {name}, the senior member of the mesh, can create a recovery key",
            f"run this command on {name}{otherwise}",
        )
    return None


def _refuse_without_signer(host: Host, node: Node) -> None:
    """Only the signer can encrypt its files to a new key. Until then, the old key is needed."""
    signer = signer_member(State(host, node))
    if signer is None or signer.key == node.key:
        return
    if not broadcast.answered(broadcast.ping(host, node, (signer,))):
        raise Refused(
            "recovery-key-no-signer",
            f"the signer {signer.display} is offline, and cannot encrypt its keys to a new key",
            Remedy.of(revive_or_replace(node.view, signer), "FILE is the current recovery key"),
        )


def _write_key(host: Host, node: Node, file: Path) -> str:
    identity = encryption.new_age_identity(host).reveal()
    public = _PUBLIC_KEY.search(identity.decode())
    if public is None:
        raise Internal("age-keygen printed no public key")
    with store.locked(host):  # A second command may have written its key since the checks.
        store.refuse_existing(host, file)
        host.files.write(file, _HEADER.format(mesh=node.mesh).encode() + identity)
    return public[1]


def _publish(
    host: Host,
    recipient: str,
    file: Path | None,
    previous: Unlocked | None,
    *,
    replaces: RecoveryKey | None,
) -> None:
    seed = Secret(host.random.bytes(KEY_BYTES))
    keys = _derive(seed)
    encrypted = encryption.encrypt_secret(host, seed, recipient)
    seed_offer.send(host, store.require(host), encrypted)
    with store.locked_node(host) as node:  # the lock keeps the tend from pruning the new file
        if node.view.recovery_key != replaces:
            raise Refused(
                "recovery-key-overtaken",
                "another command has just created a recovery key, so this key was not used",
                "run `keel mesh log` to see where that key was created",
            )
        envelope = record_builder.new_recovery_key(
            node.roster,
            node.identity.signing,
            previous.signing if previous else None,
            key=keys.signing.public,
            sealing=keys.sealing.public,
            recipient=recipient,
            seed=files.save(host, encrypted),
            now=host.clock.now(),
        )
        if file is not None:
            key_files.note(host, recipient, file)
        store.merge_locked(host, node, (dsse.encode(envelope),))


def _derive(seed: Secret) -> Unlocked:
    def for_purpose(label: bytes) -> Secret:
        return Secret(hashlib.sha256(b"keel/1 recovery " + label + b"\0" + seed.reveal()).digest())

    return Unlocked(
        signing=signing_pair(for_purpose(b"signing")), sealing=wg_pair(for_purpose(b"sealing"))
    )
