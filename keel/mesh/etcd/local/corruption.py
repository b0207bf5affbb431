"""Stops this node's etcd once its data is known to be corrupt: it would serve wrong values.

Invariants:

* Only this member's own etcd is stopped, and only while etcd's corruption alarm is raised.
* More than half of all voters have the same data, and this member's differs. Those voters are a
  quorum without this member. An alarm alone is not enough: etcd may name the wrong member.
* Before it stops, the member raises the alarm under its own ID. The other members then know which
  member to replace, although they can no longer ask it for its hash.
* The data is moved aside, never deleted. So neither a boot nor a reset uses it again.

A pass that is killed before the data has moved is followed by one that starts etcd and stops it.
"""

from keel.mesh.etcd.errors import corrupt_members
from keel.mesh.etcd.local import data_hash
from keel.mesh.etcdstate import Cluster, files
from keel.ports import Host
from keel.ports.etcd import EtcdStatus
from keel.types import LOCALHOST
from keel.unit_names import ETCD_UNIT


def stop_if_corrupt(host: Host, local: EtcdStatus) -> bool:
    """Whether etcd was stopped. `local` is its status."""
    if not corrupt_members(local.errors):
        return False
    if local.member_id not in data_hash.find_differing(host):
        return False
    host.etcd_at(LOCALHOST).raise_corruption_alarm(local.member_id)
    host.units.stop(ETCD_UNIT)
    time = host.clock.now().strftime("%Y%m%dT%H%M%SZ")
    aside = host.overlay.set_data_aside(time + _suffix(files.load_cluster(host)))
    host.console.say(f"etcd: stopped, because its data is corrupt; the data is now in {aside}")
    return True


def was_stopped(host: Host, cluster: Cluster) -> bool:
    """Whether the data of this member's current place in the cluster was moved aside as corrupt."""
    names = host.files.names(host.paths.etcd_data.parent)
    return any(name.endswith(_suffix(cluster)) for name in names)


def _suffix(cluster: Cluster) -> str:
    """A replaced member has another attempt, so older directories do not count."""
    return f".corrupt-{cluster.attempt}"
