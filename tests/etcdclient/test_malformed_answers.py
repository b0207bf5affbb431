"""An answer that etcd cannot have sent is an EtcdError, and no value of it reaches a flow."""

import pytest

from keel.mesh.etcd_errors import GrpcCode
from keel.results.errors import EtcdError
from tests.cases import cases
from tests.etcdclient.gateway import serve

TOO_LARGE = b'"%d"' % 2**64
LARGEST = b'"%d"' % (2**64 - 1)


@pytest.fixture
def gateway(tmp_path):
    with serve(tmp_path) as served:
        yield served


@cases(
    "call, body",
    {
        "an index": ("status", b'{"header":{},"raftIndex":%s}' % TOO_LARGE),
        "the leader": ("status", b'{"header":{},"leader":%s}' % TOO_LARGE),
        "its own ID": ("status", b'{"header":{"member_id":%s}}' % TOO_LARGE),
        "a member's ID": ("members", b'{"members":[{"ID":%s}]}' % TOO_LARGE),
        "a negative ID": ("members", b'{"members":[{"ID":"-1"}]}'),
        "a count": ("count_keys", b'{"count":%s}' % TOO_LARGE),
        "a version that is not UTF-8": ("status", b'{"header":{},"version":"\xff"}'),
        "a name that is not UTF-8": ("members", b'{"members":[{"ID":"1","name":"\xff"}]}'),
    },
)
def test_a_value_that_etcd_cannot_have_is_an_error(gateway, call, body):
    gateway.says(body)
    with pytest.raises(EtcdError) as caught:
        getattr(gateway.client, call)()
    assert caught.value.grpc_code == GrpcCode.INTERNAL


def test_the_largest_id_is_accepted(gateway):
    gateway.says(b'{"members":[{"ID":%s}]}' % LARGEST)
    assert [member.id for member in gateway.client.members()] == [2**64 - 1]


def test_an_error_that_is_nested_too_deeply_is_still_an_error(gateway):
    gateway.says(b"[" * 100_000, status=500)
    with pytest.raises(EtcdError) as caught:
        gateway.client.status()
    assert caught.value.grpc_code == GrpcCode.UNKNOWN
