"""The kinds of roster records: their fields and their limits.

A kind gains fields only as version 2, which is sent once every member lists it in `versions`.
"""

from collections.abc import Mapping, Sequence
from datetime import datetime
from enum import StrEnum
from ipaddress import IPv6Address

from msgspec import Struct

from keel.types import (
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

# No records, but messages that are sent only to members that list them in `versions`.
RESTART = "restart"  # asks a voter whether this node may restart its etcd
HANDOVER = "handover"  # moves the signer's keys to another member
CREDENTIALS = "credentials"  # about the certificates of applications
ROTATION = "rotation"  # asks a member how far it is with a new root
TYPED = "typed"  # asks for a member's log of commands
PACKAGE = "package"  # asks for the versions of a member's etcd package


_KIB = 1024
MAX_COUNTER = 2**53 - 1  # the largest integer that every JSON reader keeps exactly
MAX_ENDPOINTS = 16  # more than one machine has; each is tried in turn
MAX_ROOTS = 128  # each is chosen by an operator, by name
MAX_VERSIONS = 64
MAX_LISTED = 1024  # hashes in one list: the roster keeps at most 512 admissions of one signer
MAX_CRL_BYTES = 48 * 1024  # about 1200 serials; more does not fit a message with its chain
MAX_GENERATIONS = 16
MAX_ROOT_BYTES = 4096  # an RSA one has about 1400


class Genesis(Struct, frozen=True, kw_only=True):
    """The founder's admission of itself, whose hash is the mesh ID. `adopted` is always empty."""

    name: NodeName
    ed25519: SigningKey
    wireguard: WgKey
    capability: Capability
    time: datetime
    nonce: Nonce
    adopted: tuple[str, ...] = ()


class Admission(Struct, frozen=True, kw_only=True):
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
    """`standing` lists the subject's records that stay valid, so that it gains nothing by
    backdating new ones. `grounds` are the self records in which the two list each other as trust
    roots. They are embedded, or the subject could undo its removal with a newer self record."""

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
            raise ValueError("grounds are two self records, or none")


class Vote(Struct, frozen=True, kw_only=True):
    """A vote to remove `subject`. `electorate`: the admissions of the members that `voter` knew."""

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


class SelfRecord(Struct, frozen=True, kw_only=True):
    """What a member publishes about itself; the highest `counter` wins. `roots` are the trust roots
    that its operator added, `lived` is the age of its disk. `next_wireguard` is never written."""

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
    """The CRL of etcd's root. Whoever installs it has to verify the root's signature in `der`."""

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
    """Names the first signer and its root. Signed by both."""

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
    NOW = "now"  # forward without a time in which both roots are trusted


class SigningRecord(Struct, frozen=True, kw_only=True):
    """Names the signer once it has moved or the root was replaced. Signed by it and by the root.

    `roots` are the trusted ones (DER, newest first). `signs` is the generation that signs,
    `programs` the one that signs applications' certificates, if that is another.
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
            raise ValueError("one root is trusted, or two")
        for root in self.roots:
            check_length(root, MAX_ROOT_BYTES, "bytes of a root")


class ResetRecord(Struct, frozen=True, kw_only=True):
    """The etcd cluster was reset to this formation: members of one with a lower epoch give theirs
    up. Signed by the signer and by the root."""

    mesh: MeshId
    ed25519: SigningKey
    formation: FormationId
    epoch: int

    def __post_init__(self) -> None:
        in_range(self.epoch, "epoch")


RootSigned = SignerRecord | SigningRecord | ResetRecord
Record = Genesis | Admission | Removal | Vote | SelfRecord | CrlRecord | RootSigned


class RecordKind(Struct, frozen=True, kw_only=True):
    """A kind's type, its encoded size, and how many a roster keeps: of one author, and in all."""

    body: type[Record] | None
    max_bytes: int
    per_signer: int
    total: int


KINDS: Mapping[str, RecordKind] = {
    # stored separately
    GENESIS: RecordKind(body=Genesis, max_bytes=4 * _KIB, per_signer=0, total=0),
    # about 900 bytes, whatever it says; five meshes of 200, half of each by one inviter
    ADMISSION: RecordKind(body=Admission, max_bytes=4 * _KIB, per_signer=512, total=1024),
    # 1024 hashes, and two self records that base64 made larger twice; half of what can be admitted
    REMOVAL: RecordKind(body=Removal, max_bytes=136 * _KIB, per_signer=256, total=512),
    # 128 roots; two of one counter prove a clone
    SELF: RecordKind(body=SelfRecord, max_bytes=16 * _KIB, per_signer=2, total=1280),
    # 1500 hashes; two votes in which all of 200 take part
    VOTE: RecordKind(body=Vote, max_bytes=136 * _KIB, per_signer=64, total=448),
    HOLDER: RecordKind(body=SignerRecord, max_bytes=16 * _KIB, per_signer=4, total=64),
    # two roots; a member that was away needs each record to verify the next
    SIGNING: RecordKind(body=SigningRecord, max_bytes=16 * _KIB, per_signer=8, total=64),
    RESET: RecordKind(body=ResetRecord, max_bytes=4 * _KIB, per_signer=4, total=64),
    # 48 KiB of DER, from present and former signers
    CRL: RecordKind(body=CrlRecord, max_bytes=96 * _KIB, per_signer=4, total=64),
}
"""In the order of sending: what decides membership goes first. Each record fits a channel message,
and all totals together fit one list of hashes (keel.mesh.channel.exchange.MAX_HASHES): a roster
that is too large to list could never be exchanged again."""
UNKNOWN = RecordKind(body=None, max_bytes=16 * _KIB, per_signer=16, total=256)
"""The limits of all unknown kinds together."""
MAX_RECORD_BYTES = max(kind.max_bytes for kind in KINDS.values())
_MESSAGES = (RESTART, HANDOVER, CREDENTIALS, ROTATION, TYPED, PACKAGE)
VERSIONS = tuple(f"{kind}.v1" for kind in sorted((*KINDS, *_MESSAGES)))


def check_length(items: Sequence[object], limit: int, what: str) -> None:
    if len(items) > limit:
        raise ValueError(f"more than {limit} {what}")


def in_range(value: int, what: str) -> None:
    if not 0 <= value <= MAX_COUNTER:
        raise ValueError(f"{what} is out of range")


def _check_hashes(items: Sequence[RecordHash], what: str) -> None:
    check_length(items, MAX_LISTED, what)
    if len(set(items)) != len(items):
        raise ValueError(f"{what} stand twice")
