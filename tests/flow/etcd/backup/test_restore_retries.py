"""A restore outlasts a restart of etcd and a change of its leader."""

from collections import Counter

import pytest

from keel.mesh.etcd.backup.retries import RETRY_SECONDS
from keel.mesh.etcd_errors import GrpcCode
from keel.results.errors import EtcdError
from keel.values.record_types import replace
from tests.fakes.etcd import USERS_ENABLED
from tests.flow.arranged import given
from tests.flow.etcd.backup.restore_kit import cluster, fill, put, restored, snapshot
from tests.flow.growing import empty_with_a_past

world = given(empty_with_a_past)
DROPPED = EtcdError(GrpcCode.UNKNOWN, "raft proposal dropped")
MALFORMED = EtcdError(GrpcCode.UNKNOWN, "malformed header: missing HTTP content-type")
CLOSING = EtcdError(GrpcCode.CANCELLED, "grpc: the client connection is closing")
CUT = EtcdError(GrpcCode.INTERNAL, "server closed the stream without sending trailers")
BUSY = EtcdError(GrpcCode.EXHAUSTED, "etcdserver: too many requests")
REFUSED = EtcdError(GrpcCode.UNAVAILABLE, "the connection failed")


class Disturbed:
    """An etcd whose `method` fails `times` times, once it has written `after` transactions."""

    def __init__(self, world, method, error, *, after=1, times=3):
        self.etcd_at = world.host("a").etcd_at
        self.host = replace(world.host("a"), etcd_at=lambda address: Client(self, address))
        self.method, self.error, self.after, self.left = method, error, after, times
        self.calls = Counter()


class Client:
    def __init__(self, disturbed, address):
        self.disturbed, self.etcd = disturbed, disturbed.etcd_at(address)

    def __getattr__(self, method):
        def call(*arguments, **options):
            one = self.disturbed
            if method == one.method and one.left and one.calls["write_keys"] >= one.after:
                one.left -= 1
                raise one.error
            one.calls[method] += 1
            return getattr(self.etcd, method)(*arguments, **options)

        return call


@pytest.fixture
def saved(world):
    """A snapshot and its keys. Since then, each key has got another value."""
    keys = fill(world, 600)
    file = snapshot(world)
    put(world, dict.fromkeys(keys, b"new"))
    return file, keys


@pytest.mark.parametrize(
    ("method", "error", "after"),
    [
        *(("write_keys", error, 1) for error in (DROPPED, MALFORMED, CLOSING, CUT, BUSY)),
        ("read_range", MALFORMED, 1),
        ("read_range", REFUSED, 1),
        ("rehearse_write", DROPPED, 0),
    ],
    ids=lambda value: getattr(value, "message", value),
)
def test_one_run_restores_every_key(world, saved, method, error, after):
    file, keys = saved
    etcd = Disturbed(world, method, error, after=after)
    restored(etcd.host, file)
    assert (etcd.left, cluster(world).data) == (0, keys)


@pytest.mark.parametrize("method", ["write_keys", "read_range"])
def test_the_retries_end(world, saved, method):
    etcd, begun = Disturbed(world, method, DROPPED, times=10**6), world.net.clock.monotonic()
    with pytest.raises(EtcdError, match="proposal dropped"):
        restored(etcd.host, saved[0])
    assert RETRY_SECONDS <= world.net.clock.monotonic() - begun < 2 * RETRY_SECONDS


@pytest.mark.parametrize("method", ["write_keys", "read_range"])
def test_user_authentication_is_no_reason_to_retry(world, saved, method):
    etcd = Disturbed(world, method, EtcdError(GrpcCode.UNKNOWN, USERS_ENABLED), times=1)
    with pytest.raises(EtcdError, match="CommonName"):
        restored(etcd.host, saved[0])
