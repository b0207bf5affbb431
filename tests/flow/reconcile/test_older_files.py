"""Single files of keel's state put back to an older moment, or gone, beside newer ones: the node
goes on, or stops with the path and a cure; never a second cluster."""

import pytest

from keel.mesh.etcd.ca import revocation
from keel.mesh.etcd.cluster import member_place
from keel.mesh.etcd.local import status as local_status
from keel.mesh.etcdconf import MEMBER_FILE
from keel.mesh.etcdpki import encode_credential
from keel.mesh.etcdpki.certs import Algorithm, serial_of
from keel.mesh.etcdpki.crls import Reason
from keel.mesh.etcdstate import Stage, files, numbered
from keel.mesh.etcdstate.bootstraps import BootstrapLog
from keel.mesh.node import store
from keel.outcome import Done, Result
from tests.fakes.etcd import UNIT
from tests.flow.arranged import given
from tests.flow.growing import FOUNDERS, grow, learners, off, three_voters, voters
from tests.flow.held import crl
from tests.records import replace

pytestmark = pytest.mark.lives
world = given(three_voters)


def stopped(world, name):
    """Its etcd stands still, as after a start of the machine that its guard refused."""
    world.net.nodes[name].units.stop(UNIT)
    world.net.clock.sleep(20)


def codes(world, name):
    return {one.code: one.remedy for one in files.load_failures(world.host(name)).entries}


def reserved_only(log):
    """The signer's log as it was between the third's admission and its confirmation."""
    (one,) = log.formations
    return BootstrapLog(epoch=1, formations=(replace(one, confirmed=False),))


OLDER_LOGS = {
    "before any formation": lambda _: BootstrapLog(),
    "of the reservation": reserved_only,
}


@pytest.mark.parametrize("when", OLDER_LOGS)
@pytest.mark.parametrize("cluster_too", [False, True], ids=["the log", "log and cluster.json"])
def test_an_older_log_of_the_signer_gives_no_second_bootstrap_while_the_cluster_is_away(
    world, when, cluster_too
):
    for name in "bc":
        off(world, name)
    host = world.host("a")
    host.save(host.paths.bootstrap_log, OLDER_LOGS[when](files.load_bootstrap_log(host)))
    if cluster_too:
        host.files.remove(host.paths.etcd_cluster)
        stopped(world, "a")
    world.net.clock.leap(7200)
    for name in "de":
        world.admit(name)
    world.timers("a", "d", "e", seconds=5.0, rounds=3)
    assert len(world.etcd.births()) == 1
    assert files.load_cluster(world.host("d")).stage is Stage.IDLE
    for name in "bc":
        world.boot(name)
    world.settle()
    world.timers(seconds=20.0, rounds=3)
    assert len(world.etcd.clusters) == 1
    assert cluster_too or world.tend_step("a", "membership").result is not Result.FAILED


def test_a_log_that_lost_its_cluster_while_nobody_answered_knows_it_again(world):
    for name in "bc":
        off(world, name)
    host = world.host("a")
    host.save(host.paths.bootstrap_log, BootstrapLog())
    world.tend("a")
    for name in "bc":
        world.boot(name)
    world.settle()
    world.timers(*FOUNDERS, seconds=20.0, rounds=3)
    world.join("d", world.invite("a"))
    assert world.tend_step("a", "membership").result is not Result.FAILED
    assert "d" in (*learners(world), *voters(world))


@pytest.mark.parametrize("name", ["a", "c"])
def test_a_cluster_json_that_is_gone_is_had_again(world, name):
    """By the cluster's record and the marker, as a damaged one; the data was never in doubt."""
    host = world.host(name)
    before = files.load_cluster(host)
    host.files.remove(host.paths.etcd_cluster)
    stopped(world, name)
    world.timers(*FOUNDERS, seconds=20.0)
    after = files.load_cluster(host)
    assert (after.stage, after.formation) == (Stage.FORMED, before.formation)
    assert local_status.serves(host)
    assert "etcd-state-older" not in codes(world, name)


def test_a_cluster_json_of_the_place_before_is_named_and_a_new_place_is_the_cure(world):
    host = world.host("c")
    before = files.load_cluster(host)
    world.net.nodes["c"].units.stop(UNIT)
    host.files.remove(host.paths.etcd_data)
    world.net.clock.sleep(20)
    _replaced(world, "c")
    host.save(host.paths.etcd_cluster, before)
    stopped(world, "c")
    world.timers(*FOUNDERS, seconds=20.0)
    failed = codes(world, "c")
    assert "etcd-state-older" in failed
    assert "recover --replace" in failed["etcd-state-older"]
    _replaced(world, "c")


