"""The etcd cluster's state on disk: loads and writes the pieces of /var/lib/keel/etcd.

(D1) A file that is there and does not parse is StateCorrupt with its path; absence means what the
     record's type says it means, and nothing else.
(D2) A key is created, never overwritten; a certificate is written beside it once it is granted.
Rule D3, of numbered directories, is keel.mesh.etcdstate.numbered's.
"""

from __future__ import annotations

from pathlib import Path
from typing import TypeVar

from cryptography import x509
from msgspec import Struct

from keel import codec
from keel.errors import BadValue, PkiRejected, StateCorrupt
from keel.mesh import etcdpki
from keel.mesh.channel.workerapi import WorkerRequest
from keel.mesh.etcdpki import Credential, bundle, certs, crls
from keel.mesh.etcdpki.certs import Algorithm, Authority
from keel.mesh.etcdpki.ledger import GrantLine, Ledger, read_ledger
from keel.mesh.etcdstate import Cluster, Failures, Lived, Marker, Queue, Reset, Restored, Stage
from keel.mesh.etcdstate.bootstraps import BootstrapLog
from keel.mesh.etcdstate.credentialnotes import CredentialNote
from keel.mesh.etcdstate.learnerlog import LearnerLog
from keel.mesh.etcdstate.numbered import newest, newest_whole, whole_leaves
from keel.mesh.membership import dsse
from keel.mesh.membership.records import SignerRecord, SigningRecord
from keel.mesh.node import store
from keel.ports import Host
from keel.types import Fingerprint, NodeName, Secret, parse_hex

T = TypeVar("T")

MAX_LEDGER_BYTES = 64 << 20
MAX_CRL_BYTES = 1 << 20


class Leaves(Struct, frozen=True, kw_only=True):
    """A member's two certificates, of one number."""

    number: int
    member: Credential
    client: Credential


def prepare(host: Host) -> None:
    """The state directory, before anything is written into it."""
    host.files.make_dir(host.paths.etcd)


def load_cluster(host: Host) -> Cluster:
    """cluster.json; a node that never took a record has none and is idle."""
    found = _load(host, Cluster, host.paths.etcd_cluster)
    if found is None and host.files.exists(host.paths.lived):
        raise StateCorrupt(host.paths.etcd_cluster, "missing, though etcd served here")
    return found or Cluster()


def save_cluster(host: Host, cluster: Cluster) -> None:
    host.files.write(host.paths.etcd_cluster, codec.dumps(cluster))


def load_reset(host: Host) -> Reset | None:
    """A new cluster that takes the old one's place on this node just now."""
    return _load(host, Reset, host.paths.etcd_reset)


def save_reset(host: Host, reset: Reset) -> None:
    host.files.write(host.paths.etcd_reset, codec.dumps(reset))


def load_record(host: Host) -> bytes | None:
    """The envelope of the newest cluster record that was taken."""
    return _load_envelope(host, host.paths.etcd_record)


def save_record(host: Host, raw: bytes) -> None:
    host.files.write(host.paths.etcd_record, raw)


def load_roots(host: Host) -> tuple[x509.Certificate, ...]:
    """The roots that this node trusts; () before its first grant."""
    raw = host.files.read(host.paths.etcd_trust)
    if raw is None:
        return ()
    try:
        return bundle.parse_bundle(raw)
    except PkiRejected as error:
        raise StateCorrupt(host.paths.etcd_trust, error.summary()) from error


def load_pinned(host: Host) -> frozenset[Fingerprint]:
    """The root that the token named, for the first grant; empty when it named none."""
    raw = host.files.read(host.paths.etcd_pinned)
    if raw is None:
        return frozenset()
    try:
        return frozenset({Fingerprint(parse_hex(raw.decode("ascii"), size=32))})
    except ValueError as error:
        raise StateCorrupt(host.paths.etcd_pinned, "not a fingerprint") from error


def save_roots(host: Host, roots: tuple[x509.Certificate, ...]) -> None:
    host.files.write(host.paths.etcd_trust, bundle.encode_bundle(roots))


def load_crl(host: Host) -> bytes | None:
    raw = read_crl(host)
    if raw is not None and not crls.is_crl(raw):
        raise StateCorrupt(host.paths.etcd_crl, "not one DER CRL")
    return raw


def read_crl(host: Host) -> bytes | None:
    """The file's bytes, damaged or not."""
    return host.files.read(host.paths.etcd_crl, max_bytes=MAX_CRL_BYTES)


def save_crl(host: Host, der: bytes) -> None:
    host.files.write(host.paths.etcd_crl, der)


def load_signer_statement(host: Host) -> bytes | None:
    """The signer's statement that this node obeys."""
    return _load_envelope(host, host.paths.holder_statement)


