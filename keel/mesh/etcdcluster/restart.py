"""Restarting an etcd that serves: one voter at a time, by permission of all others.

Whatever the reason for a restart, this is the way to it.

Rules:
(T1) Every other voter is asked, and each has to say yes. It does if its own etcd serves and it does
     not ask itself. So of two who ask at the same time neither restarts; the one with the lower ID
     tries again first.
(T2) A yes is good for 30 s, counted from before the question. Who asked says no to all others until
     its etcd serves again, or for a minute where nobody comes back to say so.
(T3) An etcd that does not answer or has no vote is restarted without a question; so is one without
     a leader, but only after a minute: until then it may be the leader that restarts.
     Nobody asks either where all have to restart before any can serve (restart_now).
(T4) What its guard would refuse is not stopped.
(T5) An older keel doesn't know the question, and restarts nothing by itself: its etcd has to serve.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from ipaddress import IPv6Address

from msgspec import Struct

from keel import codec
from keel.errors import KeelError, PeerError
from keel.mesh.channel import rpc
from keel.mesh.channel.handlertypes import Request
from keel.mesh.etcdca import healthprobe
from keel.mesh.etcdconf import localstatus, prestart
from keel.mesh.etcdmsg import PROBE_SECONDS, Ask, RestartAnswer
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.members import Member
from keel.mesh.membership.records import RESTART
from keel.mesh.node import store
from keel.mesh.node.store import Node, others
from keel.outcome import Plan, Waiting
from keel.ports import Deadline, Host
from keel.ports.etcd import EtcdStatus
from keel.unitnames import ETCD_UNIT

WHAT = "the restart of etcd here"
GOOD_SECONDS = 30.0
ASKS_SECONDS = 60.0
SERVES_SECONDS = 60.0
"""A follower serves again after 4 s at a round trip of 250 ms, a leader after 9 s."""
ALONE_SECONDS = 60.0
"""Longer where no other member answers, as after a reset: the guard asks them for so long."""
POLL_SECONDS = 0.25
TURN_SECONDS = 15.0
"""Until two others have restarted."""
ASKING_SECONDS = 1.0
NOT_SERVING = "its own etcd does not serve"
SILENT = "it does not answer"


class Asking(Struct, frozen=True, kw_only=True):
    """/run/keel/restart.json: since when, by the monotonic clock, this node asks."""

    since: float


def restart(host: Host, node: Node) -> Waiting | None:
    """Restart this node's etcd and wait until it serves; what that waits for instead. Refused where
    it would not start again (T4). Hold the tend's lock, and no other."""
    if host.dry_run:
        host.begin(preview(host, node))
    prestart.refuse_next_start(host)
    return in_turn(host, node, lambda: _restart(host))


def restart_now(host: Host) -> Waiting | None:
    """The same without asking anybody: no member serves the others before all have done it."""
    prestart.refuse_next_start(host)
    return _until_served(host, lambda: _restart(host))


def reconnect(host: Host, node: Node) -> Waiting | None:
    """The same for its connections: each end of one dials again, with what is on disk now."""
    return in_turn(host, node, host.overlay.end_connections)


def in_turn(host: Host, node: Node, act: Callable[[], None]) -> Waiting | None:
    """Do what takes this node's etcd away for some seconds, once no other voter objects; what that
    waits for instead."""
    patience, turn = (Deadline.after(host.clock, s) for s in (SERVES_SECONDS, TURN_SECONDS))
    while True:
        own = _voting(host, patience)
        if own is None:  # T3
            return _until_served(host, act)
        since = host.clock.monotonic()
        store.keep_hint(host, host.paths.restart, codec.dumps(Asking(since=since)))
        left = _objection(host, node, own)
        if left is None and host.clock.monotonic() - since < GOOD_SECONDS:
            return _until_served(host, act)
        host.files.remove(host.paths.restart)
        slow = Waiting(what=WHAT, waiting_for="the other voters", why="they answer too slowly")
        left = left or slow
        if turn.passed(host.clock):
            return left
        host.console.waiting(left.text)
        before = sum(one.id < own.member_id for one in own.members or ())
        host.clock.sleep(POLL_SECONDS + before * ASKING_SECONDS)  # T1


