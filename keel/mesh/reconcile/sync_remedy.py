"""The hint of a sync in which some members have failed. A known cause replaces the guesses."""

import errno
from collections.abc import Collection, Mapping

from keel.errors import KeelError, PeerError
from keel.mesh.membership.members import Member, join_names
from keel.mesh.node import removed
from keel.mesh.node.store import Node
from keel.mesh.reach.endpoints import direct_endpoints
from keel.ports import Host


def remedy(
    host: Host,
    node: Node,
    errors: Mapping[str, KeelError],
    reached: Collection[str],
    manual: Collection[Member],
) -> str:
    """`manual` are the members for which the operator has given an endpoint."""
    if node.is_removed:
        refusal = removed.refusal(host)
        return f"{refusal.summary()}, so {refusal.remedy()}"
    failures = [error for error in errors.values() if isinstance(error, PeerError)]
    closed = [error.member for error in failures if error.error_number == errno.ECONNREFUSED]
    if len(closed) == len(errors):
        return f"the tunnel works. Run `keel mesh doctor` on {join_names(closed)}"
    if any(member.display in reached for member in manual):
        return (
            "run the same command on the members that did not respond, if they are running. keel"
            " then finds them"
        )
    see_status = "run `keel mesh status`, and follow its hints. The timer retries every minute"
    if reached or closed or any(error.signed_at for error in failures):
        return see_status
    if _has_no_route(host, node):
        return (
            "this node has no route to any member. Repair its network connection, which"
            " `ip route` and `ip -6 route` show. The timer retries every minute"
        )
    return (
        f"{see_status}. If all members have new addresses, run"
        " `keel mesh sync --at NAME=ADDRESS:PORT` with the new endpoint of one member"
    )


def _has_no_route(host: Host, node: Node) -> bool:
    addresses = {at.host for known in direct_endpoints(host, node).values() for at in known}
    return bool(addresses) and not any(map(host.links().interface_for, addresses))
