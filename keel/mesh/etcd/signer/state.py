"""Collects, stages and installs the signer's files: the roots' keys, the ledger and the logs.

Invariants:
* Staged files are installed only after the signing record names this node.
* (K1) Signing is suspended before the first file is installed. The node signs only after it has
  caught up (keel.mesh.etcd.signer.catch_up).
* (K2) The staged copy is removed last, and the node does not sign while that copy exists. So the
  next pass repeats an interrupted installation.
* A staged file can only have one of the signer's file names, so it cannot overwrite other state.
* (K3) Staged keys are removed after an hour if no signing record names this node.
* (K4) After a takeover the ledger is doubtful (keel.mesh.etcdstate.lost_records), unless the files
  match the newest copy for the recovery key. A signer that gets its own key back keeps the lines
  of its ledger, and its doubt.
"""

import hashlib
import re
from contextlib import suppress
from datetime import datetime, timedelta
from pathlib import Path

from msgspec import Struct, structs

from keel.formats import codec
from keel.mesh.etcd.ca import stale_signer
from keel.mesh.etcdpki import certs
from keel.mesh.etcdpki.ledger import Ledger, read_ledger, readable_lines
from keel.mesh.etcdstate import files, lost_records
from keel.mesh.etcdstate.bootstraps import BootstrapLog
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.records import SignerCopy
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.results import rule_names
from keel.results.errors import PkiRejected, Refused, StateCorrupt
from keel.values.types import MeshId, RecordHash, Secret, SigningKey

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
    return read_ledger(host.paths.ledger, _content(state, host.paths.ledger))


def with_own_ledger(host: Host, state: SignerState) -> SignerState:
    """Add the lines that only this node's ledger has, for a signer that opens a copy of its files.

    Those certificates could otherwise never be revoked.
    """
    ledger = host.paths.ledger
    both = readable_lines(_content(state, ledger) or b"") + readable_lines(_own_ledger(host))
    return _with_file(state, ledger, b"".join(dict.fromkeys(both.splitlines(keepends=True))))


def for_takeover(current: State, state: SignerState, *, is_own: bool) -> SignerState:
    """Return the files to stage, if no signer has handed them over (K4).

    `is_own` says that this node is already the signer, and has only lost the root's key.
    """
    host, path = current.host, current.host.paths.bootstrap_log
    copies = current.node.roster.bodies(SignerCopy)
    newest = max(copies, key=lambda copy: (copy.time, copy.counter), default=None)
    is_doubtful = newest is None or newest.content != digest(state)
    if is_own:
        own = _own_ledger(host)
        is_doubtful |= lost_records.is_doubtful(current) or readable_lines(own) != own
        state = with_own_ledger(host, state)
    if not is_doubtful:
        return state
    log = BootstrapLog()
    with suppress(StateCorrupt):  # The catch-up rebuilds the log.
        log = codec.read_state(BootstrapLog, path, _content(state, path)) or log
    return _with_file(state, path, codec.dumps(lost_records.with_doubt(current, log)))


def _own_ledger(host: Host) -> bytes:
    return host.files.read(host.paths.ledger, max_bytes=files.MAX_LEDGER_BYTES) or b""


def _content(state: SignerState, log: Path) -> bytes | None:
    return next((file.data for file in state.files if file.name == log.name), None)


def _with_file(state: SignerState, log: Path, data: bytes) -> SignerState:
    others = (file for file in state.files if file.name != log.name)
    return structs.replace(state, files=(SignerFile(name=log.name, data=data), *others))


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
    host.files.remove(host.paths.signer_state)


def discard_expired(host: Host) -> None:
    """Remove staged keys for which no signing record arrived in time (K3)."""
    state = _load_staged(host)
    if state is not None and host.clock.now() - state.time > STAGED_FOR:
        host.files.remove(host.paths.signer_state)


def _load_staged(host: Host) -> SignerState | None:
    raw = host.files.read(host.paths.signer_state, max_bytes=MAX_BYTES)
    with files.parsing(host.paths.signer_state):
        return None if raw is None else parse(raw)
