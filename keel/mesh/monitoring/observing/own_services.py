"""Sends a request to this node's channel, and to its worker.

Both run in a sandbox, so they may fail on a file that root's shell can read. A worker that has
exited because it was idle is not started, which would double the time of the status.
"""

from collections.abc import Iterable

from keel.mesh.channel import broadcast
from keel.mesh.node.store import Node
from keel.mesh.node.unit_states import SKIPPED, OwnUnits
from keel.places.unit_names import CHANNEL_UNIT, PASSES_SOCKET, PASSES_UNIT
from keel.ports import Host, UnitState
from keel.results import rule_names
from keel.results.errors import KeelError, PeerError
from keel.text.foreign_text import as_text

BUSY = ("too-many", rule_names.CHANNEL_BUSY)
REFUSAL_FOLLOWS = (" failed: ", "Failed to serve ")
"""These words precede the cause in the log of a running channel."""
EXIT_FOLLOWS = ("keel: error: ", "Failed to set up ", "Failed at step ", "Main process exited, ")
"""These words precede the cause in the log of a service that has exited."""


def faults(host: Host, node: Node, units: OwnUnits) -> dict[str, str]:
    """Return the services that do not serve, each with the reason."""
    if node.is_removed or units.is_held or units.wrong.get(CHANNEL_UNIT) == SKIPPED:
        return {}
    if why := _ask_channel(host, node, units.states[CHANNEL_UNIT]):
        return {CHANNEL_UNIT: why}
    if not {PASSES_SOCKET, PASSES_UNIT} & units.wrong.keys() and (why := _ask_worker(host, units)):
        return {PASSES_UNIT: why}
    return {}


def _ask_channel(host: Host, node: Node, unit: UnitState) -> str | None:
    if node.me is None:
        return None
    reply = broadcast.ping(host, node, [node.me])[node.me]
    if isinstance(reply, PeerError) and reply.reason == rule_names.UNREACHABLE and not reply.shut:
        reply = broadcast.ping(host, node, [node.me])[node.me]  # A restart ends the connection.
    if not isinstance(reply, PeerError):
        return reply.summary() if isinstance(reply, KeelError) else None
    if reply.reason in BUSY:
        return None
    if reply.shut or reply.error_number:  # A firewall may admit the members, but not this node.
        return _why_exited(host, CHANNEL_UNIT)
    if reply.reason in rule_names.NO_RESPONSE:
        return _why_exited(host, CHANNEL_UNIT) or reply.text
    lines = host.units.output_of(CHANNEL_UNIT, unit.invocation_id)
    return _quote(reversed(lines), REFUSAL_FOLLOWS) or reply.text


def _ask_worker(host: Host, units: OwnUnits) -> str | None:
    listens = units.states[PASSES_SOCKET].active == "active"
    is_idle = units.states[PASSES_UNIT].active == "inactive"
    if listens and is_idle and host.files.exists(host.paths.passes_socket):
        return None
    try:
        host.ping_worker()
    except KeelError as error:
        return _why_exited(host, PASSES_UNIT) or error.summary()
    return None


def _why_exited(host: Host, unit: str) -> str | None:
    state = host.units.state(unit)
    if state.is_skipped:
        return f"it {SKIPPED}"
    failure = host.units.last_failure(unit) if state.restarts else None
    lines = host.units.output_of(unit, failure.invocation_id) if failure else ()
    return _quote(lines, EXIT_FOLLOWS)


def _quote(lines: Iterable[str], markers: Iterable[str]) -> str | None:
    found = (line.partition(words)[2] for line in lines for words in markers)
    cause = next(filter(None, found), None)
    return cause and f'it reports "{as_text(cause)}"'
