"""A learner is reported after a day of silence, however long ago it was added."""

from datetime import UTC, datetime, timedelta
from ipaddress import IPv6Address

from keel.mesh.etcd.cluster import learner_plan
from keel.mesh.etcd.cluster.bootstrap_plan import Candidate
from keel.mesh.etcd.cluster.quorum_policy import ClusterMember
from keel.mesh.etcdstate.bootstraps import BootstrapMember
from keel.mesh.etcdstate.learner_log import EtcdHealth, LearnerLog
from keel.values.record_types import replace

START = datetime(2030, 1, 1, tzinfo=UTC)
HOUR = timedelta(hours=1)
SILENT = ClusterMember(id=4, name="d", address=IPv6Address("fd00::d"), learner=True, key="d" * 64)
RESPONDING = replace(
    SILENT, health=EtcdHealth(member_id=4, leader=1, commit=9, applied=1, learner=True)
)
QUEUED = Candidate(
    name="e", member=BootstrapMember(address=IPv6Address("fd00::e"), key="e" * 64), answers=True
)


def is_reported(log, now):
    log = learner_plan.update_log(log, (SILENT,), now)
    view = learner_plan.ScaleView(members=(SILENT,), line=(QUEUED,), log=log)
    return learner_plan.silent_learner(view, now) is not None


def test_the_day_of_silence_begins_with_the_last_response():
    log = learner_plan.update_log(LearnerLog(), (RESPONDING,), START)
    last_response = START + 30 * HOUR
    log = learner_plan.update_log(log, (RESPONDING,), last_response)
    assert not is_reported(log, last_response + timedelta(minutes=5))
    assert not is_reported(log, last_response + 23 * HOUR)
    assert is_reported(log, last_response + 24 * HOUR)


def test_frequent_passes_do_not_rewrite_the_log():
    log = learner_plan.update_log(LearnerLog(), (RESPONDING,), START)
    assert learner_plan.update_log(log, (RESPONDING,), START + timedelta(minutes=9)) == log


def test_a_response_does_not_extend_the_hour_of_a_learner_that_etcd_lists_as_not_started():
    unstarted = replace(RESPONDING, started=False)
    log = learner_plan.update_log(LearnerLog(), (unstarted,), START)
    assert learner_plan.update_log(log, (unstarted,), START + HOUR) == log
