"""Reading etcd's write-ahead log for its end and its voters, and committing its tail."""

import io
import random
import tracemalloc
from dataclasses import dataclass, field

import pytest

from keel.mesh.etcd.backup import raft_log
from keel.mesh.etcd.backup.raft_log import Position, RaftLog
from keel.system.files import DurableFiles
from tests.fakes.raftlog import ENTRY, METADATA, SNAPSHOT, STATE, file_of, message, written

SEEDS = range(40)
ADD_VOTER, REMOVE, UPDATE, ADD_LEARNER = range(4)
Records = list[tuple[int, bytes]]


def read(earlier, last):
    return raft_log.read(map(io.BytesIO, earlier), io.BytesIO(last))


@pytest.fixture
def commit_tail(tmp_path):
    """Return a function that commits the last file's entries and returns the file's content."""

    def committed(log, last):
        file = tmp_path / "last.wal"
        file.write_bytes(last)
        DurableFiles().replace_end(file, log.end, raft_log.commit_record(log))
        return file.read_bytes()

    return committed


def entry(term, index, *, change=None):
    if change is None:
        return ENTRY, message([(2, term), (3, index), (4, b"x" * (index % 40))])
    data = message([(1, 7), (2, change[0]), (3, change[1])])
    return ENTRY, message([(1, 1), (2, term), (3, index), (4, data)])


def snapshot(term, index, voters):
    listed = message([*((1, one) for one in sorted(voters)), (2, 99)])
    return SNAPSHOT, message([(1, index), (2, term), (3, listed)])


@dataclass
class Member:
    """A member that writes a random log, and tracks the state that the log must yield."""

    chance: random.Random
    records: Records = field(default_factory=lambda: [(METADATA, message([(1, 1), (2, 5)]))])
    entries: list[tuple[int, tuple[int, int] | None]] = field(default_factory=list)
    """Each entry's term and membership change."""
    term: int = 1
    committed: int = 0

    def write(self):
        what = self.chance.random()
        if what < 0.1 and len(self.entries) > self.committed:  # a new leader lacks the tail
            self.term += 1
            del self.entries[self.chance.randint(self.committed, len(self.entries) - 1) :]
        change = None
        if what > 0.8:
            change = (self.chance.choice((ADD_VOTER, REMOVE, UPDATE, ADD_LEARNER)), what_id(what))
        self.entries.append((self.term, change))
        self.records.append(entry(self.term, len(self.entries), change=change))
        if 0.3 < what < 0.6:
            self.committed = self.chance.randint(self.committed, len(self.entries))
            state = message([(1, self.term), (2, 3), (3, self.committed)])
            self.records.append((STATE, state))
        if 0.5 < what < 0.55 and self.committed:
            self.records.append(
                snapshot(self.entries[self.committed - 1][0], self.committed, self.voters())
            )

    def voters(self, *, up_to=None):
        found = set[int]()
        for _, change in self.entries[: self.committed if up_to is None else up_to]:
            if change is not None and change[0] == ADD_VOTER:
                found.add(change[1])
            elif change is not None and change[0] == REMOVE:
                found.discard(change[1])
        return frozenset(found)


def what_id(what):
    return int(what * 100) % 5 + (1 << 63)


def files_of(records, chance):
    """Split the records into files at random. Each file continues the previous checksum."""
    files, seed = [], 0
    while records:
        count = chance.randint(1, len(records))
        file, seed = file_of(records[:count], seed)
        files.append(file)
        records = records[count:]
    return files


@pytest.mark.parametrize("seed", SEEDS)
def test_the_reader_returns_the_state_that_the_member_wrote(seed, commit_tail):
    chance = random.Random(seed)
    member = Member(chance)
    for _ in range(chance.randint(1, 120)):
        member.write()
    *earlier, last = files_of(member.records, chance)
    log = read(earlier, last)
    assert (log.member, log.cluster) == (1, 5)
    assert log.last == Position(member.entries[-1][0], len(member.entries))
    assert raft_log.last_position(map(io.BytesIO, reversed([*earlier, last]))) == log.last
    assert log.commit == member.committed
    assert log.voters == member.voters(up_to=len(member.entries))
    told = member.committed
    assert log.position_of(told) == Position(member.entries[told - 1][0] if told else 0, told)

    whole = commit_tail(log, last)
    assert len(whole) == len(last)
    again = read(earlier, whole)
    assert (again.commit, again.last, again.voters) == (log.last.index, log.last, log.voters)
    assert commit_tail(again, whole) == whole


def last_position(file):
    return raft_log.last_position([io.BytesIO(file)])


