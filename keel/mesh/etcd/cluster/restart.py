"""Restarts or otherwise interrupts a serving etcd, one voter at a time.

Two voters that are down at the same time can cost the quorum. One restart can also cost it,
if the other two voters have no path to each other (S1).

Invariants:
* `in_turn` interrupts a voter that has a leader only with the consent of every other voter. A voter
  that does not respond has not consented. `restart_now` bypasses this rule.
* (S1) A voter consents only if its own etcd is serving, and it has no request of its own. With
  three or more voters, it must also reach a quorum that does not include the asking member.
* A member saves its request before it asks. So of two members that ask at the same time, at most
  one proceeds. If both are refused, the member with the lower ID retries first.
* A consent expires after PERMISSION_SECONDS, counted from before the request.
* (S2) A member without a leader first waits for one, because the leader may be restarting. If no
  leader appears, the member is not part of a quorum and needs no consent. Nor does a learner. Nor
  does an etcd that is down: its unit is not active, or it keeps refusing connections.
* etcd is never stopped for a restart if the start guard would refuse the start because of this
  node's files, unit or address.
* (S3) An etcd whose requests time out, or which rejects keel, may be serving. So it needs the same
  consent as a voter with a leader. Only the operator may declare that such an etcd hangs.
* (S4) `keel mesh etcd restart` only waits for an etcd that is still starting. Otherwise a script
  that repeats the command would keep a slow etcd from ever serving.
* `in_turn` interrupts no etcd that receives or sends a copy of the data, unless the operator
  declares that it hangs.
"""

from collections.abc import Callable, Sequence
from ipaddress import IPv6Address

from msgspec import Struct

from keel.mesh.channel import broadcast, rpc
from keel.mesh.channel.handler_types import Request
from keel.mesh.etcd.ca import health_probe
from keel.mesh.etcd.cluster import member_list
from keel.mesh.etcd.local import data_transfer, start_guard, status as local_status
from keel.mesh.etcd.local.status import LocalStatus
from keel.mesh.etcd_errors import DISABLE_USERS
from keel.mesh.etcdmsg import PROBE_SECONDS, Ask, RestartAnswer
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.majority import is_majority
from keel.mesh.membership.members import list_names
from keel.mesh.membership.records import RESTART
from keel.mesh.node import store
from keel.mesh.node.store import Node, others
from keel.places.unit_names import ETCD_UNIT
from keel.ports import Deadline, Host, attempts
from keel.ports.etcd import EtcdMember
from keel.results.errors import EtcdError, KeelError, Refused
from keel.results.outcome import Plan, Waiting
from keel.values.record_types import replace
from keel.values.types import LOCALHOST

RESTARTING = "the restart of this node's etcd"
MAINTENANCE = "the maintenance of this node's etcd"
PERMISSION_SECONDS = 30.0
REQUEST_SECONDS = 60.0
"""How long a member with a request refuses other members, unless its etcd serves again earlier."""
SERVES_SECONDS = 60.0
"""At a round trip of 250 ms, a follower serves again after 4 s, and a leader after 9 s."""
ALONE_SECONDS = 60.0
"""The start guard takes this much longer if no other member responds, as after a reset."""
POLL_SECONDS = 0.25
FOLLOW_SECONDS = 2.0
TURN_SECONDS = 15.0  # Long enough for two other voters to restart.
BACKOFF_SECONDS = 1.0
REACH_SECONDS = 5.0
"""A voter waits this long for the other voters, so that its own response is still in time."""
NOT_SERVING = "that member's etcd is not serving"
BUSY = "that member has its own etcd maintenance in progress"
"""A request may be for a restart, a defragmentation, or the reopening of connections."""
AGAIN = "run this command again once `keel mesh etcd status` shows the other voters as healthy"
IF_HUNG = "If etcd on this node hangs, run `keel mesh etcd restart --hung`"
NOT_SERVING_YET = Waiting(
    what="this node's etcd",
    waiting_for="a leader",
    why="etcd is not serving yet (see `journalctl -u etcd`)",
)
"""The only wait that follows the interruption. After any other wait, etcd was left alone."""


class RestartRequest(Struct, frozen=True, kw_only=True):
    """The content of /run/keel/restart.json."""

    since: float  # By the monotonic clock.


def restart(host: Host, node: Node, *, hung: bool = False) -> Waiting | None:
    """Restart etcd, and wait until it serves. The caller holds the tend's lock and no other.

    With `hung`, an etcd that does not respond needs no consent (S3).
    """
    if host.dry_run:
        host.begin(preview(host, node, hung=hung))
    start_guard.refuse_next_start(host)
    return in_turn(host, node, lambda: _restart(host), what=RESTARTING, hung=hung)


