"""Searches the states of the real rule of the fence, with a model of Raft's election around it.

The cluster has committed the entries FIRST, SECOND and THIRD. A state gives each member a disk and
a role, cuts some links while the members start, and heals them for the election. In a cluster that
has grown, SECOND has added the last two members, so a voter without it counts only three voters.
"""

from collections import namedtuple
from itertools import combinations, combinations_with_replacement, product

import pytest

from keel.mesh.etcd.local import fence_policy
from keel.mesh.etcd.local.fence_policy import UNLIMITED, Entry, Known, Log

FIRST, SECOND, THIRD = Entry(term=1, index=1), Entry(term=2, index=2), Entry(term=2, index=3)
DEPOSED = Entry(term=1, index=9)
"""The end of a former leader's log, which has only FIRST of the committed entries."""
HELD = {FIRST: 1, DEPOSED: 1, SECOND: 2, THIRD: 3}
"""How many committed entries a log has. The model never asks the rule for that."""

Member = namedtuple("Member", "role end committed")
RESTORED, STARTS, RUNS, OFF = "restored", "starts", "runs", "off"
BEHIND = [(FIRST, FIRST), (DEPOSED, FIRST), (SECOND, SECOND)]
COMPLETE = [(THIRD, THIRD), (THIRD, SECOND)]
MEMBERS = [
    *(Member(RESTORED, *disk) for disk in BEHIND),
    *(Member(role, *disk) for role in (STARTS, RUNS) for disk in (*BEHIND, *COMPLETE)),
    Member(OFF, THIRD, THIRD),
]


def majority(size):
    return size // 2 + 1


class State:
    def __init__(self, members, cut, *, has_grown, inside):
        self.members = members
        self.everyone = range(len(members))
        self.cut = cut
        self.has_grown = has_grown
        self.inside = inside
        self.known = {}
        self.told = dict.fromkeys(self.everyone, 0)
        """The newest commit of which each starting member has heard, by the model."""
        self.on = {number for number in self.everyone if members[number].role != OFF}

    def ask(self, asker):
        links = (other for other in self.on - {asker} if {asker, other} not in self.cut)
        logs = {other: self._log(other) for other in links}
        others = set(self.everyone) - {asker}
        self.known[asker] = fence_policy.learn(self.known.get(asker, Known()), logs, others)
        for other in logs:
            heard = (HELD[self.members[other].committed], self.told[other])
            self.told[asker] = max(self.told[asker], *heard)

    def _log(self, number):
        _, end, committed = self.members[number]
        passed_on = self.known.get(number, Known()).newest()
        return Log(end=end, committed=committed, passed_on=passed_on)

    def elections(self, among):
        """Yield each candidate that can win, with the members that would vote for it."""
        fences = {n: self.inside(self._log(n), known) for n, known in self.known.items()}

        def admits(one, other):
            return one == other or fences.get(one) is None or other in fences[one]

        for candidate in among:
            end = self.members[candidate].end
            size = 3 if self.has_grown and HELD[end] == 1 else len(self.members)
            votes = [
                voter
                for voter in among
                if voter < size and admits(voter, candidate) and admits(candidate, voter)
                if _order(self.members[voter].end) <= _order(end)
            ]
            if candidate < size and len(votes) >= majority(size):
                yield candidate, votes, majority(size)

    def loses_an_entry(self):
        """A voter that has heard of a commit must be of no use to a candidate that lacks it."""
        for candidate, votes, quorum in self.elections(self.on):
            aware = {v for v in votes if self.told[v] > HELD[self.members[candidate].end]}
            if candidate in aware or len(votes) - len(aware) < quorum:
                return True
        return False

    def leaves_a_majority_idle(self):
        """Every intact majority elects a leader, even if all other members have died since."""
        intact = [number for number in self.on if self.members[number].role != RESTORED]
        known, told, on = self.known, self.told, self.on
        for group in combinations(intact, majority(len(self.members))):
            self.known, self.told, self.on, self.cut = dict(known), dict(told), set(group), ()
            for number in known.keys() & self.on:
                self.ask(number)
            if not any(len(votes) >= len(group) for _, votes, _ in self.elections(group)):
                return True
        self.on = on
        return False


def _order(entry):
    return entry.term, entry.index


def is_possible(members):
    """A restored member had every entry. THIRD must have been on a majority."""
    had = sum(member.end == THIRD or member.role == RESTORED for member in members)
    return had >= majority(len(members))


def three_voters():
    links = [set(pair) for pair in combinations(range(3), 2)]
    cuts = [cut for count in range(4) for cut in combinations(links, count)]
    return product(product(MEMBERS, repeat=3), cuts)


