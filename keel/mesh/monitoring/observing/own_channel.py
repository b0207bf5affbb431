"""Sends this node's channel a request, as another member would.

The channel runs in a sandbox, so it may fail on a file that root's shell can read.
"""

from collections.abc import Sequence

from keel.errors import KeelError, PeerError
from keel.foreign_text import as_text
from keel.mesh.channel import broadcast
from keel.mesh.node.store import Node
from keel.ports import Host, UnitState
from keel.unit_names import CHANNEL_UNIT

RATE_LIMITED = "too-many"
CAUSE_FOLLOWS = ("keel: error: ", " failed: ", "Failed at step ")
"""These words precede the cause in the channel's own log, or in systemd's."""


def fault(host: Host, node: Node, unit: UnitState) -> str | None:
    """Return why the channel does not serve, or None if it has sent a signed reply."""
    if node.me is None or node.is_removed:
        return None
    reply = broadcast.ping(host, node, [node.me])[node.me]
    if not isinstance(reply, KeelError) or broadcast.time_answered(reply):
        return None
    if isinstance(reply, PeerError) and reply.reason == RATE_LIMITED:
        return None
    failure = host.units.last_failure(CHANNEL_UNIT) if unit.restarts else None
    runs = (unit.invocation_id, failure.invocation_id if failure else "")
    causes = (_cause(host.units.output_of(CHANNEL_UNIT, run)) for run in runs if run)
    if cause := next(filter(None, causes), None):
        return f'it reports "{as_text(cause)}"'
    return reply.text if isinstance(reply, PeerError) else reply.summary()


def _cause(lines: Sequence[str]) -> str:
    found = (line.partition(words)[2] for line in reversed(lines) for words in CAUSE_FOLLOWS)
    return next(filter(None, found), "")
