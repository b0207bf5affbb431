"""The warnings about the members' IPv4 addresses, and about etcd's proxy."""

from collections.abc import Iterator

from keel.mesh.membership import ipv4_addresses
from keel.mesh.membership.members import join_names
from keel.mesh.monitoring.problems.catalog import warn
from keel.mesh.monitoring.problems.codes import Code
from keel.mesh.monitoring.problems.problem import Problem
from keel.mesh.node import etcd_proxy, store
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.unit_names import ETCD_PROXY_SOCKET


def warnings(host: Host, node: Node) -> Iterator[Problem]:
    if etcd_proxy.is_down(host):
        remedy = etcd_proxy.REMEDY
        yield warn(
            Code.UNIT_IDLE, subject=ETCD_PROXY_SOCKET, detail="is not listening", remedy=remedy
        )
    network = node.me.ipv4_range if node.me else None
    if network is None:
        return
    for member in store.others(node):
        if member.ipv4_range not in (None, network):
            detail = f"{member.ipv4_range}, but this node has {network}"
            yield warn(Code.IPV4_RANGE_DIFFERS, subject=member.display, detail=detail)
    for address, members in ipv4_addresses.claims(node.mesh, node.view, network).items():
        is_wanted = any(member.ipv4_range == network for member in members)
        names_differ = len({member.name for member in members}) > 1  # Otherwise: name-twice.
        if is_wanted and names_differ:
            names = join_names([member.display for member in members])
            yield warn(Code.IPV4_TWICE, subject=str(address), detail=names)
