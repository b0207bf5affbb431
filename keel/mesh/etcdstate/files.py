"""Reads and writes the files in /var/lib/keel/etcd.

Invariants:
* A `load_` function raises StateCorrupt for a damaged file, and never treats it as empty.
* The key for a certificate request is never overwritten. So a repeated request uses the same key.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import TypeVar

from cryptography import x509
from msgspec import Struct

from keel.formats import codec, old_formats
from keel.mesh import etcdpki
from keel.mesh.channel.worker_api import WorkerRequest
from keel.mesh.etcdpki import Credential, bundle, certs, crls
from keel.mesh.etcdpki.certs import Algorithm, Authority
from keel.mesh.etcdpki.ledger import GrantLine, Ledger, read_ledger
from keel.mesh.etcdstate import Cluster, Failures, Lived, Marker, Queue, Restored, Stage, numbered
from keel.mesh.etcdstate.bootstraps import BootstrapLog
from keel.mesh.etcdstate.learner_log import LearnerLog
from keel.mesh.membership import dsse
from keel.mesh.membership.records import SignerRecord, SigningRecord
from keel.mesh.node import store
from keel.ports import Host
from keel.results.errors import BadValue, PkiRejected, StateCorrupt
from keel.values.record_types import StateRecord
from keel.values.types import Fingerprint, NodeName, Secret, parse_hex

T = TypeVar("T")

MAX_LEDGER_BYTES = 64 << 20


class Leaves(Struct, frozen=True, kw_only=True):
    """This node's member and client certificates, and the number of their directory."""

    number: int
    member: Credential
    client: Credential


class CredentialNote(StateRecord, frozen=True, kw_only=True):
    """credentials/NAME/note.json: a member's record of a program's certificate."""

    since: datetime
    owner: str | None = None  # the local user, or None if the files were exported
    certificate: bytes | None = None
    earlier: tuple[bytes, ...] = ()  # the replaced certificates that had not expired, newest first
    told: str = ""  # the digest of the files for which the program's command last succeeded
    revoked: bool = False  # the revocation was requested, and must still be sent to the signer
    acknowledged: bool = False  # the operator confirmed that the exported files are in use

    @property
    def leaf(self) -> x509.Certificate | None:
        return None if self.certificate is None else certs.parse_certificate(self.certificate)


def prepare(host: Host) -> None:
    host.files.make_dir(host.paths.etcd)


def load_cluster(host: Host) -> Cluster:
    cluster = host.load(Cluster, host.paths.etcd_cluster)
    if cluster is None and host.files.exists(host.paths.disk_counter):
        raise StateCorrupt(host.paths.etcd_cluster, "missing, although etcd has run on this node")
    return cluster or Cluster()


def load_record(host: Host) -> bytes | None:
    """Return the envelope of the newest cluster record."""
    return _load_envelope(host, host.paths.etcd_record)


def load_roots(host: Host) -> tuple[x509.Certificate, ...]:
    """Return the trusted roots. There are none before the first grant."""
    return _parse(host, host.paths.etcd_trust, bundle.parse_bundle) or ()


def load_pinned(host: Host) -> frozenset[Fingerprint]:
    """Return the fingerprint of the root that the invite's token named, if any."""
    raw = host.files.read(host.paths.etcd_pinned)
    if raw is None:
        return frozenset()
    try:
        return frozenset({Fingerprint(parse_hex(raw.decode("ascii"), size=32))})
    except ValueError as error:
        raise StateCorrupt(host.paths.etcd_pinned, "not a valid fingerprint") from error


def load_crl(host: Host) -> bytes | None:
    raw = read_crl(host)
    if raw is not None and not crls.is_crl(raw):
        raise StateCorrupt(host.paths.etcd_crl, "not a revocation list in DER format")
    return raw


def read_crl(host: Host) -> bytes | None:
    """Return the content of the CRL file, even if it is damaged."""
    return host.files.read(host.paths.etcd_crl, max_bytes=crls.MAX_CRL_BYTES)


