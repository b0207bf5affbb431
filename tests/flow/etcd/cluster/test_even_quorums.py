"""Every rule about the quorum, with two and with four voters: exactly half is not enough."""

from ipaddress import IPv6Address
from types import SimpleNamespace

import pytest

from keel.mesh.channel.handler_types import Request
from keel.mesh.etcd.cluster import quorum_policy, reset_checks, restart
from keel.mesh.etcd.cluster.listing import MemberList
from keel.mesh.etcd.cluster.quorum_policy import ClusterMember, EtcdHealth, QuorumImpact
from keel.mesh.etcd.local import data_hash
from keel.mesh.etcd.signer import catch_up
from keel.mesh.etcdmsg.cluster_messages import LogAnswer
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.majority import is_majority
from keel.mesh.monitoring.deciding import disk_warnings, etcd_warnings
from keel.mesh.monitoring.deciding.etcd_report import Role
from keel.mesh.monitoring.deciding.situation import Situation
from keel.mesh.monitoring.observing.status import collect_all
from keel.mesh.reach import tolerance
from keel.mesh.reach.site_loss import Layout
from keel.mesh.reach.sites import Site
from keel.mesh.replace import successor_first
from keel.results.errors import Refused
from keel.values.record_types import replace
from tests.flow.arranged import arranged
from tests.flow.commands import document
from tests.flow.growing import four_voters, three_voters

each_count = pytest.mark.parametrize(
    ("voters", "count", "is_quorum"), [(2, 1, False), (2, 2, True), (4, 2, False), (4, 3, True)]
)
HEALTHY = EtcdHealth(member_id=1, leader=1, commit=1, applied=1, learner=False)


@arranged
def cluster_of(scratch, voters):
    world = four_voters(scratch) if voters == 4 else three_voters(scratch)
    if voters == 2:
        world.remove("a", "c")
    world.timers(*"abcd"[:voters], rounds=2)
    return world


@pytest.fixture
def world(tmp_path, voters):
    return cluster_of(tmp_path, voters)


@pytest.fixture
def seen(world):
    mesh, etcd = collect_all(State(world.host("a")))
    return Situation(warning=None, problems=(), mesh=mesh, etcd=etcd, now=world.net.clock.now())


def members(world, count):
    return [world.member("a", name) for name in "abcd"[:count]]


@each_count
def test_the_counts(voters, count, is_quorum):
    assert is_majority(count, of=voters) == is_quorum
    assert catch_up.is_enough(range(voters - count), range(voters)) == is_quorum
    hashes = {voter: (1, 1, 0 if voter < count else voter) for voter in range(voters)}
    assert data_hash.differing(hashes) == (set(range(count, voters)) if is_quorum else set())


@pytest.mark.parametrize(
    ("voters", "healthy", "removed", "impact"),
    [
        (2, 2, 0, QuorumImpact.ONE_VOTER),
        (2, 1, 0, QuorumImpact.ENDS_CLUSTER),
        (4, 3, 0, QuorumImpact.OPEN),
        (4, 2, 0, QuorumImpact.NO_QUORUM),
        (4, 3, 1, QuorumImpact.ENDS_CLUSTER),
    ],
)
def test_the_removal_of_the_last_voter(voters, healthy, removed, impact):
    *others, last = listed = [
        ClusterMember(
            id=number,
            name=str(number),
            address=IPv6Address(number),
            learner=False,
            health=HEALTHY if number < healthy else None,
            removed=number < removed,
        )
        for number in range(voters)
    ]
    assert quorum_policy.impact_of(listed, last.address) is impact
    assert quorum_policy.indispensable(listed, last.address) == others[removed:]
    can_go, _ = quorum_policy.plan([*others, replace(last, removed=True)])
    assert bool(can_go) == (voters == 2 or impact is QuorumImpact.OPEN)


@pytest.mark.parametrize(
    ("voters", "cut", "consents"), [(2, "", True), (4, "", True), (4, "d", False)]
)
def test_the_consent_to_a_restart(world, cut, consents):
    """Two voters cannot restart without a pause, and may do so anyway."""
    assert document(world, "a", "mesh etcd leader a")[0] == 0
    world.net.partition(["b"], list(cut))
    host, node, asker = world.host("b"), world.loaded("b"), world.member("b", "a")
    why = restart.answer(Request(host=host, spec=None, node=node, member=asker, body=None)).why
    assert why == (None if consents else "that member does not reach d, and would lose the quorum")


@each_count
def test_a_reset_is_refused_while_the_survivors_are_a_quorum(world, voters, count, is_quorum):
    same = {"term": 1, "index": 1, "revision": 1, "records": 1, "written": world.net.clock.now()}
    logs = {
        member: LogAnswer(member=number, voters=tuple(range(voters)), **same)
        for number, member in enumerate(members(world, count))
    }
    rule = None
    try:
        reset_checks.refuse_logs(
            world.member("a", "a"), logs, None, has_log=True, is_replaced=False
        )
    except Refused as refusal:
        rule = refusal.rule
    assert rule == ("reset-has-quorum" if is_quorum else None)


@each_count
def test_the_replacement_of_a_relay_waits_for_a_quorum(world, count, is_quorum):
    relay = SimpleNamespace(newcomer=None, member=None)
    lost = successor_first.LostRelay(relay=relay, cut_off=())
    state = State(world.host("a"))
    assert successor_first.may_finish(state, lost, members(world, count)) == is_quorum


@each_count
def test_the_status_of_a_cluster_without_a_leader(world, seen, count, is_quorum):
    roles = {member.key: Role.VOTER for member in members(world, count)}
    etcd = replace(seen.etcd, roles=roles, known=MemberList())
    assert (etcd.spare_voters >= 0) == replace(seen, etcd=etcd).do_voters_respond() == is_quorum
    warnings = etcd_warnings.add_to((), world.spec("a"), seen.mesh, etcd, seen.now)
    assert any("no response from" in warning.text for warning in warnings) != is_quorum
    listed = tuple(replace(one, removed=one.key not in roles) for one in etcd.members)
    assert replace(seen, etcd=replace(etcd, members=listed)).needs_removed_voters() != is_quorum


@each_count
def test_the_fault_tolerance_and_the_loss_of_a_site(world, seen, voters, count, is_quorum):
    layout = Layout(sites=(), voters=seen.etcd.serving_voters, signer=None)
    site = Site(members=tuple(members(world, voters)[count:]))
    paths = seen.mesh.topology
    assert tolerance.survives(paths, layout.voters, layout.quorum, site.keys) == is_quorum
    assert bool(layout.missing_votes(site)) != is_quorum
    tolerated = tolerance.fault_tolerance(paths, layout.voters, seen.etcd.quorum).failures
    assert (voters - count <= tolerated) == is_quorum


@each_count
def test_slow_disks_delay_the_writes_unless_a_quorum_is_fast(world, seen, voters, count, is_quorum):
    slow = [
        replace(one, self_record=replace(one.self_record, versions=("slow-disk.v1",)))
        for one in members(world, voters)[count:]
    ]
    view = replace(seen.node.view, members=(*members(world, count), *slow))
    warnings = disk_warnings.warnings(view, seen.etcd)
    assert any("faster disk" in warning.remedy for warning in warnings) != is_quorum
