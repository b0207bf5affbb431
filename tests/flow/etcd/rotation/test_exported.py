"""A new root ends the certificates that were created with --out."""

import re

import pytest

from keel.mesh.etcd.rotation.phases import RotationPhase
from keel.mesh.monitoring.alerting.alert_watch import load_alerts
from keel.places.unit_names import ETCD_UNIT
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.etcd.rotation.rotation_kit import (
    acknowledge,
    drop_old,
    fingerprint,
    start,
    trusted,
    until,
    use_elsewhere,
)
from tests.flow.growing import three_in_a_cluster

REPLACE = "mesh etcd replace-ca-now"
LIST = "mesh etcd credentials"
HINT = (
    "keel: hint: run `keel mesh etcd credentials copies --out DIR` on b, and install the new files"
)

cluster = given(three_in_a_cluster)


@pytest.fixture
def world(cluster):
    use_elsewhere(cluster, "old")
    assert typed(cluster, "c", f"{LIST} patroni --owner postgres")[0] == 0
    return cluster


def states(world, at):
    return {row["name"]: row["state"] for row in document(world, at, LIST)[1]["credentials"]}


def losses(world):
    return [line for line in world.net.nodes["a"].console.said if "loses access" in line]


@pytest.mark.parametrize("option", ["", "--dry-run"])
def test_the_exported_certificates_are_named_before_the_change(world, option):
    typed(world, "a", f"{REPLACE} {option}")
    assert losses(world) == ["warning: copies from b loses access to etcd"]
    assert trusted(world, "a") == [1]


def test_the_programs_of_a_silent_member_are_named_with_a_doubt(world):
    world.off("c")
    typed(world, "a", REPLACE)
    doubt = "warning: patroni from c loses access to etcd, unless keel installs its files"
    assert losses(world)[1:] == [doubt]
    assert states(world, "a") == {"copies": "valid", "patroni": "unknown"}


@pytest.mark.simulated_hours
def test_every_member_lists_the_certificate_as_ended_until_the_hint_is_typed(world):
    for _ in range(2):  # A repeated command continues, and repeats the hint.
        assert HINT in typed(world, "a", f"{REPLACE} --confirm a")[2]
    until(world, RotationPhase.IDLE)
    world.timers()
    for at in "abc":
        assert states(world, at) == {"copies": "root-replaced", "patroni": "valid"}
        _, table, notes = typed(world, at, LIST)
        assert re.search(r"copies .* root-replaced", table)
        assert notes[-1] == HINT
    command = HINT.split("`")[1].removeprefix("keel ")
    assert (
        typed(world, "b", command.replace("DIR", str(world.host("b").paths.root / "new")))[0] == 0
    )
    assert states(world, "a")["copies"] == "valid"


@pytest.mark.simulated_hours
def test_an_ordinary_rotation_waits_for_the_certificate_and_so_ends_none(world):
    start(world)
    until(world, RotationPhase.AWAITING_CREDENTIALS)
    assert states(world, "a")["copies"] == "valid"
    use_elsewhere(world, "new")
    acknowledge(world, fingerprint(world, "new"))
    until(world, RotationPhase.SWITCHED)
    drop_old(world)
    until(world, RotationPhase.IDLE)
    assert states(world, "a") == {"copies": "valid", "patroni": "valid"}


@pytest.mark.simulated_hours
def test_the_wait_for_an_exported_certificate_is_the_operator_s_and_blames_no_member(world):
    start(world)
    until(world, RotationPhase.AWAITING_CREDENTIALS)
    world.timers(seconds=7.0, rounds=3)
    awaited = "waiting for you to replace exported certificates"
    assert awaited in " ".join(typed(world, "c", "mesh status")[1].split())
    error = document(world, "a", "mesh etcd rotate-ca drop-old")[1]
    assert (error["summary"].endswith(awaited), "remove" in str(error)) == (True, False)
    world.off("b")
    assert "keel mesh remove b" in str(document(world, "a", "mesh etcd rotate-ca drop-old")[1])


@pytest.mark.simulated_hours
def test_programs_get_the_name_of_the_member_that_has_exported_the_certificate(world):
    textfile = world.host("a").paths.textfile
    textfile.parent.mkdir(parents=True, exist_ok=True)
    start(world)
    until(world, RotationPhase.AWAITING_CREDENTIALS)
    world.timers(seconds=1900, rounds=4)
    for name in "ac":
        assert document(world, name, "mesh status")[1]["rotation"]["waits_for"] == ["b"]
    (alert,) = (one for one in load_alerts(world.host("a")).open if one.code == "rotation-waits")
    assert (alert.subject, "waiting for you to replace" in alert.text) == ("b", True)
    assert 'keel_etcd_rotation_blocked_by{member="b"} 1' in textfile.read_text()
    assert "keel_etcd_rotation_waits_for_members{} 1" in textfile.read_text()


@pytest.mark.simulated_hours
def test_the_log_says_that_the_cluster_was_formed_and_that_a_rotation_began(cluster):
    start(cluster)
    until(cluster, RotationPhase.SWITCHED)
    drop_old(cluster)
    cluster.settle()
    for name in "ac":
        log = typed(cluster, name, "mesh log")[1]
        assert log.count("the etcd cluster was formed on a, b and c") == 1
        assert log.count("a began a rotation of etcd's root certificate") == 1
        assert log.count("a ended the rotation, and dropped the old root certificate") == 1


def test_no_refusal_offers_to_remove_a_member_that_responds(cluster):
    cluster.host("c").units.stop(ETCD_UNIT)
    error = document(cluster, "a", "mesh etcd rotate-ca start")[1]
    assert (error["rule"], "remove" in str(error)) == ("rotation-unhealthy", False)
    cluster.host("c").units.start(ETCD_UNIT)
    start(cluster)
    error = document(cluster, "a", "mesh etcd rotate-ca drop-old")[1]
    assert (error["summary"].endswith(", b, c"), "remove" in str(error)) == (True, False)


def test_an_expired_certificate_is_not_listed_as_valid(world):
    world.net.clock.leap(400 * 86400.0)
    assert states(world, "b")["copies"] == "expired"
