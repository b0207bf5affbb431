"""The storm's draw, and the judgments that must be able to fail."""

from netns.storm import faults, history
from netns.storm.history import Commit, Outage

HOSTS = ("a", "b", "c")


def commit(server, timeline, sent, acknowledged):
    return Commit(key="", server=server, timeline=timeline, sent=sent, acknowledged=acknowledged)


def outage(hosts, begin, end):
    return Outage(hosts=frozenset(hosts), span=(begin, end))


def test_a_seed_fixes_the_faults_and_twenty_minutes_have_every_kind():
    assert faults.draw(1, 1200) == faults.draw(1, 1200) != faults.draw(2, 1200)
    assert {fault.kind for fault in faults.draw(1, 1200)} == set(faults.KINDS)


def test_a_delayed_acknowledgment_is_no_second_primary():
    assert not history.split_brain([commit("a", 1, 0, 30), commit("b", 2, 20, 21)])


def test_a_commit_beside_the_successor_is_found():
    for late in (commit("a", 1, 22, 23), commit("c", 2, 22, 23)):
        assert history.split_brain([commit("a", 1, 0, 1), commit("b", 2, 20, 21), late]) == [late]


def test_a_pause_counts_only_while_two_hosts_and_their_link_are_up():
    pauses = history.pauses(commit("a", 1, 0, moment) for moment in (0, 5, 10, 70, 71))
    assert pauses == [(10, 70)]
    outages = [outage("a", 10, 100), outage("bc", 20, 40), outage("d", 0, 100)]
    assert history.recovery_seconds(pauses[0], HOSTS, outages) == 30
    assert history.availability((0, 100), pauses, HOSTS, outages) == 40 / 80


def test_a_pause_counts_against_a_full_primary_only_while_nothing_else_is_wrong():
    full, paused = outage("a", 100, 300), [(0, 50), (90, 280), (290, 900)]
    assert history.longest_stall(full, paused, HOSTS, [full, outage("d", 0, 900)]) == 180
    assert history.longest_stall(full, paused, HOSTS, [full, outage("bc", 150, 200)]) == 80
    assert history.longest_stall(full, paused[:1], HOSTS, [full]) == 0
