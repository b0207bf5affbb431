"""Unusual bootstraps: a signer that died half way, earlier ones that come first,
a formation without a quorum, a stray beside it."""

import pytest

from keel.errors import KeelError, Refused
from keel.mesh.channel import rpc
from keel.mesh.etcd.cluster import bootstrap
from keel.mesh.etcd.local import service as local_etcd, status as local_status
from keel.mesh.etcdmsg import GiveUp, GiveUpAnswer, savereceived
from keel.mesh.etcdpki import certs
from keel.mesh.etcdstate import Stage, files
from keel.mesh.etcdstate.bootstraps import BootstrapLog
from keel.mesh.invite.token import EtcdHint
from keel.mesh.membership import dsse, record_builder
from keel.mesh.node import store
from keel.mesh.node.store import others
from keel.outcome import Result
from keel.types import FormationId, Nonce
from tests.cases import cases
from tests.fakes.etcd import UNIT
from tests.flow.arranged import given
from tests.flow.etcd.cluster.bootstrap_kit import one_cluster, three_formed, two_and_one_invited
from tests.flow.faults.kill import tolerate
from tests.flow.growing import voters
from tests.raises import raises
from tests.records import replace

world = given(two_and_one_invited)


def test_a_signer_that_died_between_the_record_and_its_note_gives_the_same_bootstrap(world):
    """The reservation is on disk, the invite does not know of it yet: its record comes to the
    joiner once the same command has confirmed it."""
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


def test_a_token_says_what_the_join_will_come_to(fresh):
    """That it forms the cluster only where exactly one other is ready, and only the signer's."""
    for name in "abcd":
        fresh.node(name, mode="cloud" if name == "d" else "cloud_advanced")
    fresh.create("a")
    assert fresh.invite("a").etcd is EtcdHint.WAITING
    fresh.join("b", fresh.invite("a"))
    fresh.admit("d")
    fresh.make_capable("d")
    fresh.sync("d")  # it says so, and has no certificate yet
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


def test_those_who_were_granted_earlier_form_first(world):
    """b slept while c came, so nobody formed; d finds both awake, and waits for its turn."""
    world.net.nodes["b"].alive = False
    world.admit("c")
    world.net.nodes["b"].alive = True
    world.node("d")
    joined = world.join("d", world.invite("a"))
    assert joined.etcd.state is EtcdHint.WAITING
    assert joined.etcd.note == "others were granted earlier and form first"
    world.rest(*"abc")
    assert voters(world) == "abc"


@pytest.mark.lives
def test_who_joins_while_a_formation_without_a_quorum_stands_waits_until_it_is_given_up(world):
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
    assert "an earlier formation has to be given up first" in notes
    world.rest(*"ade")
    (cluster,) = world.etcd.births()
    assert len(cluster.voters()) == 3
    assert files.load_cluster(world.host("a")).formation != lost


def test_a_stray_that_holds_nothing_goes_before_keels_own_starts(world):
    paths = world.net.nodes["c"].paths
    paths.stray_data.mkdir(parents=True)
    (paths.stray_data / "snap").write_bytes(b"")
    paths.stray_marker.parent.mkdir(parents=True, exist_ok=True)
    paths.stray_marker.write_bytes(b"")
    world.join("c", world.tokens["c"])
    world.rest(*"abc")
    one_cluster(world, *"abc")
    assert not paths.stray_data.exists()


def test_no_leaf_is_signed_before_the_signer_granted(fresh):
    for name in "ab":
        fresh.node(name, mode="cloud")
    fresh.create("a")
    with raises(Refused, "no-intermediate"):
        local_etcd.issue_leaves(fresh.host("a"), fresh.loaded("a"))


def test_the_others_give_a_formation_up_by_their_signed_words(world):
    formation, node = FormationId("0" * 16), world.loaded("a")
    question = dict.fromkeys(others(node), GiveUp(formation=formation))
    (answer,) = rpc.call_all(
        world.host("a"), node, question, bootstrap.GIVE_UP, GiveUpAnswer
    ).values()
    assert not isinstance(answer, KeelError)
    raw = answer.body.statement
    assert dsse.signers(dsse.decode(raw, max_bytes=len(raw))) == (world.loaded("b").key,)
    assert formation in files.load_cluster(world.host("b")).given_up


@pytest.mark.lives
def test_the_pass_in_which_a_bootstrap_ends_is_followed_by_another_one_soon(world):
    """Only that one knows of the cluster from its start, and sees to who waits for a place."""
    world.join("c", world.tokens["c"])
    passes = [[step for step in world.tend(name) if step.name == "etcd"] for name in "bcabcabc"]
    changed = [step for (step,) in passes if step.result is Result.DONE]
    assert changed
    assert all(step.open for step in changed)
    assert not any(step.open for step in passes[-1])


@pytest.mark.lives
def test_a_leader_that_was_seen_without_a_record_to_go_by_makes_no_note_and_no_bootstrap(tmp_path):
    world = three_formed(tmp_path)
    host = world.host("a")
    host.files.remove(host.paths.etcd_record)
    host.save(host.paths.bootstrap_log, BootstrapLog())
    world.tend("a")
    assert files.load_bootstrap_log(host) == BootstrapLog()


def remove(world, name):
    """Its own removal, as `leave` signs it, on the signer's disk."""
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


def runs_since_a_moment(world):
    world.etcd.undecided.add("b")
    world.etcd.processes["b"].had_leader = False


def is_off(world):
    world.net.nodes["b"].units.stop(UNIT)


def is_cut_off(world):
    world.net.cut("b", "a")
    world.net.cut("b", "c")


@pytest.mark.lives
@cases(
    "stage, etcd",
    {
        "noted": (Stage.FORMED, is_off),
        "seen now, not yet noted": (Stage.STARTING, runs_since_a_moment),
        "seen once, not yet noted": (Stage.STARTING, is_cut_off),
    },
)
def test_a_formation_with_a_leader_is_not_given_up(tmp_path, stage, etcd):
    world = three_formed(tmp_path)
    host = world.host("b")
    cluster = replace(files.load_cluster(host), stage=stage)
    host.save(host.paths.etcd_cluster, cluster)
    etcd(world)
    assert local_status.sees_leader(host) is (etcd is runs_since_a_moment)
    assert cluster.formation is not None
    with raises(Refused, "formation-alive"):
        savereceived.give_up(host, world.loaded("b"), cluster.formation)
    assert files.load_cluster(host) == cluster
