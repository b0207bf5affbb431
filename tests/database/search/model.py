"""The hosts of a database, and every event that can come next. The guard is the real rule.

Patroni is modeled on the functions of version 4.0.7 that the events name. The model allows more
than Patroni does: any standby may take a free lock, and any host may take its next step arbitrarily
late. So a standby lags for as long as it does not receive, and a Patroni hangs for as long as it
does not follow.

A disk may go back to any earlier length of its log, and Patroni's keys to any host as the first
primary.

Not modeled: outages of etcd, Patroni's pause and its failsafe mode, changes of the list of hosts,
old data, and the operator's consent. The guard's survey and its record are one step, and so are a
repair that keeps a host's data and its copy.
"""

from __future__ import annotations

from collections.abc import Iterator, Set
from dataclasses import replace
from enum import IntEnum
from functools import cache
from itertools import product
from typing import NamedTuple

from keel_postgresql.failover import rule
from keel_postgresql.failover.record import Record
from keel_postgresql.failover.rule import Answer, Position, Promotion, Report, Survey

NAMES = "abcde"
NOBODY = -1
UNLIMITED = -1

Entry = tuple[int, int]
"""The timeline, and the number of a commit. The beginning of a timeline has the number 0."""
CHECKPOINT = -1
"""The number of an entry that a crash recovery writes."""
Log = tuple[Entry, ...]
"""It is empty if the host has no data."""


class Safeguards(NamedTuple):
    copies_only_a_primary: bool
    only_hosts_confirm: bool
    guard_ends_timeline: bool
    keeps_data_before_record: bool
    """Without this and the next safeguard, a woken primary spares only its successor's data."""
    timer_passes_over_all: bool
    recovery_writes_no_log: bool
    boot_raises_doubt: bool
    keeps_later_timeline: bool


class Bounds(NamedTuple):
    """How often each event may still happen. All other events are unlimited."""

    commits: int
    promotions: int
    stops: int = 0
    hangs: int = 0
    lost_disks: int = 0
    repairs: int = 0
    outdated_caches: int = 0
    restored_disks: int = 0
    etcd_resets: int = 0


class Role(IntEnum):
    OFF = 0
    STANDBY = 1
    ALLOWED = 2
    """The guard has succeeded, and the promotion has not happened yet."""
    PRIMARY = 3


class Host(NamedTuple):
    log: Log
    role: Role
    source: int = NOBODY
    is_doubted: bool = False

    @property
    def timeline(self) -> int:
        return self.log[-1][0]


class State(NamedTuple):
    hosts: tuple[Host, ...]
    left: Bounds
    lock: int = 0
    recorded_host: int = 0
    recorded_timeline: int = 1
    history: int = 1
    """The timeline that Patroni's key `history` leads to."""
    begun: tuple[int, ...] = (1,)
    acknowledged: frozenset[Entry] = frozenset()
    has_woken: bool = False
    """A primary has renewed its expired lock."""
    has_gone_back: bool = False
    """A disk or etcd has gone back in time."""
    passed_over: frozenset[int] = frozenset()
    doubts: frozenset[tuple[int, Position]] = frozenset()
    kept: frozenset[tuple[int, Log]] = frozenset()
    """The hosts that keep an earlier log for the operator, with that log."""

    def with_host(self, index: int, host: Host) -> State:
        return self._replace(hosts=(*self.hosts[:index], host, *self.hosts[index + 1 :]))

    def with_role(self, index: int, role: Role, source: int = NOBODY) -> State:
        return self.with_host(index, self.hosts[index]._replace(role=role, source=source))

    def passing_over(self, hosts: Set[int], after: Position | None = None) -> State:
        doubts = self.taking_back(*hosts).doubts | {(one, after) for one in hosts if after}
        return self._replace(passed_over=self.passed_over | hosts, doubts=doubts)

    def taking_back(self, *hosts: int) -> State:
        doubts = frozenset(one for one in self.doubts if one[0] not in hosts)
        return self._replace(passed_over=self.passed_over - set(hosts), doubts=doubts)

    @property
    def stored(self) -> set[Entry]:
        """What any disk has."""
        logs = [*(one.log for one in self.hosts), *(log for _, log in self.kept)]
        return {entry for log in logs for entry in log}

    @property
    def newest_timeline(self) -> int:
        """Also counts a promotion that is allowed, and has not happened yet."""
        allowed = (one.timeline + 1 for one in self.hosts if one.role is Role.ALLOWED)
        return max((*self.begun, *allowed))

    def spending(self, event: str) -> State:
        if (left := getattr(self.left, event)) == UNLIMITED:
            return self
        return self._replace(left=self.left._replace(**{event: left - 1}))

    def without_lock_of(self, index: int) -> State:
        return self._replace(lock=NOBODY) if self.lock == index else self

    def confirming(self, log: Log, index: int) -> State:
        """Only the clients of that primary still wait for their commits."""
        if self.has_woken and self.record.is_former(self.promotion_of(index)):
            return self  # The manual excepts these commits, until the timer has recorded that.
        timeline = self.hosts[index].timeline
        if self.has_woken and self.recorded_timeline < self.newest_timeline:
            return self  # After a reset, the manual excepts them until the other hosts have copies.
        commits = {entry for entry in log if entry[0] == timeline and entry[1] > 0}
        return self._replace(acknowledged=self.acknowledged | commits)

    def promotion_of(self, index: int) -> Promotion:
        return Promotion(name=NAMES[index], timeline=self.hosts[index].timeline)

    @property
    def record(self) -> Record:
        return Record(
            last=Promotion(name=NAMES[self.recorded_host], timeline=self.recorded_timeline),
            hosts=frozenset(NAMES[: len(self.hosts)]),
            is_list_stored=True,
            passed_over=frozenset(NAMES[index] for index in self.passed_over),
            doubts={NAMES[index]: position for index, position in self.doubts},
        )

    @property
    def primary(self) -> Host | None:
        """The host with the lock, if it has been promoted."""
        has_primary = self.lock != NOBODY and self.hosts[self.lock].role is Role.PRIMARY
        return self.hosts[self.lock] if has_primary else None


