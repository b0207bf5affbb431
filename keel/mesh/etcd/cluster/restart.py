"""Restarts a serving etcd: one voter at a time, by permission of all the others.

A voter agrees if its own etcd serves and it is not asking for a restart itself. So of two that ask
at once neither restarts; the one with the lower ID tries again first.
"""

from collections.abc import Callable

from msgspec import Struct

from keel.errors import KeelError, Refused
from keel.mesh.channel import rpc
from keel.mesh.channel.handler_types import Request
from keel.mesh.etcd.ca import health_probe
from keel.mesh.etcd.local import start_guard, status as local_status
from keel.mesh.etcdmsg import PROBE_SECONDS, Ask, RestartAnswer
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.records import RESTART
from keel.mesh.node import store
from keel.mesh.node.store import Node, others
from keel.outcome import Plan, Waiting
from keel.ports import Deadline, Host, attempts
from keel.ports.etcd import EtcdStatus
from keel.unit_names import ETCD_UNIT

WHAT = "the restart of etcd here"
PERMISSION_SECONDS = 30.0  # how long a permission is valid, counted from before the question
REQUEST_SECONDS = 60.0
"""How long a node that asked refuses all others, unless its etcd serves again earlier."""
SERVES_SECONDS = 60.0
"""A follower serves again after 4 s at a round trip of 250 ms, a leader after 9 s."""
ALONE_SECONDS = 60.0
"""Added for the start guard, which asks that long when no peer answers, as after a reset."""
POLL_SECONDS = 0.25
TURN_SECONDS = 15.0  # enough for two other voters to restart
BACKOFF_SECONDS = 1.0
NOT_SERVING = "its own etcd does not serve"


class RestartRequest(Struct, frozen=True, kw_only=True):
    since: float  # /run/keel/restart.json, by the monotonic clock


def restart(host: Host, node: Node) -> Waiting | None:
    """Restart etcd and wait until it serves. An etcd that the guard would not start again is never
    stopped. Hold the tend's lock, and no other."""
    if host.dry_run:
        host.begin(preview(host, node))
    start_guard.refuse_next_start(host)
    return in_turn(host, node, lambda: _restart(host))


def not_now(waiting: Waiting) -> Refused:
    remedy = "look at `keel mesh etcd status`; then the same command again"
    return Refused("restart-not-now", waiting.text, remedy)


def restart_now(host: Host) -> Waiting | None:
    """Restart without permission, for when no member can serve until all have restarted."""
    start_guard.refuse_next_start(host)
    return _until_served(host, lambda: _restart(host))


def in_turn(host: Host, node: Node, act: Callable[[], None]) -> Waiting | None:
    """Run `act`, which interrupts etcd for some seconds, once no other voter objects."""
    patience, turn = (Deadline.after(host.clock, s) for s in (SERVES_SECONDS, TURN_SECONDS))
    while True:
        own = _voter_status(host, patience)
        if own is None:  # it is no part of a quorum
            return _until_served(host, act)
        since = host.clock.monotonic()
        store.save_hint(host, host.paths.restart, RestartRequest(since=since))
        objection = _ask_voters(host, node, own)
        if objection is None and host.clock.monotonic() - since < PERMISSION_SECONDS:
            return _until_served(host, act)
        host.files.remove(host.paths.restart)
        slow = Waiting(what=WHAT, waiting_for="the other voters", why="they answer too slowly")
        objection = objection or slow
        if turn.passed(host.clock):
            return objection
        host.console.waiting(objection.text)
        rank = sum(member.id < own.member_id for member in own.members or ())
        host.clock.sleep(POLL_SECONDS + rank * BACKOFF_SECONDS)


def preview(host: Host, node: Node) -> Plan:
    start_guard.refuse_next_start(host)
    own = _voter_status(host, Deadline.after(host.clock, 0.0))
    objection = None if own is None else _ask_voters(host, node, own)
    if objection is not None:
        return Plan(waiting=(objection,))
    return Plan.of((True, "restart", ETCD_UNIT, "no other voter objects"))


def answer(request: Request) -> RestartAnswer:
    """Whether the sender may restart its etcd now."""
    host = request.host
    asking = store.load_hint(host, RestartRequest, host.paths.restart)
    if asking is not None and 0 <= host.clock.monotonic() - asking.since < REQUEST_SECONDS:
        return RestartAnswer(why="it restarts its own etcd")
    return RestartAnswer(why=None if local_status.serves(host) else NOT_SERVING)


def _voter_status(host: Host, patience: Deadline) -> EtcdStatus | None:
    """The status if etcd is a voter with a leader. Waits for one: the leader may be restarting."""
    while True:
        own = local_status.ask_local(host, listing=True).status
        if own is None or own.learner:
            return None
        if own.leader or patience.passed(host.clock):
            return own if own.leader else None
        host.console.waiting("etcd has no leader just now")
        host.clock.sleep(POLL_SECONDS)


def _restart(host: Host) -> None:
    """Waits for the new invocation, because the old process still answers while it stops."""
    before = host.units.state(ETCD_UNIT).invocation_id
    host.console.waiting("etcd restarts")
    host.units.restart(ETCD_UNIT, block=False)
    for _ in attempts(host.clock, SERVES_SECONDS, pause=POLL_SECONDS):
        if host.units.state(ETCD_UNIT).invocation_id != before:
            return


def _until_served(host: Host, act: Callable[[], None]) -> Waiting | None:
    act()
    for _ in attempts(host.clock, SERVES_SECONDS + ALONE_SECONDS, pause=POLL_SECONDS):
        if _serves(host):
            host.files.remove(host.paths.restart)
            return None
        host.console.waiting("etcd starts: this takes a minute where no other member answers")
    why = "it does not serve yet: `journalctl -u etcd`"
    return Waiting(what="etcd here", waiting_for="a leader", why=why)


def _serves(host: Host) -> bool:
    """A voter has to pass a linearizable read: cut off, it still names a leader for seconds."""
    own = local_status.ask_local(host, listing=True).status
    return own is not None and bool(own.leader) and (own.learner or own.members is not None)


def _ask_voters(host: Host, node: Node, own: EtcdStatus) -> Waiting | None:
    """The objection of the first voter that does not agree."""
    if own.members is None:
        why = "etcd did not say in time who they are"
        return Waiting(what=WHAT, waiting_for="the other voters", why=why)
    voters = {m.address: m.name for m in own.members if not m.learner and m.id != own.member_id}
    peers = [peer for peer in others(node) if peer.address in voters]
    asked = {peer: Ask() for peer in peers if peer.speaks(RESTART)}
    replies = rpc.call_all(host, node, asked, RESTART, RestartAnswer, timeout_seconds=PROBE_SECONDS)
    # an older keel does not know the question, but restarts nothing by itself either
    probes = health_probe.probe(State(host, node), [peer for peer in peers if peer not in asked])
    reasons = {peer: None if probe.sees_leader else NOT_SERVING for peer, probe in probes.items()}
    for member, reply in replies.items():
        reasons[member] = reply.text if isinstance(reply, KeelError) else reply.body.why
    for address, name in voters.items():
        peer = next((peer for peer in peers if peer.address == address), None)
        if peer is None:
            return Waiting(what=WHAT, waiting_for=name, why="etcd lists it, and the mesh does not")
        if (reason := reasons.get(peer, "it does not answer")) is not None:
            return Waiting(what=WHAT, waiting_for=peer.display, why=reason)
    return None
