import os
import re
import signal
import time
from dataclasses import replace

import pytest

from netns.commands.check import exit_status, mismatches, table
from netns.images.sources import require_commit
from netns.runner import (
    Result,
    next_to_start,
    reason,
    run_all,
    run_in_child,
    snapshot_name,
    without_history,
)
from netns.scenario import (
    STANDARD,
    Failed,
    Pings,
    Report,
    VoidLink,
    discover,
    is_void,
    load,
    parse_pings,
    wait_for_standard_link,
)
from tests.cases import cases

ANSWERS = """\
PING 198.51.100.2 (198.51.100.2) 56(84) bytes of data.
64 bytes from 198.51.100.2: icmp_seq=1 ttl=64 time=244 ms
64 bytes from 198.51.100.2: icmp_seq=3 ttl=64 time=250.5 ms
64 bytes from 198.51.100.2: icmp_seq=3 ttl=64 time=251 ms (DUP!)
"""


def make_result(name, verdict="passed"):
    return Result(name=name, seconds=61.2, verdict=verdict, cpu=17.4)


def make_pings(*, lost=8, outside=0, sent=400):
    times = (250.0,) * (sent - lost - outside) + (300.0,) * outside
    return Pings(sent=sent, times_ms=times)


def test_pings_are_parsed_and_a_duplicate_reply_counts_once():
    pings = parse_pings(ANSWERS, 4)
    assert pings == Pings(sent=4, times_ms=(244.0, 251.0))
    assert str(pings) == "244/248/251 ms, 50.0 % of 4 lost"


@cases(
    "pings, void",
    {
        "the bad link": (make_pings(), False),
        "nothing lost": (make_pings(lost=0), True),
        "too much lost": (make_pings(lost=33), True),
        "one in a hundred late": (make_pings(outside=4), False),
        "more than one in a hundred late": (make_pings(outside=5), True),
        "dead": (make_pings(lost=400), True),
    },
)
def test_a_link_is_void_when_it_is_not_the_standard_bad_one(pings, void):
    assert is_void(pings) is void


def test_a_scenario_waits_until_the_load_no_longer_delays_the_link(capsys):
    measurements = [make_pings(outside=200)] * 10 + [make_pings(), make_pings(lost=400)]
    wait_for_standard_link(lambda: measurements.pop(0), Report("one"))
    assert len(measurements) == 1
    assert capsys.readouterr().out.count("out of range") == 10


def test_a_link_that_stays_out_of_range_is_void():
    with pytest.raises(VoidLink):
        wait_for_standard_link(lambda: make_pings(lost=0), Report("one"))


def test_a_scenario_that_is_missing_or_not_required_fails():
    results = mismatches({"one", "three"}, {"one", "two"})
    assert {one.name: one.verdict for one in results} == {"two": "missing", "three": "not-required"}


def test_the_table_ends_with_the_count_and_why_each_failed():
    void = replace(make_result("three", "void"), why="two void links")
    text = table([make_result("one"), void])
    assert text.splitlines() == [
        "SCENARIO  SECONDS  CPU  RESULT  LINK  WIREGUARD  SEED",
        "one       61       17   passed  -     -          -",
        "three     61       17   void    -     -          -",
        "1 passed, 1 failed",
        "three: two void links",
    ]


def test_without_the_history_the_mixed_mesh_is_left_out_and_that_fails_in_ci(tmp_path):
    results = without_history(discover(), lambda commit: require_commit(commit, tmp_path))
    assert "mixed" in [result.name for result in results]
    assert f"0 failed, {len(results)} left out\n" in table(results)
    assert "\nmixed: left out: the scenario needs commit a976c8a of" in table(results)
    assert "\nsites_mixed: left out: the scenario needs commit a976c8a of" in table(results)
    assert exit_status(results, {}) == 0
    assert exit_status(results, {"KEEL_LEAVE_NOTHING_OUT": "1"}) == 1
    assert exit_status([*results, make_result("one", "failed")], {}) == 1
    assert without_history(discover(), lambda _: None) == []


def test_a_mixed_variant_runs_the_same_story_from_the_previous_release():
    plain, mixed = load("sites")
    assert (plain.name, plain.image, plain.upgraded) == ("sites", "appliance", ())
    assert mixed == replace(plain, name="sites_mixed", image="released", upgraded=("d",))


def test_scenarios_share_a_snapshot_across_links_but_not_across_preparations():
    (storm,) = load("postgresql_storm")
    assert snapshot_name(replace(storm, link=STANDARD), 1) == snapshot_name(storm, 1)
    others = (replace(storm, saved=None), replace(storm, joined=True), replace(storm, nat={}))
    assert snapshot_name(storm, 1) not in {snapshot_name(one, 1) for one in others}


def test_all_scenarios_with_a_saved_database_can_share_it():
    (storm,) = load("postgresql_storm")
    snapshots = {snapshot_name(one, 1) for one in discover() if one.saved}
    assert snapshots == {snapshot_name(storm, 1)}


def test_the_reason_for_a_failure_names_the_line_and_is_truncated():
    try:
        Report("mesh_join").expect(False, "a and b see each other " + 1000 * ".")
    except Failed as error:
        why = reason(error)
    assert re.match(r"scenario\.py:\d+: Failed: a and b see each other \.", why)
    assert len(why) == 600


def passes(name, _, sender):
    sender.send(make_result(name))


def dies_or_passes(name, run, sender):
    if name == discover()[0].name:
        os.kill(os.getpid(), signal.SIGKILL)
    passes(name, run, sender)


def exits(*_):
    raise SystemExit(3)


def never_ends(*_):
    time.sleep(600)


@cases(
    "work, seconds, expected",
    {
        "passed": (passes, 60, (make_result("one"), "")),
        "exit": (exits, 60, (None, "exited with status 3")),
        "hangs": (never_ends, 0.1, (None, "did not finish in 0.1 s")),
    },
)
def test_run_in_child_reports_how_the_process_ended(work, seconds, expected):
    assert run_in_child(work, "one", 1, seconds) == expected


@cases(
    "waiting, running, at_once, expected",
    {
        "in the given order": ("Heavy light", "", 5, "Heavy"),
        "a light one passes a second heavy one": ("Heavy light", "One", 5, "light"),
        "a larger machine": ("Heavy light", "One", 6, "Heavy"),
        "no room": ("Heavy light", "One two three", 5, None),
        "a heavy one alone": ("Heavy", "", 1, "Heavy"),
    },
)
def test_a_heavy_scenario_takes_several_places(waiting, running, at_once, expected):
    (model,) = load("mesh_join")

    def scenarios(text):
        return [replace(model, name=name, is_heavy=name.istitle()) for name in text.split()]

    chosen = next_to_start(scenarios(waiting), scenarios(running), at_once)
    assert (chosen and chosen.name) == expected


def test_a_scenario_whose_process_dies_fails_and_the_others_continue():
    first, second, *_ = discover()
    cleaned = []
    results = run_all(
        [first, second],
        at_once=2,
        work=dies_or_passes,
        clean=lambda scenario, _: cleaned.append(scenario.name),
    )
    assert [(one.name, one.verdict) for one in results] == [
        (first.name, "crashed"),
        (second.name, "passed"),
    ]
    assert cleaned == [first.name]
    expected = f"1 passed, 1 failed\n{first.name}: its process exited with status -9\n"
    assert table(results).endswith(expected)
