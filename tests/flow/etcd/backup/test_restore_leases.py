"""A restore writes no leased key without its lease."""

import pytest

from keel.ports.etcd import KeyValue
from keel.results.errors import EtcdError
from tests.flow.arranged import given
from tests.flow.etcd.backup.restore_kit import cluster, etcd, restored, snapshot
from tests.flow.growing import empty_with_a_past

world = given(empty_with_a_past)


def test_a_lease_that_etcd_keeps_refusing_stops_the_restore(world):
    etcd(world).grant_lease(7, 20)
    etcd(world).write_keys([KeyValue(key=b"lock", value=b"held", lease=7)], ())
    file = snapshot(world)
    etcd(world).write_keys((), (b"lock",))
    world.etcd.refusals["lease"] = 1000
    with pytest.raises(EtcdError, match="unhealthy"):
        restored(world.host("a"), file, leased_keys=True)
    assert b"lock" not in cluster(world).data
