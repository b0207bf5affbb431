"""Keeps a node that was offline from accepting requests of a member that was removed in that time.

Invariants:
* After a boot, or after a sync that reached no member, a node refuses requests about etcd until it
  has exchanged rosters with one member. The node still answers `reach`, `health` and `log-end`,
  whose answers do not depend on a current roster.
* Pings and records are always accepted. A ping changes no permission, and a record has its own
  signature.
"""

from keel.mesh.node.units import trigger_sync
from keel.ports import Host
from keel.results import rule_names
from keel.results.errors import PeerError, Refused


def is_behind(host: Host) -> bool:
    """Whether this node has exchanged no roster since a boot or an outage."""
    return host.files.exists(host.paths.catching_up)


def mark_behind(host: Host) -> None:
    if not is_behind(host):
        host.files.make_dir(host.paths.run)
        host.files.write(host.paths.catching_up, b"")


def mark_caught_up(host: Host) -> None:
    host.files.remove(host.paths.catching_up)


def refuse_while_behind(host: Host, member: str) -> None:
    """While this node is catching up, start a sync and refuse the request."""
    if not is_behind(host):
        return
    trigger_sync(host)
    raise Refused(
        rule_names.CHANNEL_BEHIND,
        "the member has not synchronized with the mesh since a boot or an outage, and accepts no"
        f" request from {member} until then",
        "wait a few seconds, then run the same command again",
    )


def is_catching_up(reply: object) -> bool:
    """Whether a member refuses only until it has caught up."""
    return isinstance(reply, PeerError) and reply.reason == rule_names.CHANNEL_BEHIND
