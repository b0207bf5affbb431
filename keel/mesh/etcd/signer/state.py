"""Collects, stages and installs the signer's files: the roots' keys, the ledger and the logs.

Invariants:
* Staged files are installed only after the signing record names this node.
* (K1) Signing is suspended before the first file is installed. The node signs only after it has
  caught up (keel.mesh.etcd.signer.catch_up).
* (K2) The staged copy is removed last, and the node does not sign while that copy exists. So the
  next pass repeats an interrupted installation.
* A staged file can only have one of the signer's file names, so it cannot overwrite other state.
* (K3) Staged keys are removed after an hour if no signing record names this node.
"""

import hashlib
import re
from datetime import datetime, timedelta
from pathlib import Path

from msgspec import Struct, structs

from keel import codec, rule_names
from keel.errors import PkiRejected, Refused
from keel.mesh.etcd.ca import stale_signer
from keel.mesh.etcdpki import certs
from keel.mesh.etcdpki.ledger import Ledger, read_ledger, readable_lines
from keel.mesh.etcdstate import files, lost_records
from keel.mesh.membership.records import SignerCopy
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.types import MeshId, RecordHash, Secret, SigningKey

MAX_BYTES = 96 << 20  # room for a ledger of 64 MiB in base64
STAGED_FOR = timedelta(hours=1)
LOGS = ("grants.jsonl", "formation.json", "growth.json")
KEYS = re.compile(r"roots/g([1-9][0-9]{0,5})/root\.(pem|key)")


class SignerFile(Struct, frozen=True, kw_only=True):
    name: str  # relative to /var/lib/keel/etcd
    data: bytes

    def __post_init__(self) -> None:
        if self.name not in LOGS and not KEYS.fullmatch(self.name):
            raise ValueError("the name is not one of the signer's files")


class SignerState(Struct, frozen=True, kw_only=True):
    mesh: MeshId
    signer: SigningKey  # the previous signer
    time: datetime
    files: tuple[SignerFile, ...]

    def __repr__(self) -> str:  # leaves out the keys
        return f"SignerState(mesh={self.mesh!r})"


def collect(host: Host, node: Node, directory: Path | None = None) -> SignerState:
    """Read this signer's files, or the files in a copy of another signer's /var/lib/keel/etcd."""
    directory = directory or host.paths.etcd
    generations = host.files.names(directory / "roots")
    roots = [f"roots/{name}/{file}" for name in generations for file in ("root.pem", "root.key")]
    present = [
        SignerFile(name=name, data=raw)
        for name in (*LOGS, *filter(KEYS.fullmatch, roots))
        if (raw := host.files.read(directory / name, max_bytes=files.MAX_LEDGER_BYTES)) is not None
    ]
    return SignerState(mesh=node.mesh, signer=node.key, time=host.clock.now(), files=tuple(present))


def parse(raw: bytes) -> SignerState:
    return codec.loads(SignerState, raw, max_bytes=MAX_BYTES)


def digest(state: SignerState) -> RecordHash:
    return RecordHash(hashlib.sha256(codec.dumps(state.files)).hexdigest())


def authority_of(state: SignerState, generation: int) -> certs.Authority | None:
    """Return the root with this number and its key, if the files contain both."""
    data = {file.name: file.data for file in state.files}
    pem, key = (data.get(f"roots/g{generation}/root.{suffix}") for suffix in ("pem", "key"))
    if pem is None or key is None:
        return None
    try:
        return certs.parse_authority(pem, Secret(key))
    except PkiRejected as error:
        why = f"root g{generation} in the signer's files is damaged: {error.summary()}"
        raise Refused(
            rule_names.SIGNER_STATE, why, "use another copy of the signer's files"
        ) from error


def ledger_of(host: Host, state: SignerState) -> Ledger:
    data = {file.name: file.data for file in state.files}
    return read_ledger(host.paths.ledger, data.get(host.paths.ledger.name))


def with_own_ledger(host: Host, state: SignerState) -> SignerState:
    """Add the lines that only this node's ledger has, for a signer that opens a copy of its files.

    Those certificates could otherwise never be revoked.
    """
    name = host.paths.ledger.name
    others = tuple(file for file in state.files if file.name != name)
    copied = b"".join(file.data for file in state.files if file.name == name)
    own = host.files.read(host.paths.ledger, max_bytes=files.MAX_LEDGER_BYTES) or b""
    lines = dict.fromkeys((readable_lines(copied) + readable_lines(own)).splitlines(keepends=True))
    return structs.replace(state, files=(SignerFile(name=name, data=b"".join(lines)), *others))


def authorities(state: SignerState) -> tuple[certs.Authority, ...]:
    """Return every root whose key the files contain, the newest first."""
    numbers = {int(number) for file in state.files for number, _ in KEYS.findall(file.name)}
    roots = (authority_of(state, number) for number in sorted(numbers, reverse=True))
    return tuple(filter(None, roots))


def install(host: Host) -> None:
    """Install the staged files, if there are any (K1, K2). The caller holds the lock."""
    state = _load_staged(host)
    if state is None:
        return
    # The node must catch up before it signs.
    stale_signer.suspend_signing(host, giver=state.signer)
    for file in state.files:  # The keys come last.
        target = host.paths.etcd / file.name
        host.files.make_dir(target.parent)
        host.files.write(target, file.data)
    _note_outdated(host, state)
    host.files.remove(host.paths.signer_state)


def _note_outdated(host: Host, state: SignerState) -> None:
    """Files that no signer handed over must match the newest copy for the recovery key, if any."""
    restored, copies = files.load_restored(host), store.require(host).roster.bodies(SignerCopy)
    newest = max(copies, key=lambda copy: (copy.time, copy.counter), default=None)
    if restored and restored.giver is None and newest and newest.content != digest(state):
        lost_records.note(host, newest.ed25519)


def discard_expired(host: Host) -> None:
    """Remove staged keys for which no signing record arrived in time (K3)."""
    state = _load_staged(host)
    if state is not None and host.clock.now() - state.time > STAGED_FOR:
        host.files.remove(host.paths.signer_state)


def _load_staged(host: Host) -> SignerState | None:
    raw = host.files.read(host.paths.signer_state, max_bytes=MAX_BYTES)
    with files.parsing(host.paths.signer_state):
        return None if raw is None else parse(raw)
