"""The release check, with real git and make in a small repository, and without the lab."""

import os
import re
import subprocess

import pytest

from netns import suites
from netns.commands import main_check, release_check
from netns.commands.release_check import BESIDE_SCENARIOS, FIRST, LAST, NotOneCommit, Record
from netns.images.sources import CHECKOUT
from netns.runner import LEFT_OUT, Result

TARGETS = (*FIRST, *BESIDE_SCENARIOS, *LAST)
PARTS = release_check.parts_of({"shard 1": {"one": 2, "two": 1}, "outside": {"other": 0}})
# An interrupted recipe keeps running, because make can miss a signal while it collects a child.
MAKEFILE = f"""
SEEDS ?= all
{" ".join(TARGETS)}:
\t@echo $@ $(SEEDS) >> ../ran
\t@if [ -e ../interrupt-$@ ]; then kill -TERM $$PPID; exec sleep 60; fi
\t@if [ -e ../edit-$@ ]; then echo >> Makefile; fi
\t@if [ -e ../fail-$@ ]; then echo the reason; false; fi
"""


def git(checkout, *words):
    identity = ("-c", "user.name=keel", "-c", "user.email=keel@example.org")
    subprocess.run(["git", *identity, *words], cwd=checkout, check=True, capture_output=True)


def record_of(checkout):
    commit = release_check.commit_of(checkout)
    return Record(checkout=checkout, commit=commit, directory=checkout.parent / commit)


@pytest.fixture
def record(tmp_path, monkeypatch):
    for name in [one for one in os.environ if one.startswith(release_check.SELECTING)]:
        monkeypatch.delenv(name)  # The check deletes them, and other tests need them back.
    checkout = tmp_path / "checkout"
    checkout.mkdir()
    (checkout / "Makefile").write_text(MAKEFILE)
    git(checkout, "init")
    git(checkout, "add", ".")
    git(checkout, "commit", "-m", "first")
    return record_of(checkout)


def run(record, **verdicts):
    """Return the targets and the scenarios that ran."""
    ran = record.checkout.parent / "ran"
    ran.write_text("")
    scenarios = record.remaining(["one", "two"])

    def run_scenarios(record):
        for name in scenarios:
            record.add(Result(name=name, seconds=90, verdict=verdicts.get(name, "passed")))

    release_check.run(record, run_scenarios)
    return [line.removesuffix(" all") for line in ran.read_text().splitlines()] + scenarios


def row(text, part):
    return re.split(r"  +", re.search(rf"^{part}  .*", text, flags=re.MULTILINE)[0])[1:]


def test_everything_runs_once_and_in_full(record, capsys, monkeypatch):
    monkeypatch.setenv("SEEDS", "1")
    assert run(record) == [*TARGETS, "one", "two"]
    assert run(record) == []
    assert release_check.report(record, PARTS) == 0
    assert row(capsys.readouterr().out, "scenarios: shard 1") == ["2 of 2", "3", "passed"]


def test_an_interrupted_run_continues_with_the_interrupted_target(record, tmp_path, capsys):
    (tmp_path / "interrupt-packages").touch()
    with pytest.raises(KeyboardInterrupt):
        run(record)
    assert release_check.report(record, PARTS) == 1
    assert row(capsys.readouterr().out, "make packages") == ["0 of 1", "0", "not finished"]

    (tmp_path / "interrupt-packages").unlink()
    assert run(record) == [*TARGETS[TARGETS.index("packages") :], "one", "two"]
    assert release_check.report(record, PARTS) == 0


def test_only_failures_run_again_and_the_table_keeps_them(record, tmp_path, capsys, monkeypatch):
    (tmp_path / "fail-simulate").touch()
    monkeypatch.setenv("GNUMAKEFLAGS", "--ignore-errors")
    assert run(record, two=LEFT_OUT) == [*TARGETS, "one", "two"]
    assert release_check.report(record, PARTS) == 1
    text = capsys.readouterr().out
    assert row(text, "scenarios: shard 1") == ["1 of 2", "3", "FAILED"]
    (log,) = record.directory.glob("simulate-*.log")
    assert f"make simulate: failed: see {log}\n" in text
    assert "the reason" in log.read_text()

    (tmp_path / "fail-simulate").unlink()
    assert run(record) == ["simulate", "two"]
    assert release_check.report(record, PARTS) == 0
    text = capsys.readouterr().out
    assert row(text, "make simulate")[-1] == "passed after a failure"
    assert str(log) in text


def test_no_result_is_recorded_for_a_changed_checkout(record, tmp_path):
    (tmp_path / "edit-test").touch()
    with pytest.raises(NotOneCommit, match="Makefile differs"):
        run(record)
    git(record.checkout, "commit", "-am", "second")
    with pytest.raises(NotOneCommit, match="no longer at commit"):
        record.add(Result(name="one", seconds=1, verdict="passed"))
    assert [result.name for result in record.results()] == ["make lint"]


def test_a_new_file_is_a_change(record):
    (record.checkout / "test_new.py").touch()
    with pytest.raises(NotOneCommit, match=r"test_new\.py differs"):
        release_check.commit_of(record.checkout)


def test_the_release_check_has_everything_that_ci_runs():
    recipes = (CHECKOUT / "netns/lab.mk").read_text()
    called = " ".join(re.findall(r"\$\(MAKE\)([^;\n]*)", recipes)).split()
    in_ci = {word for word in called if not word.startswith("-")} | set(main_check.TARGETS)
    groups = {"check", "check-rest", "beside-scenarios", "other-checks"}
    as_a_whole = {"images-quick", "images-rest", "scenarios-rest", "image-test-third"}
    assert in_ci - groups - as_a_whole <= set(TARGETS)

    listed = suites.read()
    names = {name for part in release_check.parts_of(listed).values() for name in part}
    assert set().union(*listed.values()) - names == set(listed[suites.OUTSIDE])
