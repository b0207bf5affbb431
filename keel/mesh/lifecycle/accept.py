"""`keel mesh accept`: the inviter connects to a new node that cannot reach the inviter.

The command stores the new node's endpoint in the invite. keel.mesh.wireguard.tunnel gives that
endpoint to the invite's peers. The join itself is the same as any other.

Invariants:
* The endpoint admits no node. A node at that endpoint still needs the token.
* (K1) The endpoint is stored before a peer is changed. So the next sync or boot restores the peers,
  and this node keeps connecting until the invite is closed.
* The peer of a member is never changed.
"""

from collections.abc import Sequence
from datetime import datetime

from keel.formats import codec
from keel.mesh.invite import fallback, files, invite_state
from keel.mesh.invite.checks import NEW_INVITE
from keel.mesh.invite.invite_state import InvitePhase, InviteState
from keel.mesh.invite.token import MAX_ENDPOINTS
from keel.mesh.lifecycle import inviter, join_contact
from keel.mesh.node import removed, self_record, store
from keel.mesh.node.store import Node
from keel.mesh.reach import host_names_lookup
from keel.mesh.reach.endpoints import is_usable
from keel.mesh.wireguard import commit_confirm, tunnel
from keel.ports import Deadline, Host, WgPeerState
from keel.results.errors import PeerError, Refused
from keel.results.outcome import Done
from keel.spec.model import Spec
from keel.values.record_types import replace
from keel.values.types import Endpoint, InviteId

WAIT_SECONDS = 120.0
TURN_SECONDS = 12.0  # The time for one endpoint, in which WireGuard sends three handshakes.
POLL_SECONDS = 1.0
USE_ADDRESS = "run the command again with the new node's public address"


def accept(
    host: Host, spec: Spec, wanted: str, targets: Sequence[Endpoint | str]
) -> Done[InviteState]:
    """Connect to the node that joins with the invite whose ID starts with `wanted`.

    A target is an endpoint or HOST-NAME:PORT. Return the invite when the node has joined.
    """
    since = host.clock.now()
    endpoints, problems = _resolve(host, targets)  # A name server must not delay the lock.
    with commit_confirm.changing(host) as node:
        removed.refuse_removed(host, node)
        state = invite_state.find_invite(files.load_invites(host), wanted)
        if state.phase is InvitePhase.SPENT:
            return Done(value=state)
        _check(node, state, endpoints, since)
        if not endpoints:
            raise Refused("accept-endpoint", "; ".join(problems), USE_ADDRESS)
        for problem in problems:
            host.console.say(f"Skipping an endpoint: {problem}")
        at = " or ".join(map(str, endpoints))
        expires = codec.format_time(state.expires)
        host.begin(
            (True, "connect", at, f"connect to the new node at {at}, at most until {expires}"),
            (True, "wait", state.invite, f"wait for a node to join with invite {state.invite}"),
        )
        _connect(host, spec, node, state, endpoints[0])
    spent = _wait(host, spec, state.invite, endpoints, since)
    return Done(value=spent, changed=(f"invite/{spent.invite} spent",))


def notes_on_tokens(host: Host, spec: Spec) -> tuple[str, ...]:
    """Return what the operator must know if this node's tokens have only private addresses."""
    endpoints = self_record.own_endpoints(host, spec)[:MAX_ENDPOINTS]
    return fallback.notes_for_inviter(endpoints, store.others(store.require(host)))


def _resolve(host: Host, targets: Sequence[Endpoint | str]) -> tuple[list[Endpoint], list[str]]:
    """Return the targets' endpoints, and the problem of each host name that has none."""
    names = [target for target in targets if isinstance(target, str)]
    answers = host_names_lookup.look_up_all(host, names, store.require(host).prefix)
    endpoints: list[Endpoint] = []
    for target in targets:
        endpoints += answers[target].endpoints if isinstance(target, str) else [target]
    problems = [
        f"cannot resolve {name}: {one.problem}" for name, one in answers.items() if one.problem
    ]
    return list(dict.fromkeys(endpoints)), problems


