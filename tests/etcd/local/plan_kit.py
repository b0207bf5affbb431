"""Helpers that test_plan.py shares with other tests."""

from keel.ports.etcd import EtcdStatus
from tests.etcdstate import make

LED = EtcdStatus(
    member_id=1,
    cluster_id=make.formation().cluster_id,
    leader=1,
    raft_term=1,
    raft_index=1,
    applied_index=1,
    learner=False,
    db_size_bytes=1,
    version="3.5.16",
    errors=(),
)