def preview(host: Host, node: Node) -> Plan:
    """What a restart would come to now; Refused as restart."""
    prestart.refuse_next_start(host)
    own = _voting(host, Deadline.after(host.clock, 0.0))
    left = None if own is None else _objection(host, node, own)
    if left is not None:
        return Plan(waiting=(left,))
    return Plan.of((True, "restart", ETCD_UNIT, "no other voter objects"))


def answer(asked: Request) -> RestartAnswer:
    """The channel's kind `restart`: whether the sender may restart its etcd now."""
    if _asks(asked.host):
        return RestartAnswer(why="it restarts its own etcd")
    return RestartAnswer(why=None if localstatus.serves(asked.host) else NOT_SERVING)


def _voting(host: Host, patience: Deadline) -> EtcdStatus | None:
    """What this node's etcd says, if it serves and has a vote; waits for its leader (T3)."""
    while True:
        own = localstatus.ask_local(host, listing=True).status
        if own is None or own.learner:
            return None
        if own.leader or patience.passed(host.clock):
            return own if own.leader else None
        host.console.waiting("etcd has no leader just now")
        host.clock.sleep(POLL_SECONDS)


def _restart(host: Host) -> None:
    """Until the next one starts: the one that was told to stop still answers."""
    before = host.units.state(ETCD_UNIT).invocation_id
    host.console.waiting("etcd restarts")
    host.units.restart(ETCD_UNIT, block=False)
    deadline = Deadline.after(host.clock, SERVES_SECONDS)
    while host.units.state(ETCD_UNIT).invocation_id == before and not deadline.passed(host.clock):
        host.clock.sleep(POLL_SECONDS)


def _until_served(host: Host, act: Callable[[], None]) -> Waiting | None:
    act()
    deadline = Deadline.after(host.clock, SERVES_SECONDS + ALONE_SECONDS)
    while not _answers(host):
        if deadline.passed(host.clock):
            why = "it does not serve yet: `journalctl -u etcd`"
            return Waiting(what="etcd here", waiting_for="a leader", why=why)
        host.console.waiting("etcd starts: this takes a minute where no other member answers")
        host.clock.sleep(POLL_SECONDS)
    host.files.remove(host.paths.restart)
    return None


def _answers(host: Host) -> bool:
    """A voter by a linearizable read: who has lost all others remembers a leader for seconds."""
    own = localstatus.ask_local(host, listing=True).status
    return own is not None and bool(own.leader) and (own.learner or own.members is not None)


def _objection(host: Host, node: Node, own: EtcdStatus) -> Waiting | None:
    """The first voter that does not say yes."""
    if own.members is None:
        why = "etcd did not say in time who they are"
        return Waiting(what=WHAT, waiting_for="the other voters", why=why)
    voters = {
        one.address: one.name for one in own.members if not one.learner and one.id != own.member_id
    }
    asked = [member for member in others(node) if member.address in voters]
    said = _ask(host, node, asked)
    voters |= {member.address: member.display for member in asked}
    for address, name in voters.items():
        objection = said.get(address, "etcd lists it, and the mesh does not")
        if objection is not None:
            return Waiting(what=WHAT, waiting_for=name, why=objection)
    return None


def _ask(
    host: Host, node: Node, members: Sequence[Member]
) -> Mapping[IPv6Address | None, str | None]:
    """Why not, by each; None is a yes."""
    newer = [one for one in members if f"{RESTART}.v1" in one.versions]
    heard = rpc.call_all(
        host,
        node,
        dict.fromkeys(newer, Ask()),
        RESTART,
        RestartAnswer,
        timeout_seconds=PROBE_SECONDS,
    )
    older = healthprobe.probe(State(host, node), [one for one in members if one not in newer])  # T5
    said: dict[IPv6Address | None, str | None] = {one.address: SILENT for one in members}
    for member, reply in heard.items():
        if isinstance(reply, KeelError):
            said[member.address] = reply.text if isinstance(reply, PeerError) else reply.summary()
        else:
            said[member.address] = reply.body.why
    for member, state in older.items():
        said[member.address] = None if state.sees_leader else NOT_SERVING
    return said


def _asks(host: Host) -> bool:
    """Whether this node asks, or restarts, just now (T2)."""
    found = store.load_hint(host, Asking, host.paths.restart)
    return found is not None and 0 <= host.clock.monotonic() - found.since < ASKS_SECONDS