def is_starting(host: Host, node: Node) -> bool:
    """Whether etcd is copying data, or has neither failed nor begun to serve after a start (S4)."""
    unit = host.units.state(ETCD_UNIT)
    return unit.comes_up or data_transfer.incoming(host, node, unit) is not None


def not_now(waiting: Waiting) -> Refused:
    return Refused("restart-not-now", waiting.text, waiting.remedy or AGAIN)


def restart_now(host: Host) -> Waiting | None:
    """Restart without consent. This is for when no member can serve until all have restarted."""
    start_guard.refuse_next_start(host)
    return _until_served(host, lambda: _restart(host))


def in_turn(
    host: Host, node: Node, act: Callable[[], None], *, what: str = MAINTENANCE, hung: bool = False
) -> Waiting | None:
    """Run `act`, which interrupts etcd for a few seconds, once all other voters consent."""
    if not hung and (copying := data_transfer.until_copied(host, node, what)):
        return copying
    turn = Deadline.after(host.clock, TURN_SECONDS)
    while True:
        own = _own_status(host)
        if not _needs_consent(own, hung=hung):
            return _until_served(host, act)
        since = host.clock.monotonic()
        store.save_optional(host, host.paths.restart, RestartRequest(since=since))
        objection = _ask_voters(host, node, own, what)
        if objection is None and host.clock.monotonic() - since < PERMISSION_SECONDS:
            return _until_served(host, act)
        host.files.remove(host.paths.restart)
        slow = Waiting(what=what, waiting_for="the other voters", why="the responses came too late")
        objection = objection or slow
        if own.status is None or turn.passed(host.clock):
            return objection
        host.console.waiting(f"Waiting for {objection.waiting_for} before interrupting etcd")
        rank = sum(member.id < own.status.member_id for member in own.status.members or ())
        host.clock.sleep(POLL_SECONDS + rank * BACKOFF_SECONDS)


def preview(host: Host, node: Node, *, hung: bool = False) -> Plan:
    start_guard.refuse_next_start(host)
    if not hung and (copying := data_transfer.until_copied(host, node, RESTARTING)):
        return Plan(waiting=(copying,))
    own = _ask_own(host)
    objection = _ask_voters(host, node, own, RESTARTING) if _needs_consent(own, hung=hung) else None
    if objection is not None:
        return Plan(waiting=(objection,))
    return Plan.of((True, "restart", ETCD_UNIT, "restart etcd on this node"))


def answer(request: Request) -> RestartAnswer:
    """Handle the message `restart`: say whether the sender may interrupt its etcd (S1)."""
    host = request.host
    asking = store.load_optional(host, RestartRequest, host.paths.restart)
    if asking is not None and 0 <= host.clock.monotonic() - asking.since < REQUEST_SECONDS:
        return RestartAnswer(why=BUSY)
    own = local_status.retested(host, local_status.health(host))
    return RestartAnswer(why=_why_no_quorum(request) if own and own.leader else NOT_SERVING)


def _why_no_quorum(request: Request) -> str | None:
    """Return why this voter would have no quorum without the sender, or None (S1).

    All voters may be serving only because each of them reaches the sender, which is their leader.
    """
    host, node = request.host, request.node
    try:
        listed = host.etcd_at(LOCALHOST).listed(timeout_seconds=local_status.STATUS_SECONDS)
    except EtcdError:
        return NOT_SERVING
    voters = [member.address for member in listed if not member.learner]
    peers = [one for one in others(node) if one.address in voters and one.key != request.member.key]
    reached = broadcast.answered(broadcast.ping(host, node, peers, timeout_seconds=REACH_SECONDS))
    silent = [peer for peer in peers if peer not in reached]
    if not silent or is_majority(1 + len(reached), of=len(voters)):
        return None
    return f"that member does not reach {list_names(silent)}, and would lose the quorum"


def _own_status(host: Host) -> LocalStatus:
    """Query this node's etcd. A voter without a leader first waits for one (S2).

    That wait begins with etcd's first response, because a stall may have caused the election.
    """
    own = _ask_own(host)
    election = Deadline.after(host.clock, SERVES_SECONDS)
    while own.status is not None and not (own.status.leader or own.status.learner):
        if election.passed(host.clock):
            break
        host.console.waiting("Waiting for etcd to elect a leader")
        host.clock.sleep(POLL_SECONDS)
        own = _ask_own(host)
    return own


def _ask_own(host: Host) -> LocalStatus:
    """A stalled etcd is treated like one that does not respond (S3)."""
    own = local_status.ask_patiently(host, listing=True)
    return LocalStatus(timed_out=True) if own.stalled else own


