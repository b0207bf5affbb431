"""Single state files are deleted or replaced by older versions.

The node continues, or stops with the path and a remedy. No second cluster is ever created.
"""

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
from keel.results.outcome import Done, Result
from keel.values.record_types import replace
from tests.fakes.etcd import UNIT
from tests.flow.arranged import given
from tests.flow.growing import FOUNDERS, grow, learners, off, three_voters, voters
from tests.flow.held import crl

pytestmark = pytest.mark.simulated_hours
world = given(three_voters)


def stopped(world, name):
    """Stop the node's etcd, as if the start guard had refused it after a boot."""
    world.net.nodes[name].units.stop(UNIT)
    world.net.clock.sleep(20)


def codes(world, name):
    return {one.code: one.remedy for one in files.load_failures(world.host(name)).entries}


def reserved_only(log):
    """Return the signer's log as it was before the third member confirmed its join."""
    (one,) = log.formations
    return BootstrapLog(epoch=1, formations=(replace(one, confirmed=False),))


OLDER_LOGS = {
    "before any formation": lambda _: BootstrapLog(),
    "of the reservation": reserved_only,
}


@pytest.mark.parametrize("when", OLDER_LOGS)
@pytest.mark.parametrize("cluster_too", [False, True], ids=["the log", "log and cluster.json"])
def test_an_older_bootstrap_log_causes_no_second_bootstrap_while_the_cluster_is_offline(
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


def test_an_empty_bootstrap_log_is_rebuilt_when_the_members_respond_again(world):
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
def test_a_deleted_cluster_json_is_rebuilt(world, name):
    """Like a damaged file, it is rebuilt from the cluster record and the marker."""
    host = world.host(name)
    before = files.load_cluster(host)
    host.files.remove(host.paths.etcd_cluster)
    stopped(world, name)
    world.timers(*FOUNDERS, seconds=20.0)
    after = files.load_cluster(host)
    assert (after.stage, after.formation) == (Stage.FORMED, before.formation)
    assert local_status.serves(host)
    assert "etcd-state-older" not in codes(world, name)


def test_a_cluster_json_from_before_a_replacement_is_reported_and_fixed_by_recover(world):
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
    assert "`keel mesh etcd recover`" in failed["etcd-state-older"]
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
def test_a_missing_or_outdated_cluster_record_is_sent_again(world, name, how, later):
    """This includes an expired record, and d, whose record as a learner was the newest one."""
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


def test_a_bootstrap_whose_confirmation_the_signer_lost_is_continued(fresh):
    """The signer crashed before it recorded the confirmation, and then another node joins."""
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
    """Renew the node's intermediate and revoke the previous one, as an older signer did."""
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
def test_a_restored_intermediate_that_was_superseded_is_renewed_again(world, name, leaves_too):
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
