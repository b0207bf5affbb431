"""The workflows run every shard where they should, and call only what exists."""

import re

from ruamel.yaml import YAML

from netns import suites
from netns.commands import plan
from tests.conventions.docs_kit import REPOSITORY

LISTED = suites.read()


def workflow(name):
    return YAML(typ="safe").load(REPOSITORY / ".github/workflows" / name)


def test_a_push_runs_only_the_main_check():
    assert plan.jobs("push", LISTED, day=1) == ["check"]


def test_a_tag_runs_every_shard_and_the_publication_waits_for_that():
    jobs = plan.jobs("tag", LISTED, day=1)
    assert {"check", "scenarios-fixed"} < set(jobs)
    assert re.findall(r"KEEL_SHARD=(\d+)", " ".join(jobs)) == list(map(str, suites.shards(LISTED)))
    release = workflow("release.yml")["jobs"]
    assert release["test"]["uses"] == "./.github/workflows/test.yml"
    assert "test" in release["publish"]["needs"]


def test_each_night_adds_other_seeds_to_the_jobs_of_a_tag():
    (*jobs, first), (*_, second) = (plan.jobs("night", LISTED, day) for day in (20000, 20001))
    assert jobs == plan.jobs("tag", LISTED, day=20000)
    assert (first, second) == ("simulate SEEDS=2000000-2000099", "simulate SEEDS=2000100-2000199")


def test_every_job_names_targets_of_the_makefiles():
    rules = (REPOSITORY / "Makefile").read_text() + (REPOSITORY / "netns/lab.mk").read_text()
    words = " ".join(plan.jobs("night", LISTED, day=1)).split()
    assert {word for word in words if "=" not in word} <= set(re.findall(r"(?m)^([a-z-]+):", rules))


def test_no_target_creates_the_python_environment_beside_the_hosts_check():
    included = re.findall(r"\S+\.mk\b", (REPOSITORY / "Makefile").read_text())
    rules = "".join((REPOSITORY / name).read_text() for name in ("Makefile", *included))
    needed = re.findall(r"(?m)^[a-z -]+:([^#\n]*)", rules)
    assert [one for one in needed if "venv" in one.split() and "-deps" in one] == []


def test_the_container_has_the_shared_memory_of_the_workflow():
    workflow = (REPOSITORY / ".github/workflows/test.yml").read_text()
    container = (REPOSITORY / ".ci/container").read_text()
    (size,) = re.findall(r"--shm-size=(\w+)", workflow)
    (remount,) = re.findall(r"- run: (mount .* /dev/shm)\n", workflow)
    assert f"noexec,size={size} " in container
    assert f"\n{remount} " in container