def load_statement_envelope(host: Host) -> bytes | None:
    """Return the envelope of the statement that names the signer."""
    return _load_envelope(host, host.paths.signer_statement)


def load_statement(host: Host) -> SignerRecord | None:
    return _parse(host, host.paths.signer_statement, partial(dsse.reopen, SignerRecord))


def load_signing_envelope(host: Host) -> bytes | None:
    return _load_envelope(host, host.paths.signing)


def load_signing_record(host: Host) -> SigningRecord | None:
    """Return the signing record. There is none until the root is replaced or the signer moves."""
    return _parse(host, host.paths.signing, partial(dsse.reopen, SigningRecord))


def request_key(host: Host) -> tuple[int, Secret]:
    """Return the number and key of the newest intermediate, granted or not. Create a first key."""
    prepare(host)
    number = numbered.newest(host, "intermediate") or 1
    return number, make_key(host, host.paths.intermediate(number) / "key.pem")


def next_key(host: Host, kind: str, algorithm: Algorithm) -> tuple[int, Secret]:
    """Return the number and key for the next `intermediate` or `server` certificate.

    Both stay the same until the certificate is granted, so an interrupted renewal can continue.
    """
    prepare(host)
    number = numbered.newest_complete(host, kind) + 1
    return number, make_key(host, host.paths.etcd / kind / str(number) / "key.pem", algorithm)


def new_key(host: Host, algorithm: Algorithm) -> Secret:
    if algorithm is Algorithm.RSA4096:
        return host.random.rsa_key(certs.RSA_BITS)
    return certs.new_key(Secret(host.random.bytes(certs.KEY_ENTROPY_BYTES)))


def make_key(host: Host, path: Path, algorithm: Algorithm = Algorithm.P256) -> Secret:
    """Load the key, or create it if the file is missing."""
    host.files.make_dir(path.parent)
    raw = host.files.read(path)
    if raw is None:
        key = new_key(host, algorithm)
        host.files.create(path, key.reveal())
        return key
    with parsing(path):
        certs.load_key(Secret(raw))
    return Secret(raw)


def load_intermediate(host: Host) -> tuple[int, Authority] | None:
    """Return the newest granted intermediate, with its number."""
    return _load_granted(host, "intermediate")


def load_server(host: Host) -> tuple[int, Credential] | None:
    """Return the newest certificate for etcd's client port, with its number."""
    granted = _load_granted(host, "server")
    if granted is None:
        return None
    number, pair = granted
    return number, Credential(leaf=pair.certificate, chain=(), key=pair.key)


def _load_granted(host: Host, kind: str) -> tuple[int, Authority] | None:
    number = numbered.newest_complete(host, kind)
    directory = host.paths.etcd / kind / str(number)
    authority = _load_authority(host, directory, "cert.pem", "key.pem") if number else None
    return None if authority is None else (number, authority)


def load_leaves(host: Host) -> Leaves | None:
    number = numbered.newest_complete(host, "leaf")
    if not number:
        return None
    return Leaves(
        number=number,
        member=_load_credential(host, host.paths.member_credential(number)),
        client=_load_credential(host, host.paths.client_credential(number)),
    )


def save_leaves(host: Host, leaves: Leaves) -> None:
    host.files.make_dir(host.paths.leaf(leaves.number))
    member, client = map(etcdpki.encode_credential, (leaves.member, leaves.client))
    host.files.write(host.paths.member_credential(leaves.number), member.reveal())
    host.files.write(host.paths.client_credential(leaves.number), client.reveal())


def load_generation(host: Host, number: int) -> Authority | None:
    """Return the root of this generation with its key, whether or not the root is in use."""
    return _load_authority(host, host.paths.generation(number), "root.pem", "root.key")


def load_ledger(host: Host) -> Ledger:
    path = host.paths.ledger
    return read_ledger(path, host.files.read(path, max_bytes=MAX_LEDGER_BYTES))


