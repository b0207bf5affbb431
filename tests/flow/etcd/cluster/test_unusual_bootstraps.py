"""Unusual bootstraps: a killed signer, an attempt without a quorum, and stray etcd data."""

import pytest

from keel.mesh.etcd.cluster import bootstrap
from keel.mesh.etcd.local import service as local_etcd, status as local_status
from keel.mesh.etcdpki import certs
from keel.mesh.etcdstate import Stage, files
from keel.mesh.etcdstate.bootstraps import BootstrapLog
from keel.mesh.invite.token import EtcdHint
from keel.mesh.membership import dsse, record_builder
from keel.mesh.node import store
from keel.results.errors import Refused
from keel.values.record_types import replace
from keel.values.types import Nonce
from tests.cases import cases
from tests.fakes.etcd import UNIT
from tests.flow.arranged import given
from tests.flow.etcd.cluster.bootstrap_kit import one_cluster, three_formed, two_and_one_invited
from tests.flow.faults.kill import tolerate
from tests.flow.growing import voters
from tests.raises import raises

world = given(two_and_one_invited)


def test_a_signer_that_was_killed_during_a_join_continues_the_same_attempt(world):
    """The signer is killed after it has logged the attempt, and before it updates the invite.

    The joiner gets the record of that attempt once a repeated join has confirmed the attempt.
    """
    signer = world.net.nodes["a"]
    reserved = False

    def between(text):
        nonlocal reserved
        reserved |= text.startswith("disk rename") and text.endswith("formation.json")
        return reserved and "/mesh/invites/" in text

    signer.effects.crash_on = between
    tolerate(lambda: world.join("c", world.tokens["c"]))
    assert signer.effects.dead
    signer.new_life()
    world.join("c", world.tokens["c"])
    (formation,) = files.load_bootstrap_log(world.host("a")).formations
    world.rest(*"abc")
    one_cluster(world, *"abc")
    assert files.load_cluster(world.host("c")).formation == formation.formation


@pytest.mark.simulated_hours
def test_a_token_announces_what_the_join_means_for_etcd(fresh):
    """Only the signer's token announces a bootstrap, and only if one other member is ready."""
    for name in "abcd":
        fresh.node(name, mode="cloud" if name == "d" else "cloud_advanced")
    fresh.create("a")
    assert fresh.invite("a").etcd is EtcdHint.WAITING
    fresh.join("b", fresh.invite("a"))
    fresh.admit("d")
    fresh.make_capable("d")
    fresh.sync("d")  # d announces that it can run etcd, but has no certificate yet.
    third = fresh.invite("a")
    (root,) = files.load_roots(fresh.host("a"))
    assert (third.etcd, third.holder, third.root) == (
        EtcdHint.FORMS,
        "a",
        certs.fingerprint(root),
    )
    assert (fresh.invite("b").etcd, fresh.invite("b").holder) == (EtcdHint.WAITING, "a")
    fresh.join("c", third)
    assert fresh.invite("a").etcd is EtcdHint.WAITING
    fresh.rest(*"abc")
    assert fresh.invite("a").etcd is EtcdHint.RUNNING


@pytest.mark.simulated_hours
def test_the_members_with_the_earliest_certificates_bootstrap_the_cluster(world):
    """b was offline when c joined, so no cluster started. Both are online when d joins."""
    world.net.nodes["b"].alive = False
    world.admit("c")
    world.net.nodes["b"].alive = True
    world.node("d")
    joined = world.join("d", world.invite("a"))
    assert joined.etcd.state is EtcdHint.WAITING
    assert joined.etcd.note == "three earlier members start the etcd cluster first"
    world.rest(*"abc")
    assert voters(world) == "abc"


@pytest.mark.simulated_hours
def test_new_members_wait_until_an_attempt_without_a_quorum_is_abandoned(world):
    for name in "bc":
        world.etcd.guards[name] = lambda: False
    world.join("c", world.tokens["c"])
    world.settle()
    world.tend("a")
    lost = files.load_cluster(world.host("a")).formation
    for name in "bc":
        remove(world, name)
    world.kicks.clear()
    notes = []
    for name in "de":
        world.node(name)
        notes.append(world.join(name, world.invite("a")).etcd.note)
        world.kicks.clear()
    assert "the signer must first abandon an earlier attempt to start etcd" in notes
    world.rest(*"ade")
    (cluster,) = world.etcd.births()
    assert len(cluster.voters()) == 3
    assert files.load_cluster(world.host("a")).formation != lost