@pytest.mark.parametrize(
    "copy",
    [Position(4, 900), Position(4, 5), Position(2, 900)],
    ids=["after the log", "inside an uncommitted tail", "of an earlier term than that tail"],
)
def test_a_snapshot_from_the_leader_ends_the_log_once_it_is_committed(copy):
    records = [entry(3, 7), snapshot(copy.term, copy.index, [1, 2, 3])]
    assert last_position(file_of(records)[0]) == Position(3, 7)
    records.append((STATE, message([(1, 4), (3, copy.index)])))
    assert last_position(file_of(records)[0]) == copy


@pytest.mark.parametrize("value", [b"x", b"\0"], ids=["torn", "a value of zeros"])
def test_the_log_ends_before_an_entry_that_lacks_a_sector(value):
    large = (ENTRY, message([(2, 3), (3, 2), (4, value * 2000)]))
    file = bytearray(file_of([entry(3, 1), large, entry(3, 3)])[0])
    file[512:1024] = bytes(512)
    assert last_position(file) == Position(3, 1 if value == b"x" else 3)


@pytest.mark.parametrize("seed", SEEDS)
def test_a_torn_tail_is_cut_off_and_earlier_entries_are_kept(seed, commit_tail):
    chance = random.Random(seed)
    good = [entry(3, index) for index in range(1, 30)]
    kept, _ = file_of(good)
    end = len(kept.rstrip(b"\0")) + 7 & ~7
    whole, _ = file_of([*good, entry(3, 30), entry(3, 31)])
    spoilt = bytearray(whole)
    at = chance.randrange(end + 11, end + 40)  # after the record's length and type
    spoilt[at] ^= 1 << chance.randrange(8)
    log = read((), bytes(spoilt))
    assert log.last.index == 29
    mended = read((), commit_tail(log, bytes(spoilt)))
    assert (mended.last, mended.commit) == (log.last, log.last.index)


@pytest.mark.parametrize(
    "raw",
    [
        b"",
        b"{}",
        bytes(64),
        b"\xff" * 64,
        b"\x10" + bytes(7) + b"\xff" * 16,
        b"\x02" + bytes(7) + b"\x18\x01",
    ],
)
def test_other_data_is_read_as_an_empty_log(raw):
    assert read((), raw) == RaftLog()


def test_the_first_file_begins_with_an_empty_snapshot():
    records = [(SNAPSHOT, b""), entry(1, 1, change=(ADD_VOTER, 4)), entry(1, 2)]
    log = read((), file_of(records)[0])
    assert (log.last, log.voters) == (Position(1, 2), frozenset({4}))


def test_a_snapshot_from_the_leader_is_the_end_of_a_learners_log():
    records = [entry(1, 1), snapshot(4, 900, frozenset({1, 2}))]
    log = read((), file_of(records)[0])
    assert (log.last, log.voters) == (Position(4, 900), frozenset({1, 2}))


def test_a_field_of_an_unknown_wire_type_ends_the_log():
    records = [entry(1, 1), (ENTRY, b"\x0d\x01\x02\x03\x04"), entry(1, 2)]
    assert read((), file_of(records)[0]).last == Position(1, 1)


def test_a_large_log_is_read_with_little_memory(tmp_path):
    """Only the last file's checksums are verified, so these need none."""
    file = tmp_path / "large.wal"
    small = (entry(1, index)[1] for index in range(1, 5001))
    large = (message([(2, 1), (3, index), (4, bytes(1 << 16))]) for index in range(5001, 5201))
    file.write_bytes(b"".join(raft_log.frame(ENTRY, 0, data) for data in (*small, *large)))
    tracemalloc.start()
    try:
        with DurableFiles().reading(file) as earlier:
            log = raft_log.read([earlier], io.BytesIO())
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert log.last == Position(1, 5200)
    assert peak < file.stat().st_size / 10


def test_a_record_that_would_not_fit_into_memory_is_refused():
    length = raft_log.MAX_RECORD_BYTES + 8
    with pytest.raises(ValueError, match="a record of"):
        read((), length.to_bytes(8, "little") + bytes(length))


def test_logs_are_ordered_by_term_and_then_by_index():
    logs = [
        read((), written(member=1, cluster=2, voters=[1], term=term, index=index))
        for term, index in ((2, 90), (3, 5), (2, 91))
    ]
    assert max(logs, key=lambda one: one.last).last == Position(3, 5)


@pytest.mark.parametrize("index", [4, 9], ids=["inside the uncommitted tail", "after the log"])
def test_the_entries_before_the_leaders_database_are_no_part_of_the_log(index):
    records = [entry(2, at) for at in range(1, 6)]
    records += [(STATE, message([(1, 2), (3, 2)])), snapshot(2, 2, {1}), snapshot(3, index, {1})]
    raw = file_of(records)[0]
    log = read((), raw)
    assert (log.first, log.last) == (index, Position(3, index))
    before = raft_log.read((), io.BytesIO(raw), before_copy=2)
    assert (before.first, before.commit, before.last) == (1, 2, Position(2, 5))