def load_statement(host: Host) -> SignerRecord | None:
    """The same, parsed."""
    return _load_signed(host, SignerRecord, host.paths.holder_statement)


def save_signer_statement(host: Host, raw: bytes) -> None:
    host.files.write(host.paths.holder_statement, raw)


def load_signing_envelope(host: Host) -> bytes | None:
    """The same as it was signed."""
    return _load_envelope(host, host.paths.signing)


def load_signing_record(host: Host) -> SigningRecord | None:
    """The record by which this node judges who signs and which roots count; None in a mesh whose
    first root was never replaced and whose signer never moved."""
    return _load_signed(host, SigningRecord, host.paths.signing)


def save_signing_record(host: Host, raw: bytes) -> None:
    host.files.write(host.paths.signing, raw)


def request_key(host: Host) -> tuple[int, Secret]:
    """The newest intermediate's number and key; made when there is none (D2)."""
    prepare(host)
    number = newest(host, host.paths.etcd / "intermediate") or 1
    return number, make_key(host, host.paths.intermediate(number) / "key.pem")


def begin_next(host: Host, kind: str, algorithm: Algorithm) -> tuple[int, Secret]:
    """Number and key of the next `intermediate` or `server` certificate, once the newest one was
    granted; already so is fine."""
    prepare(host)
    place = host.paths.etcd / kind
    number = newest_whole(host, place) + 1
    return number, make_key(host, place / str(number) / "key.pem", algorithm)


def new_key(host: Host, algorithm: Algorithm) -> Secret:
    """A private key that is nowhere yet."""
    if algorithm is Algorithm.RSA4096:
        return host.random.rsa_key(certs.RSA_BITS)
    return certs.new_key(Secret(host.random.bytes(certs.KEY_ENTROPY_BYTES)))


def make_key(host: Host, path: Path, algorithm: Algorithm = Algorithm.P256) -> Secret:
    """The key in this file, made first when there is none."""
    host.files.make_dir(path.parent)
    raw = host.files.read(path)
    if raw is None:
        key = new_key(host, algorithm)
        host.files.create(path, key.reveal())
        return key
    try:
        certs.load_key(Secret(raw))
    except PkiRejected as error:
        raise StateCorrupt(path, error.summary()) from error
    return Secret(raw)


def load_intermediate(host: Host) -> tuple[int, Authority] | None:
    """The newest intermediate that was granted, with its number."""
    return _load_granted(host, host.paths.etcd / "intermediate")


def load_server(host: Host) -> tuple[int, Credential] | None:
    """The newest certificate of the client port that the signer gave, with its number."""
    found = _load_granted(host, host.paths.etcd / "server")
    if found is None:
        return None
    number, held = found
    return number, Credential(leaf=held.certificate, chain=(), key=held.key)


def save_server(host: Host, number: int, certificate: x509.Certificate) -> None:
    host.files.write(host.paths.server(number) / "cert.pem", certs.pem(certificate))


def _load_granted(host: Host, place: Path) -> tuple[int, Authority] | None:
    number = newest_whole(host, place)
    found = _load_authority(host, place / str(number), "cert.pem", "key.pem") if number else None
    return None if found is None else (number, found)


def save_intermediate(host: Host, number: int, certificate: x509.Certificate) -> None:
    host.files.write(host.paths.intermediate(number) / "cert.pem", certs.pem(certificate))


def load_leaves(host: Host) -> Leaves | None:
    """The newest whole pair of leaves."""
    number = whole_leaves(host)
    if not number:
        return None
    return Leaves(
        number=number,
        member=_load_credential(host, host.paths.member_credential(number)),
        client=_load_credential(host, host.paths.client_credential(number)),
    )


def save_leaves(host: Host, leaves: Leaves) -> None:
    """A new number's pair; the directory counts once both are there."""
    host.files.make_dir(host.paths.leaf(leaves.number))
    for path, credential in (
        (host.paths.member_credential(leaves.number), leaves.member),
        (host.paths.client_credential(leaves.number), leaves.client),
    ):
        host.files.write(path, etcdpki.encode_credential(credential).reveal())


def load_generation(host: Host, number: int) -> Authority | None:
    """A root that this node made, signing or not; None when it is not whole here."""
    return _load_authority(host, host.paths.generation(number), "root.pem", "root.key")


def load_ledger(host: Host) -> Ledger:
    """Every grant that this signer ever made."""
    path = host.paths.grants
    return read_ledger(path, host.files.read(path, max_bytes=MAX_LEDGER_BYTES))


def append_grant(host: Host, line: GrantLine) -> None:
    raw = host.files.read(host.paths.grants, max_bytes=MAX_LEDGER_BYTES) or b""
    whole = raw[: raw.rfind(b"\n") + 1]  # the last release may have left a torn line
    host.files.write(host.paths.grants, whole + codec.dumps(line) + b"\n")


