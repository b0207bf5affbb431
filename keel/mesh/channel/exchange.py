"""The channel's paths, and the messages of the ping and of the exchange of rosters.

Equal rosters cost one round trip, and different rosters cost two. The first answer lists the hashes
of the receiver's records. The second request carries the records that the receiver lacks, and asks
for the records that the sender lacks.
"""

from collections.abc import Iterable

from msgspec import Struct

from keel.mesh.membership.records import check_length
from keel.mesh.membership.roster import Roster, digest, missing, offered
from keel.values.types import RecordHash

HELLO = "hello"
ROSTER = "roster"
HELLO_PATH = "/v1/hello"
ROSTER_PATH = "/v1/roster"
JOIN_PATH = "/v1/join"
ETCD_PATH = "/v1/etcd"  # Every other kind of message uses this path.
NO_CONFIRMATION = "-"  # In place of the digest of a hello, which no receiver compares.

BATCH_BYTES = 120 << 10  # Records are base64-encoded twice, and a message may have 256 KiB.
MAX_HASHES = 4096  # No roster has that many records.
MAX_WANTED = 384  # This many hashes fit beside a batch. An answer carries about 130 records.
MAX_SILENT_SECONDS = 2**31  # The limit of 68 years keeps dates from overflowing.


class Hello(Struct, frozen=True, kw_only=True):
    """A ping, or a step of a join's confirmation.

    `record` is the sender's newest self record, the receiver's as padding, or an admission.
    """

    digest: str
    record: bytes | None = None

    @property
    def confirms(self) -> bool:
        """Whether the hello completes the sender's join."""
        return self.digest != NO_CONFIRMATION


class HelloAnswer(Struct, frozen=True, kw_only=True):
    """The answer to a ping. `etcd` is the member's role in the etcd cluster, as a `Role`."""

    digest: str
    etcd: str = "none"
    tend_silent_seconds: int | None = None  # The time since the last tend, if the next is overdue.

    def __post_init__(self) -> None:
        if not 0 <= (self.tend_silent_seconds or 0) <= MAX_SILENT_SECONDS:
            raise ValueError("tend_silent_seconds is out of range")


class RosterRequest(Struct, frozen=True, kw_only=True):
    """The sender's digest, records that the receiver lacks, and hashes that the sender lacks."""

    digest: str
    records: tuple[bytes, ...] = ()
    want: tuple[RecordHash, ...] = ()

    def __post_init__(self) -> None:
        check_length(self.want, MAX_HASHES, "hashes")


class RosterAnswer(Struct, frozen=True, kw_only=True):
    """The digest after the merge, the wanted records, and all hashes if the digests differ."""

    digest: str
    records: tuple[bytes, ...] = ()
    have: tuple[RecordHash, ...] = ()

    def __post_init__(self) -> None:
        check_length(self.have, MAX_HASHES, "hashes")


def first_request(mine: Roster) -> RosterRequest:
    return RosterRequest(digest=digest(mine))


def reply_to(mine: Roster, ask: RosterRequest) -> RosterAnswer:
    """Answer a request. The caller must have merged the request's records into `mine`."""
    own = digest(mine)
    records = batch([mine.entries[record].raw for record in ask.want if record in mine.entries])
    have = () if own == ask.digest else offered(mine)
    return RosterAnswer(digest=own, records=records, have=have)


def next_request(mine: Roster, answer: RosterAnswer) -> RosterRequest | None:
    """Return the next request, or None if the exchange is complete.

    The caller must have merged the answer's records into `mine`.
    """
    own = digest(mine)
    if own == answer.digest:
        return None
    give = batch(missing(mine, answer.have))
    want = [record for record in answer.have if record not in mine.entries]
    if not give and not want:
        return None
    # A single record that is larger than a batch leaves no room for hashes.
    room = MAX_WANTED if sum(map(len, give)) <= BATCH_BYTES else 0
    return RosterRequest(digest=own, records=give, want=tuple(want[:room]))


def batch(raws: Iterable[bytes], room: int = BATCH_BYTES) -> tuple[bytes, ...]:
    """Return the first records that fit into `room` bytes. The very first record always fits."""
    taken: list[bytes] = []
    for raw in raws:
        room -= len(raw)
        if room < 0 and taken:
            break
        taken.append(raw)
    return tuple(taken)
