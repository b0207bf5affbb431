"""Defines the kinds of roster records, with their fields and their limits.

The fields of a kind never change. New fields need a version 2 of the kind, which may be sent only
when every member lists that version in its self record.
"""

from collections.abc import Mapping, Sequence
from datetime import datetime
from enum import StrEnum
from ipaddress import IPv6Address

from msgspec import Struct

from keel.values.types import (
    Capability,
    Endpoint,
    Fingerprint,
    FormationId,
    MeshId,
    NodeName,
    Nonce,
    RecordHash,
    SigningKey,
    WgKey,
)

GENESIS = "genesis"
ADMISSION = "admission"
REMOVAL = "removal"
VOTE = "vote"
SELF = "self"
CRL = "crl"
HOLDER = "holder"
SIGNING = "signing"
RESET = "reset"
BALLOT = "ballot"
RECOVERY_KEY = "recovery-key"
KEY_REMOVAL = "key-removal"
SIGNER_COPY = "signer-copy"

# These are kinds of messages, not of records.
RESTART = "restart"  # asks a voter whether this node may restart its etcd
CREDENTIALS = "credentials"  # requests or revokes the certificate of a program
ROTATION = "rotation"  # asks for a member's progress in a rotation of the root
ROTATION_PHASE = "rotation-phase"  # asks the signer where a rotation stands
REFUSED_CLIENTS = "refused-clients"  # asks which clients a member's etcd has refused
TYPED = "typed"  # asks for a member's log of commands
ALERT_LOG = "alert-log"  # asks when a member raised and resolved alerts
HISTORY = "history"  # asks for the outages, problems and elections that a member has seen
HEALTH = "health"  # asks for a member's paths, and for its own critical problems
PACKAGE = "package"  # asks for the versions of a member's etcd package
ELECTION = "election"  # asks for the election timeout of a member's etcd
RECOVERY_FILE = "recovery-file"  # asks for a piece of an encrypted recovery file
RECOVERY_SEED = "recovery-seed"  # delivers the encrypted seed of a new recovery key
REPLACEMENT = "replacement"  # asks for a member's consent to `keel mesh replace`
REACH = "reach"  # asks for a member's paths
CALL_BACK = "call-back"  # asks a member for packets that test the sender's firewall
SOCKETS = "sockets"  # asks a member whether its kernel can close connections
PORT_CERTIFICATE = "port-certificate"  # asks for the certificate of a member's client port
SETTINGS = "settings"  # asks for the settings that `keel spec copy` takes
SERVICES = "services"  # asks for the whole declarations of a member's services
QUOTA = "quota"  # asks for the quota with which a member's etcd would start
DATA_COPY = "data-copy"  # asks how far a member is with its copy of etcd's data
LOG_END = "log-end"  # asks how far a member's raft log goes, before the sender's etcd starts
COMMANDS = "commands"  # asks whether a member runs the --run command of a program
TERMS = "terms"  # asks for the terms of the committed entries in a member's raft log
SNAPSHOT_SEARCH = "snapshot-search"  # asks for a member's best snapshot for a restore

_KIB = 1024
MAX_COUNTER = 2**53 - 1  # the largest integer that every JSON reader keeps exactly
MAX_ENDPOINTS = 16  # more addresses than a machine usually has; they are tried in turn
MAX_ROOTS = 128  # trust roots; an operator adds each of them by hand
MAX_VERSIONS = 64
MAX_LISTED = 1024  # hashes in one list; the roster keeps at most 512 admissions of one author
MAX_CRL_BYTES = 48 * 1024  # about 920 entries; a larger CRL and its chain fit in no message
MAX_RECOVERY_FILE_BYTES = 96 << 20  # room for the largest ledger in base64
MAX_RECIPIENT = 3000  # characters; an SSH key with 16384 bits of RSA has 2800
MAX_GENERATIONS = 16
MAX_ROOT_BYTES = 4096  # a root certificate with an RSA key has about 1400 bytes


