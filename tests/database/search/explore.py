"""Visits every state within the bounds, and returns the shortest way to a broken promise."""

from __future__ import annotations

from collections import deque
from collections.abc import Hashable, Set
from typing import NamedTuple

from tests.database.search import model
from tests.database.search.model import NAMES, NOBODY, Bounds, Role, Safeguards, State


class Result(NamedTuple):
    states: int
    story: tuple[str, ...] = ()
    """The events that break a promise, and then that promise."""


def broken_promise(state: State, *, excuses_waking: bool) -> str | None:
    is_excused = excuses_waking and state.has_woken
    # After a step back in time, a host that has not reported may be alone with a commit.
    was_away = [state.hosts[index].log for index in state.passed_over]
    was_away += [log for _, log in state.kept]
    awaited = state.acknowledged.difference(*was_away if state.has_gone_back else ())
    if state.primary and not is_excused and not awaited.issubset(state.primary.log):
        return "the primary lacks an acknowledged commit"
    if not state.acknowledged <= state.stored:
        return "no disk has an acknowledged commit"
    if is_excused:
        return None
    if len(set(state.begun)) < len(state.begun) and not state.has_gone_back:
        return "a timeline was begun twice"
    are_all_back = all(one.log and one[1:3] == (Role.STANDBY, NOBODY) for one in state.hosts)
    candidates = range(len(state.hosts))
    if not are_all_back or any(model.outcomes_of_guard(state, index) for index in candidates):
        return None
    # If only a barred host has the last timeline, the operator must choose.
    if not any(state.record.bars(NAMES[one], state.hosts[one].timeline) for one in candidates):
        return "all hosts are back, and none may be promoted"
    return None


def without_names(state: State) -> Hashable:
    """Renumber the hosts, so that most states which differ only in the names become equal."""
    hosts, lock, recorded = state.hosts, state.lock, state.recorded_host
    sources = [host.source for host in hosts]
    looks = {
        index: (index == lock, index == recorded, host.log, host.role, sources.count(index))
        for index, host in enumerate(hosts)
    }
    order = sorted(looks, key=lambda one: (looks[one], looks.get(sources[one], ())))
    number = {old: new for new, old in enumerate(order)} | {NOBODY: NOBODY}
    renamed = tuple(hosts[one]._replace(source=number[hosts[one].source]) for one in order)
    rest = state._replace(hosts=(), lock=number[lock], recorded_host=number[recorded])
    if state.passed_over or state.kept:
        rest = rest._replace(
            passed_over=frozenset(number[one] for one in state.passed_over),
            doubts=frozenset((number[one], position) for one, position in state.doubts),
            kept=frozenset((number[one], log) for one, log in state.kept),
        )
    return renamed, rest


def explore(
    hosts: int,
    bounds: Bounds,
    safeguards: Safeguards,
    *,
    without: Set[str] = frozenset(),
    excuses_waking: bool = True,
) -> Result:
    """`without` has events to leave out, which shows another way to a broken promise.

    With `excuses_waking`, a renewal of an expired lock leaves only the promise about the disks.
    """
    first = model.first_state(hosts, bounds)
    seen = {without_names(first)}
    queue: deque[tuple[State, tuple[str, ...]]] = deque([(first, ())])
    while queue:
        state, story = queue.popleft()
        if promise := broken_promise(state, excuses_waking=excuses_waking):
            return Result(len(seen), (*story, promise))
        for index in range(hosts):
            for event, after in model.events(state, index, safeguards):
                step = f"{NAMES[index]} {event}"
                if after == state or step in without:
                    continue
                if (key := without_names(after)) not in seen:
                    seen.add(key)
                    queue.append((after, (*story, step)))
    return Result(len(seen))
