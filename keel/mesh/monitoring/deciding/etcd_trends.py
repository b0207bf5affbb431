"""The advice about a cluster that serves, but pauses too often. Pure.

The limits are those of the rules for Prometheus in debian/monitoring.
"""

from collections.abc import Iterator

from keel.mesh.monitoring.deciding.etcd_report import EtcdReport
from keel.mesh.monitoring.problems.catalog import note
from keel.mesh.monitoring.problems.codes import Code
from keel.mesh.monitoring.problems.problem import Problem

USUAL_ELECTIONS = 4  # in an hour; a restart of every voter can cause that many


def advice(etcd: EtcdReport) -> Iterator[Problem]:
    if not etcd.known.leader:
        return
    if etcd.recent_elections > USUAL_ELECTIONS:
        yield note(Code.ETCD_ELECTIONS, detail=str(etcd.recent_elections))
    if etcd.disk_stalls:
        yield note(Code.ETCD_DISK_STALLS)