def with_one_cut(lineups):
    cuts = [(), *((set(pair),) for pair in combinations(range(5), 2))]
    return product(lineups, cuts)


def five_voters():
    lineups = list(combinations_with_replacement(MEMBERS, 5))
    return with_one_cut(lineups + [lineup[::-1] for lineup in lineups])


def grown_to_five():
    # A member that votes in the grown cluster has the entry that has added it.
    added = [member for member in MEMBERS if member.role == RESTORED or HELD[member.end] > 1]
    parts = product(
        combinations_with_replacement(MEMBERS, 3), combinations_with_replacement(added, 2)
    )
    return with_one_cut(founders + later for founders, later in parts)


def search(states, *, every=1, inside=fence_policy.inside):
    """Return the number of states, and the first fault."""
    count = 0
    for number, (members, cut) in enumerate(states()):
        if number % every or not is_possible(members):
            continue
        count += 1
        state = State(members, cut, has_grown=states is grown_to_five, inside=inside)
        for starter in state.everyone:
            if members[starter].role in (RESTORED, STARTS):
                state.ask(starter)
        if state.loses_an_entry():
            return count, ("an entry is lost", members, cut)
        if state.leaves_a_majority_idle():
            return count, ("a majority does not serve", members, cut)
    return count, None


CLUSTERS = [three_voters, five_voters, grown_to_five]
SAMPLE = {three_voters: 7, five_voters: 97, grown_to_five: 211}


@pytest.mark.parametrize("states", CLUSTERS)
def test_a_sample_of_the_states_loses_nothing_and_serves(states):
    count, fault = search(states, every=SAMPLE[states])
    assert (count > 500, fault) == (True, None)


@pytest.mark.exhaustive
@pytest.mark.parametrize("states", CLUSTERS)
def test_every_state_loses_nothing_and_serves(states):
    count, fault = search(states)
    print(f"{states.__name__}: {count} states")
    assert fault is None


def by_index_alone(own, known):
    return fence_policy.inside(Log(end=Entry(index=own.end.index)), known)


def only_witnesses(own, known):
    allowed = fence_policy.inside(own, known)
    return allowed and allowed & fence_policy.missing(own, known).keys()


@pytest.mark.parametrize("states", CLUSTERS)
@pytest.mark.parametrize(
    ("inside", "expected"),
    [
        (lambda *_: None, "an entry is lost"),
        (by_index_alone, "an entry is lost"),
        (only_witnesses, "a majority does not serve"),
    ],
)
def test_the_search_finds_the_fault_of_another_rule(states, inside, expected):
    _, fault = search(states, every=SAMPLE[states], inside=inside)
    assert fault[0] == expected


LAGGING = Log(end=SECOND, committed=SECOND)


def test_a_witness_counts_until_it_reports_the_loss_or_is_removed():
    known = fence_policy.learn(Known(), {"a": Log(end=THIRD, committed=THIRD)}, "ac")
    after_power_cut = {"a": Log(end=THIRD, committed=SECOND)}
    for logs in ({}, after_power_cut):
        assert fence_policy.inside(LAGGING, fence_policy.learn(known, logs, "ac")) == {"a"}
    told = {"c": Log(end=SECOND, committed=SECOND, passed_on=known.newest())}
    for logs, others in (({"a": Log(), **told}, "ac"), (told, "c")):
        assert fence_policy.inside(LAGGING, fence_policy.learn(known, logs, others)) is None


def test_a_leader_has_the_entries_that_a_follower_reports_a_moment_later():
    later = Entry(term=2, index=40)
    logs = {
        "a": Log(end=Entry(term=2, index=UNLIMITED), committed=THIRD),
        "c": Log(end=later, committed=later),
        "deposed": Log(end=Entry(term=1, index=UNLIMITED), committed=FIRST),
    }
    assert fence_policy.inside(LAGGING, fence_policy.learn(Known(), logs, logs)) == {"a", "c"}


def test_a_report_without_a_term_keeps_the_fence_around_a_deposed_leader():
    known = fence_policy.learn(Known(), {"a": Log(end=THIRD, committed=THIRD)}, "ac")
    of_etcd = Entry(index=THIRD.index)
    known = fence_policy.learn(known, {"a": Log(end=of_etcd, committed=of_etcd)}, "ac")
    assert fence_policy.inside(Log(end=DEPOSED, committed=FIRST), known) == {"a"}


@pytest.mark.parametrize("lost", [Entry(term=1, index=500), Entry(term=7, index=2)])
def test_the_log_of_a_lost_history_fences_nobody(lost):
    known = fence_policy.learn(Known(), {"a": Log(end=lost, committed=lost)}, "ac")
    assert fence_policy.inside(Log(end=THIRD, committed=THIRD), known) is None
