"""`keel mesh etcd restore`: the cluster's keys as a snapshot has them, on the mesh that it is of
and on a new one."""

import pytest

from keel.cli import etcdbackup
from keel.errors import EtcdError, LockHeld, Refused
from keel.mesh.etcdbackup import restore, retention, snapshots
from keel.ports.etcd import KeyValue
from keel.spec.model import Backup
from keel.types import LOCALHOST
from tests.fakes.etcd import FakeKeys
from tests.flow.arranged import given
from tests.flow.growing import three_in_a_cluster
from tests.flow.world import World
from tests.raises import raises

world = given(three_in_a_cluster)


def etcd(world, name="a"):
    return world.host(name).etcd_at(LOCALHOST)


def cluster(world):
    return world.etcd.processes["a"].cluster


def fill(world, count=300):
    """Keys of which some have a lease, in a snapshot."""
    api = etcd(world)
    api.grant_lease(7, 100)
    api.grant_lease(8, 10)
    keys = [b"key-%04d" % number for number in range(count)]
    api.write_keys([KeyValue(key=one, value=b"old " + one) for one in keys], ())
    api.write_keys([KeyValue(key=b"leased", value=b"x", lease=7)], ())
    api.write_keys([KeyValue(key=b"short", value=b"x", lease=8)], ())
    return dict(cluster(world).data)


def snapshot(world):
    host = world.host("a")
    return snapshots.path(host, snapshots.take(host))


def live_on(world):
    """What clients do after it: 150 keys go, 100 change, two come; of two leases one ends."""
    api = etcd(world)
    api.write_keys(
        [KeyValue(key=b"key-%04d" % number, value=b"new") for number in range(200, 300)],
        [b"key-%04d" % number for number in range(150)],
    )
    api.write_keys(
        [KeyValue(key=one, value=b"new") for one in (b"a", b"z\xff")], [b"leased", b"short"]
    )
    del cluster(world).leases[7]


def test_every_key_is_as_it_was_with_its_lease(world):
    held = fill(world)
    file = snapshot(world)
    live_on(world)
    report = etcdbackup.restore.run(world.host("a"), file=file, dry_run=False)
    assert report.text == "keys restored: 152 deleted since, 100 changed since; keys deleted: 2"
    assert cluster(world).data == held
    assert cluster(world).leased == {b"leased": 7, b"short": 8}
    assert cluster(world).leases == {7: 100, 8: 10}
    assert etcdbackup.restore.run(world.host("a"), file=file, dry_run=False).text == "already so"


def test_the_one_that_is_restored_makes_no_room_for_the_snapshot_before_it(world):
    """A restore that is cut off needs it again."""
    host = world.host("a")
    host.files.remove(host.paths.snapshots)
    fill(world)
    file = snapshot(world)
    snapshot(world)
    needed = retention.ETCD_BYTES + 2 * etcd(world).status().db_size_bytes
    world.net.nodes["a"].machine.free = needed - 1
    with raises(Refused, "snapshot-no-room"):
        restore.restore(host, file)
    assert file.exists()


def test_one_whose_restore_was_cut_off_outlives_the_days_after(world):
    fill(world)
    file = snapshot(world)
    live_on(world)
    node = world.net.nodes["a"]
    node.effects.crash_on = lambda text: text.startswith("etcd txn")
    assert node.dies(lambda: restore.restore(node.host, file))
    node.new_life()
    wanted = Backup(keep=2)
    for _ in range(3):
        world.net.clock.sleep(86400)
        snapshots.take(node.host, wanted)
    assert file.exists()
    restore.restore(node.host, file)
    snapshots.take(node.host, wanted)
    assert not file.exists()


@pytest.mark.parametrize("dry_run", [False, True])
def test_of_two_at_once_on_a_node_the_second_is_refused(world, dry_run):
    """The etcd over the snapshot has one port and one place: it would end under the first."""
    fill(world)
    file, host = snapshot(world), world.host("a")
    refused = []

    def in_between(text):
        if text.startswith("run etcdctl"):
            with pytest.raises(LockHeld):
                etcdbackup.restore.run(host, file=file, dry_run=dry_run)
            refused.append(text)
        return False

    world.net.nodes["a"].effects.crash_on = in_between
    restore.restore(host, file)
    assert refused


def test_the_dry_run_names_what_is_newer_and_changes_nothing(world):
    fill(world)
    file = snapshot(world)
    live_on(world)
    before = dict(cluster(world).data)
    lines = etcdbackup.restore.run(world.host("a"), file=file, dry_run=True).text.splitlines()
    assert lines[0] == "delete a: written since"
    assert lines[1] == "set-back key-0200: changed since"
    assert lines[-2] == "set-back 82 more keys: newer as well"
    assert lines[-1] == "write-back 152 keys: deleted since"
    assert cluster(world).data == before
    restore.restore(world.host("a"), file)
    assert etcdbackup.restore.run(world.host("a"), file=file, dry_run=True).text == "nothing to do"


def test_a_new_mesh_gets_the_old_data(world, tmp_path):
    held = fill(world)
    file = snapshot(world)
    other = World(tmp_path / "new")
    other.cluster("abc")
    restore.restore(other.host("b"), file)
    assert cluster(other).data == held


def test_killed_anywhere_it_goes_on(world):
    held = fill(world)
    file = snapshot(world)
    live_on(world)
    node = world.net.nodes["a"]
    for number in range(1, 4):
        seen = 0

        def dies(text, last=number):
            nonlocal seen
            seen += text.startswith("etcd ")
            return seen == last

        node.effects.crash_on = dies
        assert node.dies(lambda: restore.restore(node.host, file))
        node.new_life()
    restore.restore(node.host, file)
    assert cluster(world).data == held


def test_large_values_are_read_and_written_a_few_at_a_time(world, monkeypatch):
    api = etcd(world)
    for number in range(4):
        api.put(b"large %d" % number, bytes(900_000))
    held = dict(cluster(world).data)
    file = snapshot(world)
    api.write_keys((), tuple(held))
    monkeypatch.setattr(FakeKeys, "answer_bytes", 1_000_000)
    restore.restore(world.host("a"), file)
    assert cluster(world).data == held
    monkeypatch.setattr(FakeKeys, "answer_bytes", 100_000)
    with pytest.raises(EtcdError):
        restore.restore(world.host("a"), file)


def test_a_lease_that_etcd_refuses_stops_it(world):
    fill(world)
    file = snapshot(world)
    live_on(world)
    world.etcd.refusals["lease"] = 1
    with pytest.raises(EtcdError, match="unhealthy"):
        restore.restore(world.host("a"), file)


def test_it_can_be_taken_back(world):
    fill(world)
    file = snapshot(world)
    live_on(world)
    before = dict(cluster(world).data)
    _, aside = restore.restore(world.host("a"), file)
    restore.restore(world.host("a"), aside)
    assert cluster(world).data == before


def test_the_snapshot_that_undoes_a_restore_outlasts_later_ones(world):
    fill(world)
    host, file = world.host("a"), snapshot(world)
    live_on(world)
    _, undo = restore.restore(host, file)
    restore.restore(host, file)  # changes nothing
    (host.paths.snapshots / "20261232T010000Z.db").touch()  # no date
    snapshots.take(host, Backup(keep=1))
    assert (undo.exists(), file.exists()) == (True, False)
