"""The files that make a node the signer: the roots' keys, the ledger and the cluster's logs.

A new signer stages them in one file, and installs them once the signing record names it. It then
asks the members what was signed meanwhile, like a signer restored from a backup.
"""

import re
from datetime import datetime, timedelta
from pathlib import Path

from msgspec import Struct

from keel import codec
from keel.errors import PkiRejected, Refused
from keel.mesh.etcd.ca import stale_signer
from keel.mesh.etcdpki import certs
from keel.mesh.etcdstate import files
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.types import MeshId, Secret, SigningKey

MAX_BYTES = 96 << 20  # room for a ledger of 64 MiB in base64
STAGED_FOR = timedelta(hours=1)
LOGS = ("grants.jsonl", "formation.json", "growth.json")
KEYS = re.compile(r"roots/g([1-9][0-9]{0,5})/root\.(pem|key)")


class SignerFile(Struct, frozen=True, kw_only=True):
    name: str  # relative to /var/lib/keel/etcd
    data: bytes

    def __post_init__(self) -> None:
        if self.name not in LOGS and not KEYS.fullmatch(self.name):
            raise ValueError("no file of a signer")


class SignerState(Struct, frozen=True, kw_only=True):
    mesh: MeshId
    signer: SigningKey  # the previous signer
    time: datetime
    files: tuple[SignerFile, ...]

    def __repr__(self) -> str:  # without the keys
        return f"SignerState(mesh={self.mesh!r})"


def collect(host: Host, node: Node, directory: Path | None = None) -> SignerState:
    """Read this signer's files, or those in a copy of another's /var/lib/keel/etcd."""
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


def authority_of(state: SignerState, generation: int) -> certs.Authority | None:
    data = {file.name: file.data for file in state.files}
    pem, key = (data.get(f"roots/g{generation}/root.{suffix}") for suffix in ("pem", "key"))
    if pem is None or key is None:
        return None
    try:
        return certs.parse_authority(pem, Secret(key))
    except PkiRejected as error:
        why = f"these are no signer's files: {error.summary()}"
        raise Refused("signer-state", why, "try another copy") from error


def authorities(state: SignerState) -> tuple[certs.Authority, ...]:
    """Every root that has its key, newest first."""
    numbers = {int(number) for file in state.files for number, _ in KEYS.findall(file.name)}
    roots = (authority_of(state, number) for number in sorted(numbers, reverse=True))
    return tuple(filter(None, roots))


def install(host: Host) -> None:
    """Put the staged files, if any, in place. Hold the lock."""
    state = _load_staged(host)
    if state is None:
        return
    stale_signer.suspend_signing(host, giver=state.signer)  # `signer replace` has done so already
    for file in state.files:  # the keys come last: with them this node can sign
        target = host.paths.etcd / file.name
        host.files.make_dir(target.parent)
        host.files.write(target, file.data)
    host.files.remove(host.paths.signer_state)


def discard_expired(host: Host) -> None:
    """Remove staged keys for which no signing record came in time."""
    state = _load_staged(host)
    if state is not None and host.clock.now() - state.time > STAGED_FOR:
        host.files.remove(host.paths.signer_state)


def _load_staged(host: Host) -> SignerState | None:
    raw = host.files.read(host.paths.signer_state, max_bytes=MAX_BYTES)
    with files.parsing(host.paths.signer_state):
        return None if raw is None else parse(raw)
