"""The channel's paths, the ping, and the exchange of rosters.

Equal rosters cost one round trip, different ones two: the first answer lists the other side's
hashes, the second request brings what that side lacks and asks for the rest.
"""

from collections.abc import Iterable

from msgspec import Struct

from keel.mesh.membership.records import check_length
from keel.mesh.membership.roster import Roster, digest, missing, offered
from keel.types import RecordHash

HELLO = "hello"
ROSTER = "roster"
HELLO_PATH = "/v1/hello"
ROSTER_PATH = "/v1/roster"
JOIN_PATH = "/v1/join"
ETCD_PATH = "/v1/etcd"  # every other kind of message

BATCH_BYTES = 120 << 10  # of records: base64-encoded twice, they stay below a message's 256 KiB
MAX_HASHES = 4096  # more than a roster holds
MAX_WANTED = 384  # hashes that fit beside a batch; an answer carries about 130 records
MAX_SILENT_SECONDS = 2**31  # 68 years, so that no date overflows


class Hello(Struct, frozen=True, kw_only=True):
    """A ping. `record` is the sender's newest self record, or the receiver's own as padding."""

    digest: str
    record: bytes | None = None


class HelloAnswer(Struct, frozen=True, kw_only=True):
    """`etcd` is the role of the member's etcd (keel.mesh.monitoring.etcd_status)."""

    digest: str
    etcd: str = "none"
    tend_silent_seconds: int | None = None  # the time since its last tend, if that is overdue

    def __post_init__(self) -> None:
        if not 0 <= (self.tend_silent_seconds or 0) <= MAX_SILENT_SECONDS:
            raise ValueError("a tend is silent for a time")


class RosterRequest(Struct, frozen=True, kw_only=True):
    """The sender's digest, records that the receiver lacks, and hashes that the sender lacks."""

    digest: str
    records: tuple[bytes, ...] = ()
    want: tuple[RecordHash, ...] = ()
    buckets: tuple[int, ...] | None = None

    def __post_init__(self) -> None:
        check_length(self.want, MAX_HASHES, "hashes")


class RosterAnswer(Struct, frozen=True, kw_only=True):
    """The digest after the merge, the wanted records, and all hashes if the digests differ."""

    digest: str
    records: tuple[bytes, ...] = ()
    have: tuple[RecordHash, ...] = ()
    buckets: tuple[int, ...] | None = None
    sums: tuple[str, ...] | None = None

    def __post_init__(self) -> None:
        check_length(self.have, MAX_HASHES, "hashes")


def first_request(mine: Roster) -> RosterRequest:
    return RosterRequest(digest=digest(mine))


def reply_to(mine: Roster, ask: RosterRequest) -> RosterAnswer:
    """The request's records have to be in `mine` already."""
    own = digest(mine)
    records = batch([mine.entries[record].raw for record in ask.want if record in mine.entries])
    have = () if own == ask.digest else offered(mine)
    return RosterAnswer(digest=own, records=records, have=have)


def next_request(mine: Roster, answer: RosterAnswer) -> RosterRequest | None:
    """The next request, or None when done. The answer's records have to be in `mine` already."""
    own = digest(mine)
    if own == answer.digest:
        return None
    if answer.sums is not None:  # the last release lists a large roster only by buckets
        return RosterRequest(digest=own, buckets=tuple(range(64)))
    give = batch(missing(mine, answer.have))
    want = [record for record in answer.have if record not in mine.entries]
    if not give and not want:
        return None
    room = MAX_WANTED if sum(map(len, give)) <= BATCH_BYTES else 0  # one large record fills it
    return RosterRequest(digest=own, records=give, want=tuple(want[:room]))


def batch(raws: Iterable[bytes], room: int = BATCH_BYTES) -> tuple[bytes, ...]:
    """The first records that fit into `room` bytes; at least one."""
    taken: list[bytes] = []
    for raw in raws:
        room -= len(raw)
        if room < 0 and taken:
            break
        taken.append(raw)
    return tuple(taken)
