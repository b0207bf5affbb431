"""Reading all keys: each key exactly once, at a cost for etcd that is linear in their number."""

import random
from bisect import bisect_left

import pytest

from keel.mesh.etcd.backup.key_reader import MAX_PAGE, read_all
from keel.mesh.etcd_errors import GrpcCode
from keel.ports.etcd import KeyCount, KeyPage, KeyValue
from keel.results.errors import EtcdError
from tests.fakes.clock import VirtualClock

READ_COST = 100
"""Reading a key costs etcd at least as much as counting this many."""


class Index:
    """Like etcd, this walks a range to its end, whatever the limit."""

    def __init__(self, keys, large=()):
        self.keys, self.large = sorted(set(keys)), dict.fromkeys(large, bytes(1 << 20))
        self.requests = self.cost = self.compacted = 0
        self.clock = VirtualClock()

    def count_keys(self):
        return KeyCount(revision=self.compacted, count=len(self.keys))

    def read_range(self, start, end, *, limit, revision):
        if revision < self.compacted:
            raise EtcdError(GrpcCode.OUT_OF_RANGE, "mvcc: required revision has been compacted")
        first = bisect_left(self.keys, start)
        count = max(0, (len(self.keys) if end == b"\0" else bisect_left(self.keys, end)) - first)
        names = self.keys[first : first + min(limit, count)]
        self.requests += 1
        self.cost += count + READ_COST * len(names)
        if sum(name in self.large for name in names) > 2:
            raise EtcdError(GrpcCode.EXHAUSTED, "the response is too large")
        keys = tuple(KeyValue(key=name, value=self.large.get(name, b"")) for name in names)
        return KeyPage(keys=keys, count=count)


def read(index):
    assert [found.key for found in read_all(index, index.clock, 1)] == index.keys
    return index


SHAPES = {
    "numbered": lambda number, dice: b"key-%07d" % number,
    "random": lambda number, dice: dice.randbytes(8),
    "long prefix": lambda number, dice: b"/registry/" * 30 + b"%d" % number,
    "tenants": lambda number, dice: b"/t/%d/%s/%d" % (number // 3000, b"path" * 20, number),
    "uneven": lambda number, dice: b"%c/%x" % (int(dice.expovariate(0.5)), dice.getrandbits(40)),
    "highest bytes": lambda number, dice: b"\xff" * dice.randrange(4) + dice.randbytes(number % 5),
}


@pytest.mark.parametrize("shape", SHAPES.values(), ids=SHAPES)
def test_ten_times_the_keys_cost_at_most_twelve_times_as_much(shape):
    dice = random.Random(1)
    few, many = (
        read(Index(filter(None, (shape(number, dice) for number in range(count)))))
        for count in (20_000, 200_000)
    )
    assert many.cost / len(many.keys) <= 1.2 * few.cost / len(few.keys)
    assert many.requests <= 5 * len(many.keys) // MAX_PAGE


def test_pages_grow_again_after_large_values():
    large = [b"a%d" % number for number in range(4)]
    assert read(Index([*large, *(b"b%d" % n for n in range(20_000))], large)).requests < 60


@pytest.mark.parametrize("keys", [[], [b"\0"], [b"\0" * n for n in range(1, 200)], [b"\xff"]])
def test_the_first_and_the_last_possible_keys_are_read(keys):
    read(Index(keys))


def test_a_compaction_fails_only_a_read_that_needs_the_exact_revision():
    index = Index(b"%d" % number for number in range(500))
    exact = read_all(index, index.clock, 1)
    newer = read_all(index, index.clock, 1, or_newer=True)
    next(exact), next(newer)
    index.compacted = 2
    assert len(list(newer)) == 499
    with pytest.raises(EtcdError, match="compacted"):
        list(exact)


class Remote(Index):
    """Each value has 3 kB, and a page takes a round trip and the time of its bytes."""

    def __init__(self, count, bytes_per_second):
        super().__init__(b"%06d" % number for number in range(count))
        self.rate = bytes_per_second
        self.longest = 0.0

    def read_range(self, start, end, *, limit, revision):
        page = super().read_range(start, end, limit=limit, revision=revision)
        seconds = 0.25 + 3000 * len(page.keys) / self.rate
        self.clock.sleep(seconds)
        self.longest = max(self.longest, seconds)
        keys = tuple(KeyValue(key=one.key, value=bytes(3000)) for one in page.keys)
        return KeyPage(keys=keys, count=page.count)


@pytest.mark.parametrize("rate", [32_000, 1_700_000])
def test_pages_fill_a_long_link_and_stay_far_below_the_timeout(rate):
    remote = read(Remote(20_000, rate))
    assert remote.clock.monotonic() < 1.25 * 20_000 * 3000 / rate
    assert remote.longest < 8
