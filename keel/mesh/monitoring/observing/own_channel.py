"""Sends this node's channel a request, as another member would.

The channel runs in a sandbox, so it may fail on a file that root's shell can read.
"""

from collections.abc import Sequence

from keel import rule_names
from keel.errors import KeelError, PeerError
from keel.foreign_text import as_text
from keel.mesh.channel import broadcast
from keel.mesh.node.store import Node
from keel.ports import Host, UnitState
from keel.unit_names import CHANNEL_UNIT

BUSY = ("too-many", rule_names.CHANNEL_BUSY)
CAUSE_FOLLOWS = ("keel: error: ", " failed: ", "Failed to serve ", "Failed at step ")
"""These words precede the cause in the channel's own log, or in systemd's."""


def fault(host: Host, node: Node, unit: UnitState) -> str | None:
    """Return why the channel does not serve, or None if it does."""
    if node.me is None or node.is_removed:
        return None
    reply = broadcast.ping(host, node, [node.me])[node.me]
    if isinstance(reply, PeerError) and reply.reason == rule_names.UNREACHABLE:
        reply = broadcast.ping(host, node, [node.me])[node.me]  # A restart ends the connection.
    if not isinstance(reply, KeelError):
        return None
    if not isinstance(reply, PeerError):
        return reply.summary()
    if reply.reason in BUSY:
        return None
    run = unit.invocation_id
    if reply.reason in rule_names.NO_RESPONSE:  # Only a service that has exited has logged why.
        failure = host.units.last_failure(CHANNEL_UNIT) if unit.restarts else None
        run = failure.invocation_id if failure else ""
    cause = _cause(host.units.output_of(CHANNEL_UNIT, run)) if run else ""
    return f'it reports "{as_text(cause)}"' if cause else reply.text


def _cause(lines: Sequence[str]) -> str:
    found = (line.partition(words)[2] for line in reversed(lines) for words in CAUSE_FOLLOWS)
    return next(filter(None, found), "")
