"""Delays the start of etcd on a machine that may be a copy of a running member.

Two machines that act as one voter can lose acknowledged writes. A copy that keeps a MAC address is
not delayed, and the original may then need a recovery.

Invariants:
* etcd does not start while keel.mesh.node.own_machine doubts this machine, even as a founder or as
  a learner.
* (M1) The exception is a member of a formed cluster that has reached no member since its boot. The
  start guard then permits only the start of a cluster's only voter.
"""

from keel.mesh.etcdstate import Stage, files
from keel.mesh.node import clone_watch, own_machine
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.results.outcome import Waiting
from keel.values.record_types import replace


def wait_before_start(host: Host, node: Node, *, is_cut_off: bool = False) -> Waiting | None:
    """Return the reason why etcd must not start on this machine yet, or None.

    `is_cut_off` means that no member has responded to the caller (M1).
    """
    wait = own_machine.doubt(host, node)
    if wait is None:
        return None
    is_unannounced = clone_watch.load(host, node) is None
    if is_cut_off and is_unannounced and files.load_cluster(host).stage is Stage.FORMED:
        return None
    return replace(wait, what="the start of etcd")
