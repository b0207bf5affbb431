"""The kill stories on a disk that is full, read-only or over its quota.

The command reports the problem, the state stays readable, and the same command completes later.
"""

import errno
from pathlib import Path

import pytest

from keel.mesh.etcdstate.state import State
from keel.mesh.monitoring.observing.status import collect
from keel.places.unit_names import ALERT_UNIT
from keel.results.errors import DiskTrouble, LockHeld
from keel.results.outcome import Done, Result
from tests.fakes.host import VOLATILE
from tests.flow.faults.full_disk import GROWS, Refusing, Trouble, refuse_everywhere
from tests.flow.faults.kill_kit import STORIES
from tests.flow.held import warned

HERE_AND_THERE = [
    *((story, Trouble.FULL) for story in ("create", "join, the joiner", "bootstrap, the signer")),
    *((story, Trouble.READ_ONLY) for story in ("join, the inviter", "bootstrap, the other")),
    *((story, Trouble.FULL) for story in ("learner, the signer", "form, the signer")),
    *((story, Trouble.READ_ONLY) for story in ("learner, the joiner", "revocation")),
    *((story, Trouble.QUOTA) for story in ("replacement, the member", "renewal, a member")),
    ("removal of a voter, the signer", Trouble.QUOTA),
]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("story", "trouble"), HERE_AND_THERE, ids=[f"{s}: {t.name}" for s, t in HERE_AND_THERE]
)
def test_selected_stories_recover_from_a_disk_error(tmp_path, story, trouble):
    tried, _ = refuse_everywhere(STORIES[story], tmp_path, trouble, sample=2)
    assert tried >= 2


@pytest.mark.parametrize(
    "sample",
    [
        pytest.param(16, id="many", marks=pytest.mark.long),
        pytest.param(None, id="all", marks=pytest.mark.exhaustive),
    ],
)
@pytest.mark.parametrize("trouble", list(Trouble), ids=lambda it: it.name.lower())
@pytest.mark.parametrize("story", STORIES)
def test_all_stories_recover_from_a_disk_error(tmp_path, story, trouble, sample):
    tried, count = refuse_everywhere(STORIES[story], tmp_path, trouble, sample=sample)
    assert tried == count or sample is not None
    only_deletes = story == "window by removal, undone" and trouble is not Trouble.READ_ONLY
    assert (count == 0) == only_deletes


def test_a_half_installed_root_does_not_count_as_damaged(tmp_path):
    story = STORIES["signer replaced"]
    world = story.arrange(tmp_path)
    world.net.nodes["b"].disk.refuse = lambda step: (
        errno.ENOSPC if "root.key" in step.path else None
    )
    story.act(world)
    assert (world.host("b").paths.generation(1) / "root.pem").exists()
    assert State(world.host("b")).authority is None


def test_a_full_run_directory_does_not_make_a_pass_fail(world):
    world.cluster("abc")
    world.sync("b")
    victim = world.net.nodes["a"]
    volatile = victim.root / VOLATILE

    def full(step):
        below = Path(step.path).is_relative_to(VOLATILE) or Path(step.path).is_relative_to(volatile)
        return Trouble.FULL.value if below and step.name in GROWS else None

    for path in victim.host.paths.run.iterdir():
        path.unlink()  # every pass must write these files again
    victim.disk.refuse = full
    assert isinstance(world.sync("a"), Done)
    assert {one.state for one in collect(world.host("a"), world.spec("a")).members} == {"up"}
    failed = [result for result in world.tend("a") if result.result is Result.FAILED]
    assert failed == []
    assert any(text.startswith("Could not save an optional file: ") for text in victim.console.said)


def test_a_failed_sync_is_in_the_status_and_the_alerts_until_the_disk_has_space(world):
    world.cluster("abc", spare="d")
    victim = world.net.nodes["b"]
    world.timers(seconds=600.0)
    victim.disk.refuse = Refusing(Trouble.FULL, 0)
    world.join("d", world.invite("a"))
    with pytest.raises(DiskTrouble):
        world.sync("b")
    (warning,) = warnings(world, "b", "sync-failed")
    assert "no space left" in warning["text"]
    assert "df -h" in warning["remedy"]
    for _ in range(2):  # this alert is raised only after five minutes
        world.tend("b")
        world.net.clock.sleep(360)
    (text,) = alerts(world, "b")
    assert "no space left" in text
    assert victim.units.unit(ALERT_UNIT)
    victim.disk.refuse = lambda _: None
    world.sync("b")
    assert not warnings(world, "b", "sync-failed")
    world.net.clock.sleep(600)
    world.tend("b")
    assert alerts(world, "b")[-1].startswith("alert: resolved: ")


def test_a_sync_that_finds_the_lock_held_records_no_failure(world):
    world.mesh("a", mode="cloud")
    host = world.host("a")
    with host.locks.hold(host.paths.lock, what="the mesh"), pytest.raises(LockHeld):
        world.sync("a")
    assert not warnings(world, "a", "sync-failed")


def alerts(world, name):
    lines = world.net.nodes[name].console.said
    return [one for one in lines if one.startswith("alert: ") and "(sync-failed)" in one]


def warnings(world, name, code):
    return [one for one in warned(world, name) if one["code"] == code]
