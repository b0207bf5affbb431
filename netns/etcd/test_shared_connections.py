"""A connection that the client keeps open does not hide a dead member."""

from __future__ import annotations

import errno

import pytest

from keel.results.errors import EtcdError
from netns.etcd.cluster import Network, run, until


def test_the_kernel_ends_a_call_to_a_dead_member_before_its_deadline(network: Network) -> None:
    member = network.member("a")
    member.start("a")
    client = network.client("a")
    until(client.count_keys)
    run(*member.inside("ip", "link", "set", "eth0", "down"))
    with pytest.raises(EtcdError) as caught:
        client.put(b"key", b"value", timeout_seconds=40)
    cause: BaseException | None = caught.value
    while cause is not None and not isinstance(cause, OSError):
        cause = cause.__cause__ or cause.__context__
    assert cause is not None
    assert cause.errno in (errno.ETIMEDOUT, errno.EHOSTUNREACH)  # The deadline sets no errno.
