"""What `rotate-ca` prints is true in the state in which it is printed."""

import pytest

from keel.cli.etcd import rotation as rotation_cli
from keel.mesh.etcd.ca import stale_signer
from keel.mesh.etcd.cluster.restart import RestartRequest
from keel.mesh.etcd.rotation import member
from keel.mesh.etcd.rotation.phases import RotationPhase
from keel.mesh.node import store
from tests.flow.arranged import arranged, given
from tests.flow.commands import document, typed
from tests.flow.etcd.rotation.rotation_kit import (
    acknowledge,
    fingerprint,
    roll_back,
    start,
    until,
    use_elsewhere,
)
from tests.flow.growing import three_in_a_cluster

pytestmark = pytest.mark.simulated_hours

ROTATE = "mesh etcd rotate-ca"


@given
@arranged
def switched(scratch):
    """Root g2 signs. The program `copies` runs elsewhere, and has certificates of both roots."""
    world = three_in_a_cluster(scratch)
    use_elsewhere(world, "first")
    start(world)
    until(world, RotationPhase.AWAITING_CREDENTIALS)
    use_elsewhere(world, "second")
    acknowledge(world, fingerprint(world, "second"))
    until(world, RotationPhase.SWITCHED)
    return world


def hint(world):
    status, _, notes = typed(world, "a", ROTATE)
    assert status == 0
    return notes[-1]


def test_a_rollback_does_not_deny_a_certificate_of_the_old_root(switched):
    roll_back(switched)
    switched.timers(seconds=7.0, rounds=2)
    assert typed(switched, "a", ROTATE)[1].splitlines()[-2:] == [
        'waiting for you: create new credentials for "copies" on b, because the newest ones are'
        " from root g2",
        "  b# keel mesh etcd credentials copies --out DIR",
    ]
    _, refusal = document(switched, "b", "mesh etcd credentials copies --acknowledge 00")
    assert (refusal["rule"], refusal["summary"]) == (
        "credential-old",
        "the newest certificate of copies is not from root g1",
    )


def test_a_rollback_reports_no_restart_while_members_take_turns(switched):
    """b is reopening its connections, and so makes c wait."""
    roll_back(switched)
    b, c = switched.host("b"), switched.host("c")
    for name in "acac":
        store.save_optional(b, b.paths.restart, RestartRequest(since=b.clock.monotonic()))
        c.console.waited.clear()
        switched.sync(name)
        step = switched.tend_step(name, "roots")
    (waiting,) = step.waiting
    assert waiting.waiting_for == "b"
    assert c.console.waited
    texts = [waiting.text, member.progress(c).why, *c.console.waited]
    assert [text for text in texts if "restart" in text] == []


def lose_old_key(world):
    (world.host("a").paths.generation(1) / "root.key").unlink()


def damage_old_key(world):
    (world.host("a").paths.generation(1) / "root.key").write_text("damaged")


@pytest.mark.parametrize("change", [lose_old_key, damage_old_key])
def test_rollback_is_offered_only_with_the_old_key(switched, change):
    assert f"`keel {ROTATE} rollback`" in hint(switched)
    change(switched)
    assert typed(switched, "a", f"{ROTATE} rollback --dry-run")[0] != 0
    assert f"{ROTATE} rollback" not in hint(switched)
    assert f"`keel {ROTATE} drop-old`" in hint(switched)


def test_no_step_is_offered_while_the_signer_has_to_catch_up(switched):
    stale_signer.suspend_signing(switched.host("a"))
    for step in ("rollback", "drop-old"):
        assert document(switched, "a", f"{ROTATE} {step}")[1]["rule"] == "holder-restored"
        assert f"{ROTATE} {step}" not in hint(switched)


class Interrupted(BaseException):
    """Ends a command that would wait without limit."""


def test_follow_shows_what_is_done_and_what_is_awaited(switched):
    """c is offline, so the command runs until the operator interrupts it."""
    switched.off("c")
    lines = []

    def show(line):
        lines.append(line)
        if len(lines) == 2:
            raise Interrupted

    switched.host("a").console.waiting = show
    with pytest.raises(Interrupted):
        rotation_cli.rotate_ca.run(
            switched.host("a"),
            step=None,
            algorithm=None,
            follow=True,
            two_voters=False,
            dry_run=False,
        )
    assert set(lines) == {"Switching roots: 2 of 3 members done, waiting for c (offline)"}