Events = Iterator[tuple[str, State]]


def first_state(hosts: int, bounds: Bounds) -> State:
    log = ((1, 0),)
    return State((Host(log, Role.PRIMARY), *[Host(log, Role.STANDBY, 0)] * (hosts - 1)), bounds)


def events(state: State, index: int, safeguards: Safeguards) -> Events:
    """Yield what this host can do or suffer next."""
    host = state.hosts[index]
    if not host.log:
        yield from _of_empty_host(state, index, safeguards)
        return
    yield from _faults(state, index)
    yield from _ways_back(state, index, safeguards)
    if host.role is Role.OFF:  # Ha.recover
        yield "starts", state.with_role(index, Role.STANDBY)
        return
    yield from _of_patroni(state, index, safeguards)
    follows = state.primary and (host.log, host.source) == (state.primary.log, state.lock)
    if host.is_doubted and (follows or (state.primary and state.lock == index)):  # end_doubt
        yield "has caught up", state.with_host(index, host._replace(is_doubted=False))
    if host.role is Role.PRIMARY:
        yield from _of_primary(state, index, safeguards)
    else:
        yield from _of_standby(state, index, safeguards)


def _of_empty_host(state: State, index: int, safeguards: Safeguards) -> Events:
    """Ha.bootstrap copies whoever has the lock."""
    if state.primary or (state.lock != NOBODY and not safeguards.copies_only_a_primary):
        copy = Host(state.hosts[state.lock].log, Role.STANDBY, state.lock)
        yield "copies the host with the lock", state.with_host(index, copy)


def _faults(state: State, index: int) -> Events:
    host, unlocked = state.hosts[index], state.without_lock_of(index)
    if state.left.stops and host.role is not Role.OFF:
        yield "stops", unlocked.with_role(index, Role.OFF).spending("stops")
    if state.left.lost_disks:
        emptied = unlocked.with_host(index, Host((), Role.OFF)).spending("lost_disks")
        kept = frozenset(one for one in state.kept if one[0] != index)
        yield "loses its disk", emptied._replace(kept=kept)
    if state.left.hangs and state.lock == index and host.role is not Role.STANDBY:
        yield "hangs beyond its lock", unlocked.spending("hangs")


