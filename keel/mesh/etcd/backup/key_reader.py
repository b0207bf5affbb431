"""Reads every key of a running etcd, in order and a page at a time.

etcd counts all keys of the requested range, regardless of the limit. If every page were a range
with an open end, the cost would grow with the square of the number of keys. So the reader halves a
range until the range is narrow, and reads its pages from the narrow ranges.
"""

from bisect import bisect_left
from collections.abc import Iterator
from functools import cache, partial

from keel.mesh.etcd.backup.retries import retried
from keel.mesh.etcd_errors import Cause, GrpcCode, cause_of
from keel.ports import Clock
from keel.ports.etcd import EtcdApi, KeyPage, KeyValue
from keel.results.errors import EtcdError

FIRST = b"\0"
OPEN = b"\0"
"""As the end of a range, this means all further keys."""
FIRST_PAGE, MAX_PAGE = 64, 8192
PAGE_BYTES = 2560 << 10  # As JSON, a page must fit into the client's 4 MB.
RECORD_BYTES = 80  # JSON adds about this much to each key, before base64.
PAGE_SECONDS = 4.0
"""A page that takes this long wastes little time on its round trip, and is far from the timeout."""
NARROW = 4 * MAX_PAGE
"""etcd counts this many keys in little time, compared with the time to read one page."""


def prefix_range(prefix: bytes) -> tuple[bytes, bytes]:
    """The start and the end of the range of all keys that begin with `prefix`."""
    return prefix or FIRST, _after_prefix(prefix, 8 * len(prefix))


def read_all(
    etcd: EtcdApi,
    clock: Clock,
    revision: int,
    *,
    prefix: bytes = b"",
    or_newer: bool = False,
    retry_seconds: float = 0.0,
) -> Iterator[KeyValue]:
    """Yield every key at `revision` that begins with `prefix`.

    etcd may compact that revision during the read. With `or_newer`, the remaining keys are then
    read at the newest revision. Without it, the read fails. A request with a transient error is
    repeated for `retry_seconds`.
    """
    reader = _Reader(etcd, clock, revision, or_newer)
    start, end = prefix_range(prefix)
    ends = [end]  # the ends of the nested ranges, with the innermost last
    while ends:
        page = retried(clock, partial(reader.page, start, ends[-1]), retry_seconds)
        yield from page.keys
        remaining = page.count - len(page.keys)
        if remaining <= 0 or not page.keys:
            start = ends.pop()
            continue
        last = page.keys[-1].key
        start = last + b"\0"
        halve = partial(reader.halve, last, ends[-1], remaining)
        if remaining > NARROW and (middle := retried(clock, halve, retry_seconds)):
            ends.append(middle)


class _Reader:
    def __init__(self, etcd: EtcdApi, clock: Clock, revision: int, or_newer: bool) -> None:
        self._etcd = etcd
        self._clock = clock
        self._or_newer = or_newer
        self._revision = revision
        self._limit = FIRST_PAGE

    def page(self, start: bytes, end: bytes) -> KeyPage:
        """Read one page. The number of keys on a page adapts to the values and to the link."""
        while True:
            started = self._clock.monotonic()
            try:
                page = self._range(start, end, self._limit)
            except EtcdError as error:
                too_large = error.grpc_code in (GrpcCode.EXHAUSTED, GrpcCode.DEADLINE)
                if not too_large or self._limit == 1:
                    raise
                self._limit = max(1, self._limit // 8)
                continue
            if size := sum(RECORD_BYTES + len(found.key) + len(found.value) for found in page.keys):
                seconds = self._clock.monotonic() - started
                fullness = max(size / PAGE_BYTES, seconds / PAGE_SECONDS)
                fitting = max(1, int(len(page.keys) / fullness))
                self._limit = min(fitting, 4 * self._limit, MAX_PAGE)
            return page

    def halve(self, last: bytes, end: bytes, count: int) -> bytes | None:
        """Split the `count` keys between `last` and `end`.

        Returns an earlier end that has at most half of the keys before it. Returns None if more
        than half of the keys start with `last`.

        The more leading bits a key has to share with `last`, the fewer keys match. So a binary
        search over the number of bits finds the end, even if the prefixes are long and uneven.
        """

        @cache
        def is_narrow(middle: bytes) -> bool:
            if middle == OPEN or (end != OPEN and middle >= end):
                return False
            return self._range(last + b"\0", middle, 0).count <= count // 2

        lengths = range(8 * len(last) + 1)
        bits = bisect_left(lengths, True, key=lambda bits: is_narrow(_after_prefix(last, bits)))
        return _after_prefix(last, bits) if bits in lengths else None

    def _range(self, start: bytes, end: bytes, limit: int) -> KeyPage:
        try:
            return self._etcd.read_range(start, end, limit=limit, revision=self._revision)
        except EtcdError as error:
            if not self._or_newer or cause_of(error) is not Cause.COMPACTED:
                raise
        self._revision = self._etcd.count_keys().revision
        return self._etcd.read_range(start, end, limit=limit, revision=self._revision)


def _after_prefix(key: bytes, bits: int) -> bytes:
    """The first key after all keys that share this many leading bits with `key`."""
    spare = 8 * len(key) - bits
    number = ((int.from_bytes(key) >> spare) + 1) << spare
    if number.bit_length() > 8 * len(key):
        return OPEN
    return number.to_bytes(len(key)).rstrip(b"\0")