class Genesis(Struct, frozen=True, kw_only=True):
    """The record with which the founder admits itself. Its hash is the mesh ID.

    `adopted` is always empty.
    """

    name: NodeName
    ed25519: SigningKey
    wireguard: WgKey
    capability: Capability
    time: datetime
    nonce: Nonce
    adopted: tuple[str, ...] = ()


class Admission(Struct, frozen=True, kw_only=True):
    """The record with which the member `admitted_by` admits a new key."""

    mesh: MeshId
    name: NodeName
    ed25519: SigningKey
    address: IPv6Address
    wireguard: WgKey
    capability: Capability
    admitted_by: SigningKey
    time: datetime
    nonce: Nonce


class Removal(Struct, frozen=True, kw_only=True):
    """The record with which the member `removed_by` removes `subject`.

    `standing` lists the subject's records that stay valid. So the subject gains nothing by signing
    new records with an earlier time.

    `grounds` are the two self records in which the members list each other as trust roots. They are
    embedded, because the subject could otherwise undo its removal with a newer self record.
    """

    mesh: MeshId
    subject: SigningKey
    standing: tuple[RecordHash, ...]
    grounds: tuple[bytes, ...]
    removed_by: SigningKey
    time: datetime
    nonce: Nonce

    def __post_init__(self) -> None:
        _check_hashes(self.standing, "standing records")
        if len(self.grounds) not in (0, 2):
            raise ValueError("grounds must be two self records, or empty")


class Vote(Struct, frozen=True, kw_only=True):
    """A vote to remove `subject`.

    `electorate` lists the admissions of the members that `voter` knew, and of their admitters.
    """

    mesh: MeshId
    subject: SigningKey
    standing: tuple[RecordHash, ...]
    electorate: tuple[RecordHash, ...]
    voter: SigningKey
    time: datetime
    nonce: Nonce

    def __post_init__(self) -> None:
        _check_hashes(self.standing, "standing records")
        _check_hashes(self.electorate, "admissions")


class Ballot(Vote, frozen=True, kw_only=True):
    """A vote whose majority leaves out the removed members in `electorate`.

    `electorate` has to list a removed member if that member admitted a current one.
    """

    departed: tuple[SigningKey, ...]

    def __post_init__(self) -> None:
        super().__post_init__()
        check_length(self.departed, MAX_LISTED, "departed members")


class SelfRecord(Struct, frozen=True, kw_only=True):
    """The record that a member publishes about itself. The one with the highest `counter` is used.

    `roots` are the trust roots that the member's operator added. `lived` is its disk counter.
    `versions` has the member's facts (keel.mesh.membership.announced).
    `next_wireguard` announces a rotation of the key. No member uses that key as a peer.
    """

    mesh: MeshId
    ed25519: SigningKey
    wireguard: WgKey
    wireguard_since: datetime
    next_wireguard: WgKey | None = None
    endpoints: tuple[Endpoint, ...]
    capability: Capability
    roots: tuple[SigningKey, ...]
    versions: tuple[str, ...]
    lived: int
    counter: int
    time: datetime

    def __post_init__(self) -> None:
        check_length(self.endpoints, MAX_ENDPOINTS, "endpoints")
        check_length(self.roots, MAX_ROOTS, "roots")
        check_length(self.versions, MAX_VERSIONS, "versions")
        in_range(self.lived, "lived")
        in_range(self.counter, "counter")


class CrlRecord(Struct, frozen=True, kw_only=True):
    """The CRL of etcd's root. A member must verify the root's signature in `der` before use."""

    mesh: MeshId
    ed25519: SigningKey
    generation: int
    number: int
    der: bytes

    def __post_init__(self) -> None:
        in_range(self.generation, "generation")
        in_range(self.number, "number")
        check_length(self.der, MAX_CRL_BYTES, "bytes of DER")


class Generation(Struct, frozen=True, kw_only=True):
    number: int
    root: Fingerprint

    def __post_init__(self) -> None:
        in_range(self.number, "number")