def _ways_back(state: State, index: int, safeguards: Safeguards) -> Events:
    host, back = state.hosts[index], state._replace(has_gone_back=True)
    if state.left.etcd_resets:
        first = first_state(len(state.hosts), state.left)
        keys = ("recorded_timeline", "history", "passed_over", "doubts")
        old = back._replace(**{key: getattr(first, key) for key in keys}, recorded_host=index)
        yield "is named by old keys", old._replace(lock=NOBODY).spending("etcd_resets")
    if not state.left.restored_disks:
        return
    # With its whole log, the host has only booted.
    for length in range(1, len(host.log) + 1):
        log = host.log[:length]
        if host.role is Role.PRIMARY and not safeguards.recovery_writes_no_log:
            log += ((log[-1][0], CHECKPOINT),)
        restored = Host(log, Role.OFF, is_doubted=safeguards.boot_raises_doubt)
        after = back.without_lock_of(index).with_host(index, restored).spending("restored_disks")
        # No design saves a commit once its last copy has gone back.
        yield "goes back", after._replace(acknowledged=state.acknowledged & after.stored)


def _of_patroni(state: State, index: int, safeguards: Safeguards) -> Events:
    host = state.hosts[index]
    if host.role is Role.ALLOWED:  # Postgresql.promote does not look at the lock again.
        log = (*host.log, (host.timeline + 1, 0))
        promoted = Host(log, Role.PRIMARY, is_doubted=host.is_doubted)
        begun = (*state.begun, promoted.timeline)
        yield "is promoted", state.with_host(index, promoted)._replace(begun=begun)
    if state.lock != index:
        following = host._replace(role=Role.STANDBY, source=state.lock)  # Ha.follow
        if following != host:
            yield "follows the lock", state.with_host(index, following)
        is_current = host.role is Role.PRIMARY and host.timeline >= state.history
        if state.lock == NOBODY and (host.role is Role.STANDBY or is_current):
            # Ha.is_healthiest_node. After a reset, the history does not stop a former primary.
            wakes = is_current and state.has_gone_back and state.history < state.newest_timeline
            yield "takes the lock", state._replace(lock=index, has_woken=state.has_woken or wakes)
        elif state.lock == NOBODY and host.role is Role.PRIMARY and state.left.outdated_caches:
            renewed = state._replace(lock=index, has_woken=True).spending("outdated_caches")
            yield "renews its expired lock", renewed  # Etcd3._update_leader
    elif host.role is Role.PRIMARY:  # Ha.update_cluster_history
        yield "writes the history", state._replace(history=host.timeline)
        if state.has_woken or state.has_gone_back:
            yield from _of_timer(state, index, safeguards)
    elif host.role is Role.STANDBY:
        yield "releases the lock", state.without_lock_of(index)
        for doubted in outcomes_of_guard(state, index) if state.left.promotions else ():
            is_old = state.recorded_timeline < host.timeline
            noted = state.passing_over(doubted, None if is_old else _end_of(host.log))
            noted = noted.taking_back(index)
            yield from _allowed(noted.spending("promotions"), index, safeguards)


def _of_timer(state: State, index: int, safeguards: Safeguards) -> Events:
    """election.complete_record, and standby.has_returned."""
    own = state.promotion_of(index)
    log, others = state.hosts[index].log, set(range(len(state.hosts))) - {index}
    streaming = {
        place
        for place, host in enumerate(state.hosts)
        if host.log and host[:3] == (log[: len(host.log)], Role.STANDBY, index)
    }
    recorded = state._replace(recorded_host=index, recorded_timeline=own.timeline)
    if state.record.is_former(own):
        others = others if safeguards.timer_passes_over_all else {state.recorded_host}
        yield "records its return", recorded.passing_over(others)
    elif state.record.is_before(own):
        yield "corrects the record", recorded.passing_over(others - streaming)
    elif state.record.last == own:
        for place in state.passed_over:
            if place == index or (
                place in streaming and state.hosts[place].timeline == own.timeline
            ):
                yield "has a host back", state.taking_back(place)


def _allowed(state: State, index: int, safeguards: Safeguards) -> Events:
    host = state.hosts[index]
    state = state._replace(recorded_host=index, recorded_timeline=host.timeline + 1)
    if safeguards.guard_ends_timeline:
        yield "is recorded, but its guard then fails", state
        state = state._replace(history=host.timeline + 1)
    yield "passes the guard", state.with_host(index, host._replace(role=Role.ALLOWED))


def _of_primary(state: State, index: int, safeguards: Safeguards) -> Events:
    host = state.hosts[index]
    if state.left.commits:
        longer = host._replace(log=(*host.log, (host.timeline, state.left.commits)))
        yield "writes a commit", state.with_host(index, longer).spending("commits")
    # SyncHandler.set_synchronous_standby_names
    if not safeguards.only_hosts_confirm and all(one.source != index for one in state.hosts):
        yield "has a foreign client confirm", state.confirming(host.log, index)


