"""Despite races and failures, a bootstrap creates exactly one cluster, with every member."""

import shutil
from pathlib import Path

import pytest

from keel.mesh.channel import rpc
from keel.mesh.etcd.cluster import bootstrap
from keel.mesh.etcdmsg import TakeRecord, TakeRecordAnswer
from keel.mesh.etcdstate import Stage, files
from keel.mesh.lifecycle import joiner
from keel.mesh.membership.members import find
from keel.mesh.monitoring.deciding.etcd_report import Role
from keel.mesh.monitoring.observing.etcd_status import own_role
from keel.places.unit_names import FAST_TIMER
from keel.results.errors import KeelError, PeerError
from tests.cases import cases
from tests.fakes.etcd import UNIT
from tests.flow.arranged import given
from tests.flow.etcd.cluster.bootstrap_kit import one_cluster, three_formed, two_and_one_invited

HOUR = 3600.0


world = given(two_and_one_invited)


def while_answering(world, name, path, run):
    """Call `run` once, after the node has handled a request and before its response arrives."""
    node = world.net.nodes[name]
    handler, left = node.handler, [run]

    def and_then(at, source, body):
        answer = handler(at, source, body)
        if at == path and left:
            left.pop()()
        return answer

    node.handler = and_then  # type: ignore[assignment]


# --- concurrent joins


@pytest.mark.simulated_hours
@pytest.mark.parametrize("path", ["/v1/join", "/v1/hello"])
def test_of_two_concurrent_joiners_one_bootstraps_and_the_other_becomes_a_learner(world, path):
    world.tokens["d"] = world.invite("a")
    while_answering(world, "a", path, lambda: world.join("d", world.tokens["d"]))
    world.join("c", world.tokens["c"])
    world.rest("a", "b", "c")
    world.net.clock.sleep(7)  # etcd adds no member in its first five seconds.
    world.timers()
    (cluster,) = world.etcd.births()
    assert len(cluster.voters()) == 3
    assert sorted(m.display for m in world.loaded("d").view.members) == ["a", "b", "c", "d"]
    roles = {name: own_role(world.host(name)) for name in "abcd"}
    assert sorted(roles.values()) == [Role.LEARNER, Role.VOTER, Role.VOTER, Role.VOTER]
    (loser,) = (name for name, role in roles.items() if role is Role.LEARNER)
    assert loser in "cd"


@pytest.mark.simulated_hours
def test_an_unconfirmed_attempt_expires_and_the_next_joiner_bootstraps(world):
    world.net.lose("request", source="c", path="/v1/hello", count=999)
    with pytest.raises(PeerError):
        world.join("c", world.tokens["c"])
    world.net.nodes["c"].power_off()
    joined = world.join("d", world.invite("a"))
    assert joined.etcd.cluster_record is None
    world.settle()
    world.timers("a", "b", "d")
    assert world.etcd.births() == []
    world.net.clock.sleep(1.1 * HOUR)
    world.rest("a", "b", "d")
    one_cluster(world, "a", "b", "d")


# --- missing members


@pytest.mark.simulated_hours
def test_a_member_that_is_offline_for_three_hours_joins_the_same_cluster(world):
    while_answering(world, "a", "/v1/join", world.net.nodes["b"].power_off)
    world.join("c", world.tokens["c"])
    world.settle()
    world.timers("a", "c", rounds=4)
    assert world.formed("ac")
    world.host("a").etcd_at(world.loaded("a").address).put(b"before", b"kept")
    world.net.clock.sleep(3 * HOUR)
    world.boot("b")
    world.rest("a", "b", "c")
    one_cluster(world, "a", "b", "c")
    assert world.host("b").etcd_at(world.loaded("b").address).get(b"before") == b"kept"


def test_a_founder_without_etcd_admits_nodes_and_reports_that_there_is_no_root(fresh):
    fresh.node("x", mode="cloud")
    fresh.create("x")
    for name in "abc":
        fresh.node(name)
        joined = fresh.join(name, fresh.invite("x"))
        assert joined.etcd.note == "the mesh has no root certificate for etcd"
        fresh.settle()
    fresh.timers()
    assert fresh.etcd.births() == []
    assert fresh.agree("xabc")


# --- a join never fails because of its etcd part


class Garbling:
    def enrolment(self, identity):
        return b"no envelope"

    def before_confirmation(self, node, part):
        """There is no certificate to store."""


