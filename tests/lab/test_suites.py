"""Every scenario has its turn in CI."""

import os
import subprocess

import pytest

from netns import suites
from netns.commands.check import arguments, how_to_repeat, selection
from netns.runner import Result
from netns.scenario import discover
from tests.cases import cases
from tests.conventions.docs_kit import REPOSITORY

LISTED = suites.read()
SHARDS = suites.shards(LISTED)
EXAMPLE = """\
[quick]
join
# A comment.
[fixed]
reset
kills
restore 300  # Another comment.
[shard 1]
clone 100
[shard 2]
sites 200
storm   600
[outside]
vault
"""


def test_every_scenario_is_in_exactly_one_suite():
    listed = [name for suite in LISTED.values() for name in suite]
    assert len(listed) == len(set(listed))
    assert sorted(listed) == sorted(one.name for one in discover())


def test_only_a_scenario_that_downloads_other_programs_is_outside_ci():
    assert list(LISTED) == [suites.QUICK, suites.FIXED, *SHARDS.values(), suites.OUTSIDE]
    assert set(LISTED[suites.OUTSIDE]) == {"applications", "next_debian"}


def test_the_shards_are_numbered_from_one():
    assert list(SHARDS) == list(range(1, len(SHARDS) + 1))


def shard_after_commit(checkout, seconds):
    identity = ["-c", "user.name=test", "-c", "user.email=test@example.org"]
    argv = ["git", *identity, "commit", "--allow-empty", "--no-gpg-sign", "--message=test"]
    date = {"GIT_COMMITTER_DATE": f"@{20000 * suites.DAY_SECONDS + seconds} +0000"}
    subprocess.run(argv, cwd=checkout, env=os.environ | date, check=True)
    return suites.selected_shard(LISTED, checkout)


def test_the_commits_of_a_day_share_a_shard_and_the_next_days_have_all_others(
    tmp_path, monkeypatch
):
    monkeypatch.delenv("KEEL_SHARD", raising=False)
    assert suites.selected_shard(LISTED, tmp_path) == 1
    subprocess.run(["git", "init", tmp_path], check=True)
    days = [shard_after_commit(tmp_path, day * suites.DAY_SECONDS) for day in range(len(SHARDS))]
    assert sorted(days) == list(SHARDS)
    assert shard_after_commit(tmp_path, suites.DAY_SECONDS - 1) == days[0]


def test_a_variable_overrides_the_shard(monkeypatch):
    monkeypatch.setenv("KEEL_SHARD", "2")
    assert suites.selected_shard(LISTED) == 2
    for wrong in ("0", "two", str(len(SHARDS) + 1)):
        monkeypatch.setenv("KEEL_SHARD", wrong)
        with pytest.raises(SystemExit, match=f"the shards are 1 to {len(SHARDS)}"):
            suites.selected_shard(LISTED)


def test_a_failure_ends_with_the_command_that_repeats_it():
    results = [Result(name=word, seconds=1, verdict=word) for word in ("passed", "failed", "void")]
    asked = arguments(["--kernel", "--seed", "7"], [], LISTED)
    assert how_to_repeat(results, asked).endswith("netns/check --kernel --seed 7 failed void\n")
    assert not how_to_repeat(results[:1], asked)


def test_every_third_of_the_slower_tests_has_its_turn_in_any_three_shards_in_a_row():
    thirds = [suites.third_of(shard) for shard in SHARDS] * 2
    assert all(sorted(thirds[start : start + 3]) == [1, 2, 3] for start in range(len(SHARDS)))


def test_the_shards_have_recorded_times_and_are_balanced():
    assert [name for one in SHARDS.values() for name, took in LISTED[one].items() if not took] == []
    totals = {one: sum(LISTED[one].values()) for one in SHARDS.values()}
    # A shard with a single scenario cannot be made shorter.
    divisible = [total for one, total in totals.items() if len(LISTED[one]) > 1]
    assert max(divisible) <= 1.5 * min(totals.values()), totals


def test_no_shard_installs_the_saved_database_for_a_single_scenario():
    sharing = {one.name for one in discover() if one.saved}
    assert [shard for shard in SHARDS.values() if len(sharing & set(LISTED[shard])) == 1] == []


def test_no_shard_has_more_heavy_work_than_fits_into_ci():
    """With `make check`, that is about 75 minutes on two slow cores."""
    heavy = {one.name for one in discover() if one.is_heavy}
    for shard in SHARDS.values():
        chosen = {**LISTED[suites.FIXED], **LISTED[shard]}
        assert 0 < sum(took for name, took in chosen.items() if name in heavy) <= 3000, shard


@cases(
    "argv, expected",
    {
        "as in CI": ("", "storm restore sites join reset kills"),
        "quick": ("--quick", "join"),
        "fixed": ("--fixed", "restore reset kills"),
        "rest": ("--rest", "storm restore sites reset kills"),
        "long": ("--long", "clone vault"),
        "kernel": ("--kernel", "join lab_itself"),
        "kernel and a name": ("--kernel unlisted", "unlisted"),
        "one shard": ("--shard 1", "clone"),
        "names": ("unlisted join unlisted", "unlisted join"),
    },
)
def test_the_arguments_select_the_scenarios_and_their_order(tmp_path, argv, expected):
    (tmp_path / "list").write_text(EXAMPLE)
    listed = suites.read(tmp_path / "list")
    asked = arguments(argv.split(), ["join", "unlisted"], listed)
    assert selection(asked, listed, shard=2) == expected.split()


def test_the_guide_lists_exactly_the_scenarios_of_make_check():
    guide = (REPOSITORY / "netns/README.md").read_text()
    table = guide.partition("\n| scenario |")[2].partition("\n\n")[0]
    assert {row.split("`")[1] for row in table.splitlines()[2:]} == set(LISTED[suites.QUICK])
