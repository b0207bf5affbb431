"""What happens to members during a rotation of etcd's root, in each of its phases."""

import pytest

from keel.mesh.etcd.rotation import signer
from keel.mesh.etcd.rotation.phases import RotationPhase
from keel.results.errors import Refused
from tests.flow.arranged import arranged, given
from tests.flow.etcd.rotation.rotation_kit import (
    acknowledge,
    drop_old,
    fingerprint,
    issuer,
    phase,
    refused,
    roll_back,
    start,
    switching,
    trusted,
    until,
    use_elsewhere,
)
from tests.flow.growing import three_in_a_cluster
from tests.flow.held import failed
from tests.flow.world import World

pytestmark = pytest.mark.simulated_hours
world = given(three_in_a_cluster)


@arranged
def five_in_a_cluster(scratch):
    made = World(scratch)
    made.cluster("abcde")
    made.rest(*"abcde")
    return made


def ended(world, names, number):
    """Assert that every member uses only this root, and that the cluster is intact."""
    for name in names:
        assert (trusted(world, name), issuer(world, name)) == ([number], number)
        assert failed(world, name) == []
    assert world.formed(names)
    assert len(world.etcd.births()) == 1


def without_c(world, during):
    """Take c offline for a while, and assert that the rotation waits for c."""
    assert phase(world) is during
    world.net.nodes["c"].power_off()
    world.timers("a", "b", seconds=7.0, rounds=2)
    standing = signer.fetch_status(world.host("a"), world.loaded("a"))
    assert (standing.phase, standing.action) in ((during, None), (RotationPhase.SWITCHING, None))
    assert "c" in [one.waiting_for for one in standing.waiting]
    assert not any("c: c:" in one.text for one in standing.waiting)
    assert refused(drop_old, world) in ("rotation-not-switched", "rotation-none")
    world.boot("c")


def test_each_phase_of_a_rotation_and_of_a_rollback_waits_for_an_offline_member(world):
    use_elsewhere(world, "first")
    start(world)
    without_c(world, RotationPhase.DISTRIBUTING)
    until(world, RotationPhase.AWAITING_CREDENTIALS)
    without_c(world, RotationPhase.AWAITING_CREDENTIALS)
    use_elsewhere(world, "second")
    acknowledge(world, fingerprint(world, "second"))
    switching(world, before=RotationPhase.AWAITING_CREDENTIALS)
    without_c(world, RotationPhase.SWITCHING)
    until(world, RotationPhase.SWITCHED)
    without_c(world, RotationPhase.SWITCHED)
    until(world, RotationPhase.SWITCHED)
    drop_old(world)
    without_c(world, RotationPhase.DROPPING)
    assert refused(roll_back, world) == "rotation-dropping"
    until(world, RotationPhase.IDLE)
    ended(world, "abc", 2)
    start(world)
    until(world, RotationPhase.AWAITING_CREDENTIALS)
    roll_back(world)
    without_c(world, RotationPhase.ROLLING_BACK)
    until(world, RotationPhase.IDLE)
    ended(world, "abc", 2)


def test_a_rotation_survives_joins_removals_and_renewals_among_five_members(tmp_path):
    """The members change in the phase `distributing`, and again in `switched`."""
    world = five_in_a_cluster(tmp_path)
    start(world)
    assert change(world, "abcde", joins="f", goes="e") is RotationPhase.DISTRIBUTING
    until(world, RotationPhase.SWITCHED, "abcdf")
    assert change(world, "abcdf", joins="g", goes="d") in (
        RotationPhase.SWITCHED,
        RotationPhase.SWITCHING,
    )
    until(world, RotationPhase.SWITCHED, "abcfg")
    drop_old(world)
    until(world, RotationPhase.IDLE, "abcfg")
    ended(world, "abcfg", 2)


def change(world, names, *, joins, goes):
    """Admit one member and remove another, at a time when every leaf is due for renewal."""
    world.net.clock.leap(21 * 86400.0)
    world.node(joins)
    world.join(joins, world.invite("b"))
    found = phase(world)
    world.net.nodes[goes].power_off()
    world.remove("a", goes)
    world.settle()
    world.net.clock.sleep(200)
    rest = names.replace(goes, joins)
    world.rest(*rest)
    return found


def test_damaged_files_are_restored_from_the_other_members(world):
    """Each file is damaged while both roots are trusted."""
    start(world)
    until(world, RotationPhase.SWITCHED)
    paths = world.host("b").paths
    for path in (paths.etcd_trust, paths.etcd_crl, paths.signing, paths.etcd_record):
        path.write_bytes(path.read_bytes()[:-40] + b"torn")
        world.timers()
    until(world, RotationPhase.SWITCHED)
    assert trusted(world, "b") == [2, 1]
    drop_old(world)
    until(world, RotationPhase.IDLE)
    ended(world, "abc", 2)


@pytest.mark.parametrize("during", [RotationPhase.DISTRIBUTING, RotationPhase.SWITCHED])
def test_a_rollback_works_without_the_key_of_the_new_root(world, during):
    start(world)
    until(world, during)
    (world.host("a").paths.generation(2) / "root.key").unlink()
    if during is RotationPhase.SWITCHED:
        with pytest.raises(Refused, match="the root's key is not installed"):
            drop_old(world)
    roll_back(world)
    until(world, RotationPhase.IDLE)
    ended(world, "abc", 1)
