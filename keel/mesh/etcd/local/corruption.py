"""Stops this node's etcd when its data is corrupt, so that etcd serves no wrong values.

Invariants:
* keel stops only this node's etcd, and only while etcd's corruption alarm is raised.
* keel stops etcd only if more than half of all voters have the same data, and this member's data
  differs. Those voters are a quorum without this member. An alarm alone is not enough, because etcd
  may name the wrong member (https://github.com/etcd-io/etcd/issues/14849).
* The member raises the alarm under its own ID before it stops. The other members then know which
  member to replace, although they cannot query its hash any more.
* The data is moved aside and never deleted. So neither a boot nor a reset uses the data again.

The order is: raise the alarm, stop etcd, move the data. If a pass is killed before the data has
moved, the next pass starts etcd, and the check is repeated.
"""

from pathlib import Path

from keel.mesh.etcd.local import data_hash
from keel.mesh.etcd_errors import corrupt_members
from keel.mesh.etcdstate import Cluster, files
from keel.places.unit_names import ETCD_UNIT
from keel.ports import Host
from keel.ports.etcd import EtcdStatus
from keel.values.types import LOCALHOST

CORRUPT = "corrupt"
DIVERGED = "diverged"  # See keel.mesh.etcd.cluster.divergence.


def stop_if_corrupt(host: Host, local: EtcdStatus) -> bool:
    """Stop etcd if its data is corrupt, and return whether it was. `local` is etcd's status."""
    if not corrupt_members(local):
        return False
    if local.member_id not in data_hash.find_differing(host):
        return False
    host.etcd_at(LOCALHOST).raise_corruption_alarm(local.member_id)
    host.units.stop(ETCD_UNIT)
    aside = set_aside(host, CORRUPT)
    host.console.say(f"etcd: stopped etcd because its data is corrupt. Moved the data to {aside}")
    return True


def set_aside(host: Host, reason: str) -> Path | None:
    """Move the data of a stopped etcd aside, under a name that has the reason."""
    time = host.clock.now().strftime("%Y%m%dT%H%M%SZ")
    return host.overlay.set_data_aside(time + _suffix(files.load_cluster(host), reason))


def was_stopped(host: Host, cluster: Cluster, reason: str) -> bool:
    """Whether the data of this member's current attempt was moved aside for this reason."""
    names = host.files.names(host.paths.etcd_data.parent)
    return any(name.endswith(_suffix(cluster, reason)) for name in names)


def _suffix(cluster: Cluster, reason: str) -> str:
    """The suffix names the attempt, so that a replaced member ignores its older directories."""
    return f".{reason}-{cluster.attempt}"
