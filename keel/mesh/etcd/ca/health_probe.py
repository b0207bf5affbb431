"""Asks several members in parallel for the state of their etcd."""

from collections.abc import Collection, Iterable, Mapping

from keel.mesh.channel import rpc
from keel.mesh.channel.messages import Answered
from keel.mesh.etcd.ca import stale_signer
from keel.mesh.etcdmsg import PROBE, PROBE_SECONDS, Probe, ProbeAnswer
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.members import Member
from keel.mesh.node.store import Node, others
from keel.ports import Host
from keel.results.errors import KeelError

Answers = Mapping[Member, ProbeAnswer]
Replies = Mapping[Member, Answered[ProbeAnswer] | KeelError]


def capable_others(node: Node) -> tuple[Member, ...]:
    return tuple(member for member in others(node) if member.capable)


def probe_capable(state: State) -> Answers:
    return probe(state, capable_others(state.node))


def probe(state: State, members: Collection[Member]) -> Answers:
    return answers_in(state, ask(state.host, state.node, members))


def answers_in(state: State, replies: Replies) -> Answers:
    """Return the answers of the members that respond.

    On the signer, the answers are also checked for signs that the signer's disk is out of date.
    """
    answers = rpc.bodies(replies)
    stale_signer.detect(state, answers)
    return answers


def ask(host: Host, node: Node, members: Iterable[Member]) -> Replies:
    probes = dict.fromkeys(members, Probe())
    return rpc.call_all(host, node, probes, PROBE, ProbeAnswer, timeout_seconds=PROBE_SECONDS)
