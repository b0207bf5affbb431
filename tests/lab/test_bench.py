"""A part of the benchmark that fails keeps its journals, and stops no other part."""

import pytest

from netns.benches import congestion, database, failover, relay
from netns.benches.rows import Row
from netns.commands import bench
from netns.commands.bench import BenchLab
from netns.machines.lab import LabError
from netns.scenario import Failed


class RecordingLab(BenchLab):
    """Records the last steps of a lab, which would need root."""

    def __init__(self, collecting_raises=None):
        super().__init__("recorded")
        self.steps = []
        self.collecting_raises = collecting_raises

    def collect_failure(self, parent=None):
        if self.collecting_raises:
            raise self.collecting_raises
        self.steps.append("saved")

    def down(self):
        self.steps.append("removed")


def one_row(asked):
    (part,) = asked.parts
    yield Row(what=part, keel="1")


@pytest.mark.parametrize("error", [TimeoutError("no voter"), Failed("no voter"), KeyError("id")])
def test_the_other_parts_run_after_a_failure_and_the_status_is_1(capsys, error):
    def measure(asked):
        yield from one_row(asked)
        if asked.parts == ("join",):
            raise error

    assert bench.run_parts(bench.wanted(["bootstrap", "join", "learner"]), measure) == 1
    output, errors = capsys.readouterr()
    assert "| bootstrap | 1 |  |  |\n| join | 1 |  |  |\n| learner | 1 |  |  |" in output
    summary = f"netns/bench: error: the part join failed: {type(error).__name__}: {error}"
    assert errors.splitlines()[-1] == summary


def test_the_status_is_0_if_all_parts_ran(capsys):
    assert bench.run_parts(bench.wanted([]), one_row) == 0
    assert capsys.readouterr().out.count("| 1 |") == len(bench.Part)


def test_an_interrupt_ends_the_benchmark_with_the_rows_so_far(capsys):
    def measure(asked):
        yield from one_row(asked)
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        bench.run_parts(bench.wanted(["join", "learner"]), measure)
    assert capsys.readouterr().out.count("| 1 |") == 1


def test_every_lab_of_a_failed_part_saves_its_journals_before_it_is_removed():
    with pytest.raises(TimeoutError), RecordingLab() as ours, RecordingLab() as theirs:
        raise TimeoutError
    assert ours.steps == theirs.steps == ["saved", "removed"]


def test_a_lab_saves_nothing_after_a_success():
    with RecordingLab() as lab:
        pass
    assert lab.steps == ["removed"]


def test_a_lab_that_is_not_up_does_not_hide_the_failure():
    with pytest.raises(TimeoutError), RecordingLab(LabError("not up")) as lab:
        raise TimeoutError
    assert lab.steps == ["removed"]


def test_the_goals_of_the_failover():
    assert failover.pause_row([2.0, 2.9, 9.0]).goal.endswith(": met")
    assert "not met" in failover.pause_row([2.0, 3.1, 3.2]).goal
    assert failover.idle_row(0, 1800).goal.endswith(": met")
    assert "too short" in failover.idle_row(0, 20).goal
    assert "not met" in failover.idle_row(1, 20).goal


def test_the_goal_of_the_throughput_is_the_median_of_the_ratios():
    def rates(*megabits):
        return [relay.Transfer(megabits=one, ends_cpu=1, relay_cpu=1) for one in megabits]

    results = {"keel": rates(95, 10, 400), "Nebula": rates(100, 100, 200)}
    assert relay.verdict(results, "Nebula", 0.9).endswith("(0.95): met")
    assert "not met" in relay.verdict(results, "Nebula", 1.0)
    uneven = {"keel": rates(1, 6.4, 8.6), "Nebula": rates(6.6, 7, 8.7)}
    assert relay.lowest_verdict(uneven).endswith("(1.00 against 3.50): **not met**")
    assert relay.lowest_verdict({**uneven, "keel": rates(3.5, 9)}).endswith(": met")


def test_the_goal_of_bbr_compares_keels_median_with_that_of_cubic():
    found = {congestion.KEEL: [1, 30, 31], congestion.CUBIC: [2, 1, 9], congestion.BBR: [40]}
    row = congestion.compared("copy", found, float, goal=15)
    assert row.keel == "bbr: median 30 (1, 30, 31)"
    assert row.beside == (
        "bare etcd with cubic: median 2 (2, 1, 9); bare etcd with bbr: median 40 (40)"
    )
    assert row.goal == "at least 15 x (15.00): met"
    assert "not met" in congestion.compared("copy", found, float, goal=16).goal


def death(pause, *, of_primary=False, of_etcd_leader=True, lost=0):
    return database.Death(
        of_primary=of_primary, of_etcd_leader=of_etcd_leader, pause=pause, acknowledged=9, lost=lost
    )


def goals_met(deaths, demotions=0):
    return [row.goal.endswith(": met") for row in database.table(database.FAST, deaths, demotions)]


def test_the_goals_of_the_database():
    primary_alone = death(30, of_primary=True, of_etcd_leader=False)
    assert goals_met([death(5), primary_alone]) == [True, True, True, True]
    assert goals_met([death(1, lost=1)]) == [False, True, True]
    assert goals_met([death(1)], demotions=1) == [True, False, True]
    assert goals_met([death(1), death(5.1)]) == [True, True, False]
    assert goals_met([primary_alone, death(31, of_primary=True)]) == [True, True, True, False]


def test_the_database_has_ten_rounds_unless_rounds_are_given():
    default, given = bench.wanted([]), bench.wanted(["--rounds", "2"])
    assert (default.rounds, default.database_rounds) == (3, 10)
    assert (given.rounds, given.database_rounds) == (2, 2)