def load_bootstrap_log(host: Host) -> BootstrapLog:
    return _load(host, BootstrapLog, host.paths.reservation) or BootstrapLog()


def save_bootstrap_log(host: Host, book: BootstrapLog) -> None:
    host.files.write(host.paths.reservation, codec.dumps(book))


def load_restored(host: Host) -> Restored | None:
    """The note that this signer's disk was put back; None when it was not."""
    return _load(host, Restored, host.paths.holder_restored)


def save_restored(host: Host, restored: Restored) -> None:
    host.files.write(host.paths.holder_restored, codec.dumps(restored))


def load_queue(host: Host) -> Queue:
    return _load(host, Queue, host.paths.etcd_queue) or Queue()


def save_queue(host: Host, queue: Queue) -> None:
    prepare(host)
    host.files.write(host.paths.etcd_queue, codec.dumps(queue))


def load_learner_log(host: Host) -> LearnerLog:
    return _load(host, LearnerLog, host.paths.growth) or LearnerLog()


def save_learner_log(host: Host, book: LearnerLog) -> None:
    host.files.write(host.paths.growth, codec.dumps(book))


def load_credential(host: Host, name: str) -> CredentialNote | None:
    """What this member keeps for a program; None for a name that it does not know."""
    return _load(host, CredentialNote, host.paths.credential_note(name))


def load_credentials(host: Host) -> dict[NodeName, CredentialNote]:
    """The same of all that it knows, by name; a command that was cut off may have left no note."""
    names = host.files.names(host.paths.credentials)
    found = {NodeName(name): load_credential(host, name) for name in names}
    return {name: note for name, note in found.items() if note is not None}


def save_credential(host: Host, name: str, note: CredentialNote) -> None:
    path = host.paths.credential_note(name)
    host.files.make_dir(path.parent)
    host.files.write(path, codec.dumps(note))


def load_failures(host: Host) -> Failures:
    path = host.paths.etcd_failures
    return codec.read_state(Failures, path, store.read_anyway(host, path)) or Failures()


def save_failures(host: Host, failures: Failures) -> None:
    store.save_anyway(host, host.paths.etcd_failures, codec.dumps(failures))


def load_lived(host: Host) -> Lived:
    """0 until etcd served here."""
    found = _load(host, Lived, host.paths.lived)
    if found is None and load_cluster(host).stage is Stage.FORMED:
        node = store.require(host)
        me = node.view.by_key(node.key)
        if me is not None and me.lived:
            raise StateCorrupt(host.paths.lived, "missing, though the others were told its count")
    return found or Lived()


def save_lived(host: Host, lived: Lived) -> None:
    host.files.write(host.paths.lived, codec.dumps(lived))


def _load_envelope(host: Host, path: Path) -> bytes | None:
    raw = host.files.read(path)
    if raw is not None:
        try:
            dsse.decode(raw, max_bytes=len(raw))
        except BadValue as error:
            raise StateCorrupt(path, error.summary()) from error
    return raw


def _load_signed(host: Host, cls: type[T], path: Path) -> T | None:
    """What an envelope holds that was believed before."""
    raw = host.files.read(path)
    try:
        return None if raw is None else dsse.reopen(cls, raw)
    except BadValue as error:
        raise StateCorrupt(path, error.summary()) from error


def _load(host: Host, cls: type[T], path: Path) -> T | None:
    return codec.read_state(cls, path, host.files.read(path))


def _load_authority(host: Host, place: Path, certificate: str, key: str) -> Authority | None:
    raw = host.files.read(place / certificate)
    if raw is None:
        return None
    secret = host.files.read(place / key)
    if secret is None:
        raise StateCorrupt(place / key, "missing beside its certificate")
    try:
        return certs.parse_authority(raw, Secret(secret))
    except PkiRejected as error:
        damaged = key if error.check.startswith("key") else certificate
        raise StateCorrupt(place / damaged, error.summary()) from error


def _load_credential(host: Host, path: Path) -> Credential:
    try:
        return etcdpki.parse_credential(Secret(host.files.read(path) or b""))
    except PkiRejected as error:
        raise StateCorrupt(path, error.summary()) from error


def read_marker(host: Host) -> Marker | None:
    """By a process that may look there; StateCorrupt when it is damaged."""
    return _load(host, Marker, host.paths.etcd_marker)


def load_marker(host: Host) -> Marker | None:
    """The same, by any process: the channel's asks the one that may."""
    said = host.worker(WorkerRequest.MARKER)
    return codec.read_state(Marker, host.paths.etcd_marker, said or None)
