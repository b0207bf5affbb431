"""The roster: the mesh's records that this node has, and how received records are merged into it.

Invariants:
* A merge is a union. A record is never deleted because another member lacks it. Records are kept as
  the bytes that were received.
* Superseded records are dropped. Of a member's self records, only those with the highest counter
  are kept; two of them are the proof of a clone. Of CRLs and the signer's records, the newest few
  are kept.
* (R1) A record is dropped if no chain of admissions leads to its author. If the author is a member,
  a later exchange brings the record again, after the author's admission.
* Each kind is limited per author and in total. Which records are dropped depends only on the
  records, so all nodes keep the same ones. A member that floods the roster, directly or through
  keys that it admitted, displaces its own records first (keel.mesh.membership.flood_ranking).
"""

import hashlib
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import accumulate
from typing import TypeVar

from msgspec import Struct

from keel.mesh.membership.flood_ranking import Branches
from keel.mesh.membership.records import (
    ADMISSION,
    KINDS,
    UNKNOWN,
    CrlRecord,
    RootSigned,
    SelfRecord,
    SignerCopy,
)
from keel.mesh.membership.validation import Founding, VerifiedRecord, read, read_genesis
from keel.results.errors import BadSignature, BadValue, KeelError, Refused
from keel.values.types import MeshId, RecordHash, SigningKey

T = TypeVar("T")
MAX_BATCH = 8192  # records in one merge, enough for a whole roster that is read from disk
MAX_KIND_BYTES = 4 << 20  # 200 members need a tenth of this, or half with 128 trust roots each
MAX_AUTHOR_BYTES = MAX_KIND_BYTES // 4  # one author must not displace the other authors' records
_KIND_ORDER = {kind: position for position, kind in enumerate(KINDS)}


class Roster(Struct, frozen=True, kw_only=True):
    """`entries` has all records except the genesis.

    `distance` is the number of admissions from the founder to each key. It ignores removals.
    """

    founding: Founding
    entries: Mapping[RecordHash, VerifiedRecord]
    distance: Mapping[SigningKey, int]

    @property
    def mesh(self) -> MeshId:
        return self.founding.mesh

    def bodies(self, kind: type[T]) -> list[T]:
        return [entry.body for entry in self.entries.values() if isinstance(entry.body, kind)]

    @property
    def raws(self) -> Mapping[RecordHash, bytes]:
        return {record: entry.raw for record, entry in self.entries.items()}


class Merged(Struct, frozen=True, kw_only=True):
    roster: Roster
    added: tuple[RecordHash, ...]
    refused: Mapping[bytes, KeelError]


def from_genesis(genesis_raw: bytes, mesh: MeshId | None = None) -> Roster:
    """Return a roster with only the genesis. If `mesh` is given, the genesis must match it."""
    founding = read_genesis(genesis_raw)
    if mesh is not None and founding.mesh != mesh:
        raise Refused(
            "foreign-genesis",
            f"received the first record of mesh {founding.mesh}, but expected mesh {mesh}",
            "run `keel mesh status --long` on both nodes, and compare the mesh IDs. Only nodes"
            " with the same mesh ID can work together",
        )
    return Roster(founding=founding, entries={}, distance={founding.genesis.ed25519: 0})


def merge(roster: Roster, raws: Iterable[bytes]) -> Merged:
    """Add received records. An invalid record goes into `refused` and does not stop the rest."""
    known = roster.entries
    known_bytes = {entry.raw for entry in known.values()} | {roster.founding.raw}
    arrived: dict[RecordHash, VerifiedRecord] = {}
    refused: dict[bytes, KeelError] = {}
    for number, raw in enumerate(raws):
        if raw in known_bytes:
            continue
        if number >= MAX_BATCH:
            remedy = "send the records in several messages"
            refused[raw] = Refused("batch-too-large", "too many records at once", remedy)
            break
        try:
            entry = read(raw, roster.mesh)
        except (Refused, BadValue, BadSignature) as error:
            refused[raw] = error
        else:
            if entry.record not in known and entry.record != roster.founding.record:
                arrived[entry.record] = entry
    if not arrived:
        return Merged(roster=roster, added=(), refused=refused)
    pruned = _prune(roster.founding, [*known.values(), *arrived.values()])
    added = tuple(sorted(pruned.entries.keys() - roster.entries.keys()))
    return Merged(roster=pruned if added else roster, added=added, refused=refused)


