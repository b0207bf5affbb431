"""Finds the election timeout with which each member's etcd runs, and protects a short timeout.

The spec may have a value that etcd has not loaded yet. So the values come from the start guard's
record of the last start.
"""

from collections.abc import Collection

from msgspec import Struct

from keel.mesh.channel import rpc
from keel.mesh.channel.handler_types import Request
from keel.mesh.etcd.ca.health_probe import capable_others, probe
from keel.mesh.etcd.cluster import leadership
from keel.mesh.etcd.local import in_use, status as local_status
from keel.mesh.etcdmsg import PROBE_SECONDS, Ask
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.members import Member
from keel.mesh.membership.records import ELECTION, in_range
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.results.errors import KeelError
from keel.spec.model import DEFAULT_ELECTION_MS


class Timeout(Struct, frozen=True, kw_only=True):
    """`age_seconds` is the time since etcd started. It is None if an older keel started etcd."""

    election_ms: int = DEFAULT_ELECTION_MS
    age_seconds: int | None = None

    def __post_init__(self) -> None:
        in_range(self.election_ms, "the election timeout")
        in_range(self.age_seconds or 0, "the age")


class ElectionAnswer(Struct, frozen=True, kw_only=True):
    timeout: Timeout | None = None  # None if etcd has not started since the boot.


def own(host: Host) -> Timeout | None:
    """Return the timeout of this node's etcd, or None if etcd has not started since the boot."""
    loaded = in_use.loaded_settings(host)
    if loaded is None:
        return None
    age = None if loaded.at is None else max(0, int(host.clock.monotonic() - loaded.at))
    return Timeout(election_ms=loaded.election_ms, age_seconds=age)


def answer(request: Request) -> ElectionAnswer:
    """Handle the message `election`."""
    return ElectionAnswer(timeout=own(request.host))


def ask(host: Host, node: Node, members: Collection[Member]) -> dict[Member, Timeout]:
    """Return the timeouts that are known."""
    answers = rpc.poll(
        host, node, members, Ask(), ELECTION, ElectionAnswer, timeout_seconds=PROBE_SECONDS
    )
    return {member: reply.timeout for member, reply in answers.items() if reply.timeout}


def successor_for_pause(host: Host, node: Node) -> Member | None:
    """Return the voter that should lead while this node's tunnel pauses for two seconds.

    The default timeout outlasts that pause. So the result is None unless this node is the leader,
    and a member has a shorter timeout.
    """
    status = local_status.status(host)
    if status is None or status.leader != status.member_id:
        return None
    members = capable_others(node)
    timeouts = (own(host) or Timeout(), *ask(host, node, members).values())
    if all(timeout.election_ms >= DEFAULT_ELECTION_MS for timeout in timeouts):
        return None
    answers = probe(State(host, node), members)
    voters = (m for m, a in answers.items() if a.etcd and a.etcd.leader and not a.etcd.learner)
    return min(voters, key=lambda voter: (_rotates_key(voter), voter.display), default=None)


def hand_over_before_pause(host: Host, node: Node) -> None:
    """Transfer the leadership if necessary. A failure is only reported: it costs one election."""
    try:
        if successor := successor_for_pause(host, node):
            host.console.waiting(f"Transferring the leadership of etcd to {successor.display}")
            leadership.move(host, node, successor.display)
            host.console.say(f"Transferred the leadership of etcd to {successor.display}.")
    except KeelError as error:
        host.console.say(
            f"Failed to transfer the leadership of etcd: {error.summary()}. etcd may pause for an"
            " election."
        )


def _rotates_key(member: Member) -> bool:
    """Whether the member's own tunnel is about to pause."""
    return member.self_record is not None and member.self_record.next_wireguard is not None
