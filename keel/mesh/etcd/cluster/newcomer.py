"""Checks a node's version of etcd before the signer adds the node as a learner.

etcd adds any learner, even one that can never start. Such a learner would block all other nodes for
an hour, because etcd accepts only one learner at a time.
"""

import contextlib

from keel.errors import EtcdError, Refused
from keel.mesh.channel import rpc
from keel.mesh.etcd.cluster import member_list, version_policy
from keel.mesh.etcd.local.status import STATUS_SECONDS
from keel.mesh.etcdmsg.formmessages import REPORT, Measure, Measured
from keel.mesh.membership.members import Member
from keel.mesh.node.store import Node
from keel.ports import Host


def refuse_version(host: Host, node: Node, new: Member, etcd: member_list.MemberList) -> None:
    """Raise Refused if the etcd that is installed on `new` cannot join the cluster.

    Raise PeerError or EtcdError if `new` or the cluster does not report its version.
    """
    if new.key == node.key:
        installed = host.machine.etcd_version() or ""
    else:
        installed = rpc.call(host, node, new, REPORT, Measure(peers=()), Measured).body.etcd or ""
    with member_list.etcd_of(host, etcd.at) as voter:
        running = {voter.status(timeout_seconds=STATUS_SECONDS).version}
    if installed in running:  # The usual case needs no request to the other voters.
        return
    for address in member_list.addresses(etcd.members):
        if address != new.address:
            with contextlib.suppress(EtcdError):  # No learner is added while a voter is down.
                running.add(host.etcd_at(address).status(timeout_seconds=STATUS_SECONDS).version)
    if not version_policy.can_join(installed, running):
        text, remedy = version_policy.mismatch(new.display, installed, running)
        raise Refused("replace-etcd-version", text, remedy)