class SignerRecord(Struct, frozen=True, kw_only=True):
    """Names a signer and its root. Both the signer and the root sign this record."""

    mesh: MeshId
    ed25519: SigningKey
    epoch: int
    generations: tuple[Generation, ...]

    def __post_init__(self) -> None:
        in_range(self.epoch, "epoch")
        check_length(self.generations, MAX_GENERATIONS, "generations")


class Direction(StrEnum):
    FORWARD = "forward"
    BACK = "back"
    NOW = "now"  # forward, without a phase in which both roots are trusted


class SigningRecord(Struct, frozen=True, kw_only=True):
    """Names the signer and the roots, once the signer has moved or the root was replaced.

    Both the signer and the root sign this record. `roots` are the trusted root certificates in DER,
    newest first. `signs` is the generation that signs. `programs` is the generation that signs the
    certificates of programs, if that is a different one.
    """

    mesh: MeshId
    ed25519: SigningKey
    epoch: int
    roots: tuple[bytes, ...]
    signs: int
    direction: Direction
    time: datetime
    programs: int | None = None

    def __post_init__(self) -> None:
        in_range(self.epoch, "epoch")
        in_range(self.signs, "signs")
        in_range(self.programs or 0, "programs")
        if len(self.roots) not in (1, 2):
            raise ValueError("one or two roots must be trusted")
        for root in self.roots:
            check_length(root, MAX_ROOT_BYTES, "bytes in a root certificate")


class ResetRecord(Struct, frozen=True, kw_only=True):
    """Announces that the etcd cluster was reset to this formation.

    Members of a formation with a lower epoch abandon it. Both the signer and the root sign this
    record.
    """

    mesh: MeshId
    ed25519: SigningKey
    formation: FormationId
    epoch: int

    def __post_init__(self) -> None:
        in_range(self.epoch, "epoch")


class FileRef(Struct, frozen=True, kw_only=True):
    """Names a file that is too large or too short-lived for the roster, by its SHA-256."""

    digest: RecordHash
    size: int

    def __post_init__(self) -> None:
        if not 0 < self.size <= MAX_RECOVERY_FILE_BYTES:
            raise ValueError("the size is out of range")


class RecoveryKey(Struct, frozen=True, kw_only=True):
    """Names the mesh's recovery key (keel.mesh.recovery.key).

    `seed` is encrypted to `recipient`, the operator's public key. The seed gives the private keys
    of `key`, which signs removals, and of `sealing`, which decrypts the signer's files.

    `previous` is the `key` that this one replaces. With `handed_over`, that key has signed this
    record too. `settled` lists the votes and removals that counted when the first key was created.
    """

    mesh: MeshId
    ed25519: SigningKey
    key: SigningKey
    sealing: WgKey
    recipient: str
    seed: FileRef
    previous: SigningKey | None = None
    handed_over: bool = False
    settled: tuple[RecordHash, ...] = ()
    time: datetime

    def __post_init__(self) -> None:
        _check_hashes(self.settled, "settled records")
        is_text = self.recipient.isascii() and self.recipient.isprintable()
        if not is_text or not 0 < len(self.recipient) <= MAX_RECIPIENT:
            raise ValueError("the recipient must be one short line of ASCII")
        if self.handed_over and self.previous is None:
            raise ValueError("a handover needs a previous key")


class KeyRemoval(Struct, frozen=True, kw_only=True):
    """A removal that a member has signed together with the recovery key `key`."""

    mesh: MeshId
    ed25519: SigningKey
    key: SigningKey
    subject: SigningKey
    standing: tuple[RecordHash, ...]
    time: datetime

    def __post_init__(self) -> None:
        _check_hashes(self.standing, "standing records")


class SignerCopy(Struct, frozen=True, kw_only=True):
    """Announces the signer's files, encrypted to the recovery key `key`.

    `content` is a hash of the unencrypted files. `root` is the root that signed at that time.
    """

    mesh: MeshId
    ed25519: SigningKey
    key: SigningKey
    counter: int
    file: FileRef
    content: RecordHash
    root: Fingerprint
    time: datetime

    def __post_init__(self) -> None:
        in_range(self.counter, "counter")