def _needs_consent(own: LocalStatus, *, hung: bool) -> bool:
    """Whether this node's etcd may be a part of the quorum (S2, S3)."""
    if own.status is None:
        return own.requires_auth or (own.timed_out and not hung)
    return bool(own.status.leader) and not own.status.learner


def _restart(host: Host) -> None:
    """Restart the unit, and wait for the new process. The old one responds while it stops."""
    before = host.units.state(ETCD_UNIT).invocation_id
    host.console.waiting("Restarting etcd")
    host.units.restart(ETCD_UNIT, block=False)
    for _ in attempts(host.clock, SERVES_SECONDS, pause=POLL_SECONDS):
        if host.units.state(ETCD_UNIT).invocation_id != before:
            return


def _until_served(host: Host, act: Callable[[], None]) -> Waiting | None:
    act()
    return wait_until_served(host)


def wait_until_served(host: Host) -> Waiting | None:
    for _ in attempts(host.clock, SERVES_SECONDS + ALONE_SECONDS, pause=POLL_SECONDS):
        if _has_caught_up(host):
            host.files.remove(host.paths.restart)
            return None
        if not _show_copy(host):
            host.console.waiting("Waiting for etcd to serve, which needs another member")
    return NOT_SERVING_YET


def follow_copy(host: Host) -> bool:
    """Show the progress of a copy for as long as there is any. Return whether etcd then serves."""
    patience = Deadline.after(host.clock, SERVES_SECONDS)
    while not patience.passed(host.clock):
        if _show_copy(host):
            patience = Deadline.after(host.clock, SERVES_SECONDS)
        elif _has_caught_up(host):
            return True
        else:
            host.console.waiting("Waiting for etcd to receive the data")
        host.clock.sleep(FOLLOW_SECONDS)
    return False


def _show_copy(host: Host) -> bool:
    node = store.require(host)
    if copy := data_transfer.incoming(host, node):
        host.console.waiting(f"etcd is {copy.describe(node.view)}")
    return copy is not None


def _has_caught_up(host: Host) -> bool:
    """Whether this node's etcd serves, and has all committed writes.

    A voter must pass a linearizable read, because a voter that lags or is cut off names a leader.
    """
    own = local_status.ask_local(host, listing=True).status
    return own is not None and bool(own.leader) and (own.learner or own.members is not None)


def _ask_voters(host: Host, node: Node, own: LocalStatus, what: str) -> Waiting | None:
    """Return the reason why etcd must not be interrupted now, or None."""
    if own.requires_auth:
        why = "etcd rejects keel because authentication is enabled"
        remedy = f"run {DISABLE_USERS}, then run this command again"
        return Waiting(what=what, waiting_for="the operator", why=why, remedy=remedy)
    if own.status is not None:
        return _first_objection(host, node, own.status.members, what)
    serving = member_list.endpoints(health_probe.probe_capable(State(host, node)))
    listed = member_list.best_known(host, None, serving)
    members = listed.members if listed.source is member_list.Source.ETCD else None
    objection = _first_objection(host, node, members, what)
    if objection is None:
        return None
    why = f"{objection.why}, and this node's etcd runs but does not respond"
    return replace(objection, why=why, remedy=f"{AGAIN}. {IF_HUNG}")


def _first_objection(
    host: Host, node: Node, members: Sequence[EtcdMember] | None, what: str
) -> Waiting | None:
    """Return the objection of the first voter that does not consent."""
    if members is None:
        why = "etcd did not list its voters in time"
        return Waiting(what=what, waiting_for="the other voters", why=why)
    voters = {m.address: m.name for m in members if not m.learner and m.address != node.address}
    peers = [peer for peer in others(node) if peer.address in voters]
    asked = {peer: Ask() for peer in peers}
    replies = rpc.call_all(host, node, asked, RESTART, RestartAnswer, timeout_seconds=PROBE_SECONDS)
    # A voter that does not respond or serve comes first, because it explains the other objections.
    rank: dict[IPv6Address | None, int] = {
        peer.address: 1 if body.why == NOT_SERVING else 2
        for peer, body in rpc.bodies(replies).items()
    }
    for address, name in sorted(voters.items(), key=lambda voter: rank.get(voter[0], 0)):
        peer = next((peer for peer in peers if peer.address == address), None)
        if peer is None:
            voter = member_list.name_at(node, address) if address else name
            why = "that voter is not a reachable member of the mesh"
            return Waiting(what=what, waiting_for=voter, why=why)
        reply = replies[peer]
        reason = reply.text if isinstance(reply, KeelError) else reply.body.why
        if reason is not None:
            return Waiting(what=what, waiting_for=peer.display, why=reason)
    return None