def test_a_malformed_certificate_request_does_not_stop_a_join(world):
    host = world.host("c")
    joined = joiner.join(host, world.spec("c"), world.tokens["c"], Garbling(), discard=False).value
    assert joined.etcd.grant is None
    assert joined.etcd.note == "the certificate request is malformed: invalid data: not JSON"
    world.rest("a", "b", "c")
    one_cluster(world, "a", "b", "c")


def test_a_node_without_the_overlay_package_joins_without_etcd(world):
    world.net.nodes["c"].overlay_etcd_installed = False
    joined = world.join("c", world.tokens["c"])
    world.settle()
    world.timers()
    assert joined.etcd.grant is None
    assert world.etcd.births() == []
    assert world.agree("abc")
    world.net.nodes["c"].overlay_etcd_installed = True
    world.rest("a", "b", "c")
    one_cluster(world, "a", "b", "c")


def test_a_signer_with_damaged_state_still_admits_a_node_to_the_mesh(world):
    world.net.nodes["a"].paths.ledger.write_bytes(b"{}\n")
    joined = world.join("c", world.tokens["c"])
    assert joined.etcd.grant is None
    assert joined.etcd.note == "a state file of keel is damaged or missing"
    assert sorted(m.display for m in world.loaded("c").view.members) == ["a", "b", "c"]


formed = given(three_formed)


def test_the_cluster_record_introduces_the_other_members(world):
    """b needs its tunnel to c as soon as etcd starts, and no sync has run yet."""
    world.join("c", world.tokens["c"])
    world.kicks.clear()
    third = world.loaded("c").address
    assert third not in world.peers("b")
    world.tend("a")
    assert third in world.peers("b")
    assert world.loaded("b").view.by_address(third)


# --- no second bootstrap


@pytest.mark.simulated_hours
@cases(
    "what",
    {
        "data": ("etcd_data",),
        "data and marker": ("etcd_data", "etcd_marker"),
        "write-ahead log": ("etcd_log",),
    },
)
def test_two_wiped_members_of_three_refuse_to_start_and_give_a_hint(formed, what):
    formed.host("a").etcd_at(formed.loaded("a").address).put(b"before", b"kept")
    for name in "bc":
        node = formed.net.nodes[name]
        node.units.stop(UNIT)
        for each in what:
            path: Path = getattr(node.paths, each)
            shutil.rmtree(path) if path.is_dir() else path.unlink()
    formed.refused.clear()
    for name in "bc":
        formed.boot(name)
    formed.timers(rounds=5)
    assert len(formed.etcd.clusters) == 1
    assert not formed.formed("b")
    remedies = {(n, getattr(e, "rule", e.code)): e.remedy() for n, e in formed.refused}
    for name in "bc":
        assert "/var/lib/keel-etcd was moved" in remedies[name, "start-data-missing"]
        (failure,) = files.load_failures(formed.host(name)).entries
        assert failure.code == "etcd-data-missing"
    (cluster,) = formed.etcd.births()
    assert cluster.data[b"before"] == b"kept"


def test_lost_and_duplicated_messages_do_not_stop_the_bootstrap(world):
    for path in ("/v1/join", "/v1/hello", "/v1/etcd", "/v1/roster"):
        world.net.lose("reply", path=path)
        world.net.duplicates.add(path)
    world.join("c", world.tokens["c"])
    world.rest("a", "b", "c")
    one_cluster(world, "a", "b", "c")


@pytest.mark.simulated_hours
@pytest.mark.parametrize("pair", ["ab", "ac", "bc"])
def test_a_partition_during_the_bootstrap_heals_into_one_cluster(world, pair):
    while_answering(world, "a", "/v1/hello", lambda: world.net.cut(*pair))
    try:
        world.join("c", world.tokens["c"])
    except KeelError:
        world.net.heal()
        world.join("c", world.tokens["c"])
        world.net.cut(*pair)
    world.settle()
    world.timers(rounds=3)
    world.net.heal()
    world.rest("a", "b", "c", rounds=20)
    one_cluster(world, "a", "b", "c")


def test_a_repeated_cluster_record_is_accepted_and_starts_the_fast_timer(formed):
    """keel may have been killed after it stored the record, and before a pass used the record."""
    record = files.load_record(formed.host("c"))
    assert record is not None
    formed.host("c").units.stop(FAST_TIMER)
    node = formed.loaded("a")
    answered = rpc.call(
        formed.host("a"),
        node,
        find(node.view, "c"),
        bootstrap.CLUSTER,
        TakeRecord(record=record),
        TakeRecordAnswer,
    )
    assert answered.body.stage is Stage.FORMED
    assert formed.net.nodes["c"].units.unit(FAST_TIMER).active