def _replaced(world, name):
    for _ in range(3):
        found = member_place.recover(world.host(name), world.spec(name), world.loaded(name))
        world.settle()
        if isinstance(found, Done):
            break
    grow(world, *FOUNDERS)
    world.timers(*FOUNDERS, seconds=10.0, rounds=3)
    assert name in world.etcd.processes
    assert codes(world, name) == {}


@pytest.mark.parametrize(
    ("name", "how", "later"),
    [("c", "gone", 0), ("c", "of the bootstrap", 0), ("c", "gone", 7200), ("d", "gone", 0)],
)
def test_a_record_that_is_not_the_newest_taken_is_sent_again(world, name, how, later):
    """Also once it has expired, and to d, whose own as a learner was newer than the others'."""
    first = files.load_record(world.host("c"))
    assert first is not None
    world.admit("d")
    grow(world, *"abcd")
    world.net.clock.sleep(later)
    host = world.host(name)
    assert files.load_record(host) not in (None, first)
    if how == "gone":
        host.files.remove(host.paths.etcd_record)
    else:
        host.files.write(host.paths.etcd_record, first)
    world.timers(*"abcd", seconds=20.0, rounds=2)
    assert files.load_record(host) == files.load_record(world.host("a"))


def test_a_formation_that_was_confirmed_while_the_signer_was_off_is_the_one_that_goes_on(fresh):
    """The signer died before it noted the confirmation, and somebody else comes first."""
    fresh.mesh("ab", spare="cd")
    token, other = fresh.invite("a"), fresh.invite("a")
    fresh.join("c", token)
    host = fresh.host("a")
    (formation,) = files.load_bootstrap_log(host).formations
    host.save(host.paths.bootstrap_log, reserved_only(files.load_bootstrap_log(host)))
    fresh.kicks.clear()
    fresh.net.clock.sleep(4000)
    fresh.join("d", other)
    assert [one.formation for one in files.load_bootstrap_log(host).formations] == [
        formation.formation
    ]
    fresh.rest(*"abc")
    assert fresh.formed("abc")


def renewed(world, name):
    """It has the next intermediate, and a signer of the last release revoked the one before."""
    host, node, signer = world.host(name), world.loaded(name), world.host("a")
    before = _own_intermediate(world, name)
    files.next_key(host, "intermediate", Algorithm.P256)
    world.timers(*FOUNDERS, seconds=10.0)
    with store.locked(signer):
        why, serial = Reason.SUPERSEDED, serial_of(before)
        revocation.append_revocation(signer, node.address, node.key, why, serial)
        revocation.publish(signer, world.loaded("a"))
    world.timers(*FOUNDERS, seconds=10.0)
    assert crl(world).revokes(before)
    assert not crl(world).revokes(_own_intermediate(world, name))


def _own_intermediate(world, name):
    found = files.load_intermediate(world.host(name))
    return found[1].certificate


@pytest.mark.parametrize("leaves_too", [False, True], ids=["intermediate", "and its leaves"])
@pytest.mark.parametrize("name", ["a", "c"])
def test_an_intermediate_that_was_renewed_since_is_renewed_again(world, name, leaves_too):
    renewed(world, name)
    host = world.host(name)
    host.files.remove(host.paths.intermediate(2))
    if leaves_too:
        for number in range(2, numbered.newest_complete(host, "leaf") + 1):
            host.files.remove(host.paths.leaf(number))
    installed = host.overlay.laid(MEMBER_FILE)
    world.net.partition("a", "bc")
    world.tend("c")
    if name == "c" and not leaves_too:
        assert host.overlay.laid(MEMBER_FILE) == installed  # the installed one is newer
    world.net.heal()
    world.timers(*FOUNDERS, seconds=10.0, rounds=3)
    assert not crl(world).revokes(_own_intermediate(world, name))
    leaves = files.load_leaves(host)
    assert leaves.member.chain[0] == _own_intermediate(world, name)
    assert host.overlay.laid(MEMBER_FILE) == encode_credential(leaves.member)
    assert codes(world, name) == {}