def _check(node: Node, state: InviteState, endpoints: Sequence[Endpoint], now: datetime) -> None:
    if not invite_state.open_at(state, now):
        closed = "was cancelled" if state.phase is InvitePhase.CANCELLED else "has expired"
        raise Refused("invite-closed", f"invite {state.invite} {closed}", NEW_INVITE)
    for endpoint in endpoints:
        if not is_usable(node, endpoint):
            raise Refused(
                "accept-endpoint",
                f"a new node cannot be reached at {endpoint.host}",
                USE_ADDRESS,
            )


def _connect(host: Host, spec: Spec, node: Node, state: InviteState, endpoint: Endpoint) -> None:
    """Point the invite's peers at the endpoint (K1). The caller holds the lock."""
    files.save_invite(host, replace(state, connect_to=endpoint))
    # `bring_up` keeps an endpoint that WireGuard already has. A new peer also sends at once.
    for peer in _peers(host, spec, node, state):
        if peer.endpoint != endpoint:
            host.wireguard.remove_peer(spec.network.wireguard.interface, peer.key)
    tunnel.bring_up(host, spec, node)


def _peers(host: Host, spec: Spec, node: Node, state: InviteState) -> list[WgPeerState]:
    """Return the invite's temporary peer, and the peer of the node that has claimed the invite."""
    keys = {tunnel.temporary_peer(node, state).key}
    members = {member.wireguard for member in node.view.members}
    # The peer of a member is never changed.
    if state.claim is not None and state.claim.wireguard not in members:
        keys.add(state.claim.wireguard)
    device = host.wireguard.show(spec.network.wireguard.interface)
    return [peer for peer in (device.peers if device else ()) if peer.key in keys]


def _wait(
    host: Host, spec: Spec, invite: InviteId, endpoints: Sequence[Endpoint], since: datetime
) -> InviteState:
    """Wait for the join. Try the endpoints in turn until WireGuard gets a response."""
    turn = 0
    responded = False
    deadline = Deadline.after(host.clock, WAIT_SECONDS)
    turn_ends = Deadline.after(host.clock, TURN_SECONDS)
    while (state := inviter.spent_or_open(host, invite)).phase is not InvitePhase.SPENT:
        if deadline.passed(host.clock):
            raise _not_joined(endpoints, responded=responded)
        if not responded and turn_ends.passed(host.clock):
            turn_ends = Deadline.after(host.clock, TURN_SECONDS)
            with store.locked_node(host) as node:
                state = inviter.spent_or_open(host, invite)
                peers = _peers(host, spec, node, state)
                responded = any(join_contact.has_handshake(peer, since=since) for peer in peers)
                if not responded and len(endpoints) > 1:
                    turn = (turn + 1) % len(endpoints)
                    _connect(host, spec, node, state, endpoints[turn])
        if responded:
            host.console.waiting("Connected to the new node, waiting for its join to finish")
        else:
            host.console.waiting(f"Connecting to the new node at {endpoints[turn]}")
        host.clock.sleep(POLL_SECONDS)
    return state


def _not_joined(endpoints: Sequence[Endpoint], *, responded: bool) -> PeerError:
    if responded:
        return PeerError(
            "the invited node",
            "not-joined-yet",
            "WireGuard responded, but the join is not complete",
            remedy="read the output of `keel mesh join` on the new node, and follow its hint. This"
            " node keeps connecting while the invite is open",
        )
    return PeerError(
        "the invited node",
        "no-answer",
        f"no response from {' or '.join(map(str, endpoints))} within {WAIT_SECONDS:.0f} s",
        remedy="check that the address is correct, and that no firewall blocks that UDP port. The"
        " new node responds only while `keel mesh join` is running on it. Start the join, then run"
        " this command again",
    )