def _of_standby(state: State, index: int, safeguards: Safeguards) -> Events:
    host = state.hosts[index]
    if host.source == NOBODY or (source := state.hosts[host.source]).role is Role.OFF:
        return
    if source.log[: len(host.log)] == host.log:
        log = source.log[: len(host.log) + 1]
        after = state.with_host(index, host._replace(log=log))
        is_awaited = source.role is Role.PRIMARY
        yield "receives", after.confirming(log, host.source) if is_awaited else after
    if host.source != state.lock or not state.primary:
        return
    copied = state.with_host(index, host._replace(log=source.log))
    is_diverged = source.log[: len(host.log)] != host.log  # Rewind._check_timeline_and_lsn
    if _must_keep_data(state, index, safeguards):
        if is_diverged:
            kept = state.kept | {(index, host.log)}
            yield "keeps its data, and copies", copied.taking_back(index)._replace(kept=kept)
        return
    if is_diverged:
        yield "is rewound", copied
    others = (one[:3] for place, one in enumerate(state.hosts) if place != index)
    # As in repair/policy.py, data is given up only if another standby has the primary's log.
    if state.left.repairs and (source.log, Role.STANDBY, state.lock) in others:
        emptied = state.with_host(index, Host((), Role.OFF))
        yield "gives up its data for a repair", emptied.spending("repairs")


def _must_keep_data(state: State, index: int, safeguards: Safeguards) -> bool:
    """Primary.may_lack_commits."""
    host, primary = state.hosts[index], state.promotion_of(state.lock)
    if not safeguards.keeps_data_before_record:
        return index in state.passed_over or index == state.recorded_host
    if doubt := state.record.doubt_about(NAMES[index], primary):
        has_commits = any(number > 0 for _, number in host.log[doubt.offset :])
        return host.timeline > doubt.timeline or (host.timeline == doubt.timeline and has_commits)
    is_later = safeguards.keeps_later_timeline and host.timeline > primary.timeline
    return is_later or state.record.must_keep_data(NAMES[index], primary)


def outcomes_of_guard(state: State, index: int) -> frozenset[frozenset[int]]:
    """Return each set of hosts that an allowed promotion of this host may pass over."""
    keys = State((), Bounds(0, 0), NOBODY, state.recorded_host, state.recorded_timeline)
    keys = keys._replace(passed_over=state.passed_over, doubts=state.doubts)
    return _outcomes(keys._replace(hosts=state.hosts), index)


@cache
def _outcomes(state: State, index: int) -> frozenset[frozenset[int]]:
    """Ask the real rule, with every combination of what the other hosts may report."""
    hosts, record = state.hosts, state.record
    barred = [
        one.log and record.bars(NAMES[place], one.timeline) for place, one in enumerate(hosts)
    ]
    if barred[index]:
        return frozenset()
    position, is_doubted = _end_of(hosts[index].log), hosts[index].is_doubted
    own = Report(name=NAMES[index], position=position, may_have_gone_back=is_doubted)
    choices = [
        _reports(one, place, index, is_barred=bool(barred[place]))
        for place, one in enumerate(hosts)
        if place != index
    ]
    surveys = (
        Survey(own=own, others=[one for one in others if one], hosts=len(hosts), last=record.last)
        for others in product(*choices)
    )
    return frozenset(
        frozenset(map(NAMES.index, record.doubted_by(survey)))
        for survey in surveys
        if rule.decide(survey).answer is Answer.YES
    )


@cache
def _reports(
    host: Host, index: int, candidate: int, *, is_barred: bool
) -> tuple[Report | None, ...]:
    """A host tells its position, understates it during its replay, or is silent."""
    # An allowed host has lost its lock with its registration, and the guard asks only members.
    if host.role in (Role.OFF, Role.ALLOWED):
        return (None,)
    report = Report(
        name=NAMES[index],
        position=_end_of(host.log),
        has_other_source=host.role is Role.PRIMARY or host.source not in (candidate, NOBODY),
        may_have_gone_back=host.is_doubted,
        is_barred=is_barred,
    )
    return report, replace(report, position=_end_of(host.log[:1]), is_replaying=True), None


def _end_of(log: Log) -> Position:
    return Position(log[-1][0], len(log))