def test_the_empty_data_of_the_debian_package_is_deleted_before_etcd_starts(world):
    paths = world.net.nodes["c"].paths
    paths.stray_data.mkdir(parents=True)
    (paths.stray_data / "snap").write_bytes(b"")
    paths.stray_marker.parent.mkdir(parents=True, exist_ok=True)
    paths.stray_marker.write_bytes(b"")
    world.join("c", world.tokens["c"])
    world.rest(*"abc")
    one_cluster(world, *"abc")
    assert not paths.stray_data.exists()


def test_no_member_certificate_is_issued_without_an_intermediate(fresh):
    for name in "ab":
        fresh.node(name, mode="cloud")
    fresh.create("a")
    with raises(Refused, "no-intermediate"):
        local_etcd.issue_leaves(fresh.host("a"), fresh.loaded("a"))


@pytest.mark.simulated_hours
def test_the_pass_that_completes_a_bootstrap_is_soon_followed_by_another_pass(world):
    """Only the next pass knows of the cluster in all its steps, and adds waiting nodes."""
    world.join("c", world.tokens["c"])
    open_steps = {}
    for name in "bcabcabc":
        was_formed = files.load_cluster(world.host(name)).stage is Stage.FORMED
        steps = {step.name: step for step in world.tend(name)}
        if not was_formed and files.load_cluster(world.host(name)).stage is Stage.FORMED:
            open_steps[name] = {step.name for step in steps.values() if step.open}
    assert "birth" in open_steps["a"]  # The signer starts its etcd in the step of the bootstrap.
    assert "etcd" in open_steps["b"]
    assert "etcd" in open_steps["c"]
    assert not steps["etcd"].open


@pytest.mark.simulated_hours
def test_a_signer_without_record_and_log_starts_no_bootstrap_beside_a_leader(tmp_path):
    world = three_formed(tmp_path)
    host = world.host("a")
    host.files.remove(host.paths.etcd_record)
    host.save(host.paths.bootstrap_log, BootstrapLog())
    world.tend("a")
    assert files.load_bootstrap_log(host) == BootstrapLog()


def remove(world, name):
    """Store the member's own removal on the signer, signed as `keel mesh leave` signs it."""
    there = world.loaded(name)
    removal = record_builder.new_removal(
        there.roster,
        there.identity.signing,
        there.key,
        now=world.net.clock.now(),
        nonce=Nonce(world.host(name).random.bytes(16).hex()),
    )
    with store.locked(world.host("a")):
        store.merge_into(world.host("a"), world.loaded("a"), (dsse.encode(removal),))
    world.net.nodes[name].power_off()


def has_just_started(world):
    world.etcd.undecided.add("b")
    world.etcd.processes["b"].had_leader = False


def is_off(world):
    world.net.nodes["b"].units.stop(UNIT)


def is_cut_off(world):
    world.net.cut("b", "a")
    world.net.cut("b", "c")


@pytest.mark.simulated_hours
@cases(
    "stage, etcd",
    {
        "recorded": (Stage.FORMED, is_off),
        "has a leader, not yet recorded": (Stage.STARTING, has_just_started),
        "had a leader, not yet recorded": (Stage.STARTING, is_cut_off),
    },
)
def test_an_attempt_that_has_had_a_leader_is_not_abandoned(tmp_path, stage, etcd):
    world = three_formed(tmp_path)
    host = world.host("b")
    cluster = replace(files.load_cluster(host), stage=stage)
    host.save(host.paths.etcd_cluster, cluster)
    etcd(world)
    assert local_status.sees_leader(host) is (etcd is has_just_started)
    assert cluster.formation is not None
    before = host.units.state(UNIT)
    with raises(Refused, "formation-alive"):
        bootstrap.give_up(host, world.loaded("b"), cluster.formation)
    assert (files.load_cluster(host), host.units.state(UNIT)) == (cluster, before)


def test_an_attempt_without_a_known_leader_is_abandoned_and_etcd_cannot_start(tmp_path):
    world = three_formed(tmp_path)
    host = world.host("b")
    cluster = replace(files.load_cluster(host), stage=Stage.STARTING)
    host.save(host.paths.etcd_cluster, cluster)
    host.units.stop(UNIT)
    assert host.units.state(UNIT).enabled != "masked"
    assert cluster.formation is not None
    bootstrap.give_up(host, world.loaded("b"), cluster.formation)
    assert host.units.state(UNIT).enabled == "masked"
    assert files.load_cluster(host).given_up == (cluster.formation,)