def digest(roster: Roster) -> str:
    hashed = hashlib.sha256(b"keel/1 roster\x00" + bytes.fromhex(roster.mesh))
    for record in sorted(roster.entries):
        hashed.update(bytes.fromhex(record))
    return hashed.hexdigest()[:32]


def offered(roster: Roster) -> tuple[RecordHash, ...]:
    return tuple(entry.record for entry in _in_order(roster))


def missing(roster: Roster, theirs: Collection[RecordHash]) -> tuple[bytes, ...]:
    """Return the records that are not in `theirs`.

    Admissions come first, from the founder outward, so that any prefix can be merged (R1).
    """
    known = set(theirs)
    return tuple(entry.raw for entry in _in_order(roster) if entry.record not in known)


def _in_order(roster: Roster) -> list[VerifiedRecord]:
    return sorted(
        roster.entries.values(),
        key=lambda entry: (_kind_order(entry), roster.distance[entry.signer], entry.record),
    )


def _prune(founding: Founding, entries: Sequence[VerifiedRecord]) -> Roster:
    """Return a roster of the records that the invariants allow  to keep."""
    admissions = [entry for entry in entries if entry.kind == ADMISSION]
    while True:  # dropping an admission also drops the admissions that depend on it
        distance = _distances(founding.genesis.ed25519, admissions)
        reached = [entry for entry in admissions if entry.signer in distance]
        kept = _apply_bounds(reached, distance, admissions)
        if len(kept) == len(admissions):
            break
        admissions = kept
    by_kind = defaultdict(list)
    for entry in entries:
        if entry.kind != ADMISSION and entry.signer in distance:
            by_kind[_kind_order(entry)].append(entry)
    for of_kind in by_kind.values():
        kept += _apply_bounds(of_kind, distance, admissions)
    by_hash = {entry.record: entry for entry in kept}
    return Roster(founding=founding, entries=by_hash, distance=distance)


def _distances(founder: SigningKey, admissions: Iterable[VerifiedRecord]) -> dict[SigningKey, int]:
    admitted_by = defaultdict(list)
    for entry in admissions:
        admitted_by[entry.signer].append(entry.admission.ed25519)
    distance = {founder: 0}
    queue = [founder]
    for key in queue:
        for subject in admitted_by[key]:
            if subject not in distance:
                distance[subject] = distance[key] + 1
                queue.append(subject)
    return distance


def _apply_bounds(
    entries: Sequence[VerifiedRecord],
    distance: Mapping[SigningKey, int],
    admissions: Sequence[VerifiedRecord],
) -> list[VerifiedRecord]:
    """Apply the limits of one kind to its records: first per author, then in total."""
    kind = KINDS.get(entries[0].kind, UNKNOWN) if entries else UNKNOWN
    counts: Counter[SigningKey] = Counter()
    sizes: Counter[SigningKey] = Counter()
    newest: dict[SigningKey, int] = {}
    kept = []
    for entry in sorted(entries, key=lambda entry: (-_sequence_number(entry), entry.record)):
        author = entry.signer
        body = entry.body
        if isinstance(body, SelfRecord) and body.counter < newest.setdefault(author, body.counter):
            continue
        if counts[author] < kind.per_signer and sizes[author] + len(entry.raw) <= MAX_AUTHOR_BYTES:
            kept.append(entry)
            counts[author] += 1
            sizes[author] += len(entry.raw)
    kept.sort(key=lambda entry: (distance[entry.signer], entry.record))
    if len(kept) <= kind.total and sizes.total() <= MAX_KIND_BYTES:
        return kept
    branches = Branches(distance, admissions, max_records=kind.total, max_bytes=MAX_KIND_BYTES)
    kept = branches.rank(kept)
    fitting = sum(size <= MAX_KIND_BYTES for size in accumulate(len(entry.raw) for entry in kept))
    return kept[: min(fitting, kind.total)]


def _sequence_number(entry: VerifiedRecord) -> int:
    match entry.body:
        case SelfRecord(counter=number) | SignerCopy(counter=number) | CrlRecord(number=number):
            return number
        case body:
            return body.epoch if isinstance(body, RootSigned) else 0


def _kind_order(entry: VerifiedRecord) -> int:
    return _KIND_ORDER.get(entry.kind, len(KINDS))  # unknown kinds share the last position
