"""How the capable members and their etcds are: asked of all of them at once, in signed answers."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from keel.errors import KeelError
from keel.mesh.channel import rpc
from keel.mesh.channel.messages import Answered
from keel.mesh.etcdca import stalesigner
from keel.mesh.etcdmsg import PROBE, PROBE_SECONDS, Probe, ProbeAnswer
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.members import Member
from keel.mesh.node.store import Node, others
from keel.ports import Host
from keel.types import Capability

Answers = Mapping[Member, ProbeAnswer]


def capable_others(node: Node) -> tuple[Member, ...]:
    """The others who say that they can run etcd."""
    return tuple(m for m in others(node) if m.capability is Capability.ETCD)


def probe_capable(state: State) -> Answers:
    """The signed answers of every capable member that answers now."""
    return probe(state, capable_others(state.node))


def probe(state: State, members: Collection[Member]) -> Answers:
    """The signed answers of those of the members that answer now; on the signer they also show
    whether it remembers less than they do."""
    said = rpc.bodies(ask(state.host, state.node, members))
    stalesigner.notice(state, said)
    return said


def ask(
    host: Host, node: Node, members: Iterable[Member]
) -> Mapping[Member, Answered[ProbeAnswer] | KeelError]:
    """The same, with what came of those that do not answer."""
    return rpc.call_all(
        host,
        node,
        dict.fromkeys(members, Probe()),
        PROBE,
        ProbeAnswer,
        timeout_seconds=PROBE_SECONDS,
    )