RootSigned = SignerRecord | SigningRecord | ResetRecord
RecoveryRecord = RecoveryKey | KeyRemoval | SignerCopy
Record = Genesis | Admission | Removal | Vote | SelfRecord | CrlRecord | RootSigned | RecoveryRecord


class RecordKind(Struct, frozen=True, kw_only=True):
    """A kind's type, its maximum size, and how many a roster keeps per author and in total."""

    body: type[Record] | None
    max_bytes: int
    per_signer: int
    total: int


KINDS: Mapping[str, RecordKind] = {
    # The genesis is stored outside the roster.
    GENESIS: RecordKind(body=Genesis, max_bytes=4 * _KIB, per_signer=0, total=0),
    # An admission always has about 900 bytes. The total is enough for five times 200 members, and
    # one inviter may admit half of them.
    ADMISSION: RecordKind(body=Admission, max_bytes=4 * _KIB, per_signer=512, total=1024),
    # A removal has room for 1024 hashes and two self records, which are base64-encoded twice.
    # Half of all admitted keys can be removed.
    REMOVAL: RecordKind(body=Removal, max_bytes=136 * _KIB, per_signer=256, total=512),
    RECOVERY_KEY: RecordKind(body=RecoveryKey, max_bytes=96 * _KIB, per_signer=16, total=48),
    KEY_REMOVAL: RecordKind(body=KeyRemoval, max_bytes=96 * _KIB, per_signer=64, total=128),
    # A self record has room for 128 trust roots. Two with the same counter prove a clone.
    SELF: RecordKind(body=SelfRecord, max_bytes=16 * _KIB, per_signer=2, total=1280),
    # A vote has room for 1500 hashes. All of 200 members can vote on two removals.
    VOTE: RecordKind(body=Vote, max_bytes=136 * _KIB, per_signer=64, total=448),
    BALLOT: RecordKind(body=Ballot, max_bytes=136 * _KIB, per_signer=24, total=96),
    HOLDER: RecordKind(body=SignerRecord, max_bytes=16 * _KIB, per_signer=4, total=64),
    # The record has room for two roots. Several records are kept, because a member that was
    # offline needs each of them to verify the next.
    SIGNING: RecordKind(body=SigningRecord, max_bytes=16 * _KIB, per_signer=8, total=64),
    RESET: RecordKind(body=ResetRecord, max_bytes=4 * _KIB, per_signer=4, total=64),
    # The record has room for 48 KiB of DER. The CRLs of former signers are kept, too.
    CRL: RecordKind(body=CrlRecord, max_bytes=96 * _KIB, per_signer=4, total=64),
    # The previous copy is kept, because the signer may die before it has sent the newest file.
    SIGNER_COPY: RecordKind(body=SignerCopy, max_bytes=4 * _KIB, per_signer=2, total=32),
}
"""The kinds in the order in which they are sent. Records that decide membership come first.

Each record fits in one message of the channel. The sum of all totals fits in one list of hashes
(keel.mesh.channel.exchange.MAX_HASHES), because a roster that is too large to list could never be
exchanged again.
"""
UNKNOWN = RecordKind(body=None, max_bytes=16 * _KIB, per_signer=16, total=256)
"""The limits of all unknown kinds together."""
MAX_RECORD_BYTES = max(kind.max_bytes for kind in KINDS.values())


def check_length(items: Sequence[object], limit: int, what: str) -> None:
    if len(items) > limit:
        raise ValueError(f"more than {limit} {what}")


def in_range(value: int, what: str) -> None:
    if not 0 <= value <= MAX_COUNTER:
        raise ValueError(f"{what} is out of range")


def _check_hashes(items: Sequence[RecordHash], what: str) -> None:
    check_length(items, MAX_LISTED, what)
    if len(set(items)) != len(items):
        raise ValueError(f"the list of {what} has a duplicate")