def append_grant(host: Host, line: GrantLine) -> None:
    raw = host.files.read(host.paths.ledger, max_bytes=MAX_LEDGER_BYTES) or b""
    host.files.write(host.paths.ledger, old_formats.whole_lines(raw) + codec.dumps(line) + b"\n")


def load_bootstrap_log(host: Host) -> BootstrapLog:
    return host.load(BootstrapLog, host.paths.bootstrap_log) or BootstrapLog()


def load_restored(host: Host) -> Restored | None:
    return host.load(Restored, host.paths.signer_restored)


def load_queue(host: Host) -> Queue:
    return host.load(Queue, host.paths.etcd_queue) or Queue()


def save_queue(host: Host, queue: Queue) -> None:
    prepare(host)
    host.save(host.paths.etcd_queue, queue)


def load_learner_log(host: Host) -> LearnerLog:
    return host.load(LearnerLog, host.paths.learner_log) or LearnerLog()


def load_credential(host: Host, name: str) -> CredentialNote | None:
    return host.load(CredentialNote, host.paths.credential_note(name))


def load_credentials(host: Host) -> dict[NodeName, CredentialNote]:
    """Return the notes by program name. An interrupted command may leave a directory with none."""
    names = host.files.names(host.paths.credentials)
    notes = {NodeName(name): load_credential(host, name) for name in names}
    return {name: note for name, note in notes.items() if note is not None}


def save_credential(host: Host, name: str, note: CredentialNote) -> None:
    path = host.paths.credential_note(name)
    host.files.make_dir(path.parent)
    host.save(path, note)


def load_failures(host: Host) -> Failures:
    return store.load_anyway(host, Failures, host.paths.etcd_failures) or Failures()


def load_disk_counter(host: Host) -> Lived:
    """Load the disk counter. The other members' count would hide that the disk was restored."""
    if stored := host.load(Lived, host.paths.disk_counter):
        return stored
    if host.files.exists(host.paths.disk_counter_copy) and load_cluster(host).stage is Stage.FORMED:
        raise StateCorrupt(host.paths.disk_counter, "missing, although its spare copy exists")
    return Lived()


def save_disk_counter(host: Host, counter: Lived) -> None:
    host.save(host.paths.disk_counter, counter)
    host.files.make_dir(host.paths.copies)
    host.save(host.paths.disk_counter_copy, counter)


def load_marker(host: Host) -> Marker | None:
    return host.load(Marker, host.paths.etcd_marker)


def ask_marker(host: Host) -> Marker | None:
    """Read the marker through the worker: the channel has no access to etcd's data."""
    raw = host.worker(WorkerRequest.MARKER)
    return codec.read_state(Marker, host.paths.etcd_marker, raw or None)


def _load_envelope(host: Host, path: Path) -> bytes | None:
    raw = host.files.read(path)
    if raw is not None:
        with parsing(path):
            dsse.decode(raw, max_bytes=len(raw))
    return raw


@contextmanager
def parsing(path: Path) -> Iterator[None]:
    """Turn a parser's error into StateCorrupt."""
    try:
        yield
    except (BadValue, PkiRejected) as error:
        raise StateCorrupt(path, error.summary()) from error


def _parse(host: Host, path: Path, parser: Callable[[bytes], T]) -> T | None:
    raw = host.files.read(path)
    with parsing(path):
        return None if raw is None else parser(raw)


def _load_authority(host: Host, directory: Path, certificate: str, key: str) -> Authority | None:
    raw = host.files.read(directory / certificate)
    if raw is None:
        return None
    secret = host.files.read(directory / key)
    if secret is None:
        raise StateCorrupt(directory / key, "missing, although the key's certificate exists")
    try:
        return certs.parse_authority(raw, Secret(secret))
    except PkiRejected as error:
        damaged = key if error.check.startswith("key") else certificate
        raise StateCorrupt(directory / damaged, error.summary()) from error


def _load_credential(host: Host, path: Path) -> Credential:
    with parsing(path):
        return etcdpki.parse_credential(Secret(host.files.read(path) or b""))
