"""The first contact of a join: sends the request through the token's temporary tunnel.

The new node tries each of the inviter's endpoints in turn. If WireGuard gets no response from any
of them, the node prints the `keel mesh accept` command, and keeps trying.
"""

import errno
import os
from collections.abc import Callable
from datetime import datetime

from keel.formats import codec
from keel.mesh.channel.exchange import JOIN_PATH
from keel.mesh.channel.messages import MAX_CLOCK_SKEW
from keel.mesh.invite import fallback, messages
from keel.mesh.invite.checks import AFTER_EXPIRY
from keel.mesh.invite.messages import Admitted
from keel.mesh.invite.token import InviteKeys, Token
from keel.mesh.membership import addressing
from keel.mesh.node import self_record
from keel.mesh.wireguard import wg_config
from keel.ports import Deadline, Host, WgPeer, WgPeerState
from keel.results.errors import PeerError
from keel.spec.model import Spec

FIRST_CONTACT_SECONDS = 60.0
"""Twelve WireGuard handshakes of five seconds each, which is enough on any link that works."""
ATTENDED_SECONDS = 600.0
"""The time that a person gets to run `keel mesh accept` on the inviter."""
TRIES_BEFORE_REMEDY = 2  # One attempt may fail on a lossy link.
ANSWER_SECONDS = 120.0
"""The time that a slow inviter gets for one request. A repeated request would only add to its work,
and would get an answer without etcd's part. If the inviter is unreachable or dies, the channel
reports that much earlier."""
RETRY_SECONDS = 1.0
_OTHER_CAUSES = 'For other causes, see "A join gets no answer" in docs/trouble.md'


def redeem(
    host: Host,
    spec: Spec,
    token: Token,
    keys: InviteKeys,
    new_request: Callable[[], bytes],
    *,
    attended: bool,
) -> Admitted:
    """Repeat the request until the inviter answers it, or raise PeerError."""
    wanted = spec.network.wireguard
    begun = host.clock.monotonic()
    since = host.clock.now()
    deadline = Deadline.after(host.clock, FIRST_CONTACT_SECONDS)
    prefix = addressing.prefix_of(token.mesh)
    # Packets for an endpoint inside the mesh would be routed into the tunnel itself.
    endpoints = [endpoint for endpoint in token.endpoints if endpoint.host not in prefix]
    tries_before_remedy = max(TRIES_BEFORE_REMEDY, len(endpoints))
    heard: WgPeerState | None = None
    tries = 0
    failure: PeerError | None = None
    while not deadline.passed(host.clock):
        endpoint = endpoints[tries % len(endpoints)] if endpoints else None
        if heard is not None and heard.endpoint not in endpoints:
            endpoint = heard.endpoint  # The inviter has connected from an address of its NAT.
        host.console.waiting(f"Contacting the inviter at {endpoint} (attempt {tries + 1})")
        peer = WgPeer(
            key=token.wireguard,
            allowed=token.address,
            endpoint=endpoint,
            keepalive_seconds=wanted.keepalive,
            preshared=keys.preshared,
        )
        host.wireguard.set_peer(wanted.interface, peer)
        request = new_request()
        try:
            raw = host.channel.post(
                token.address, JOIN_PATH, request, timeout_seconds=ANSWER_SECONDS
            )
        except PeerError as error:
            failure = error
        else:
            return messages.open_answer(raw, keys, inviter=token.inviter, request=request)
        host.clock.sleep(RETRY_SECONDS)
        tries += 1
        was_heard = heard is not None
        heard = inviter_peer(host, spec, token)
        if not has_handshake(heard, since=since):
            heard = None
        if heard is None and tries == tries_before_remedy:
            own = self_record.own_endpoints(host, spec)
            host.console.say(fallback.remedy_for_new_node(token.invite, own, wanted.port))
            if attended:
                deadline = Deadline.after(host.clock, ATTENDED_SECONDS)
        elif heard is not None and not was_heard and tries > tries_before_remedy:
            # The inviter has connected, so the request gets the usual time from now on.
            deadline = Deadline.after(host.clock, FIRST_CONTACT_SECONDS)
    tried = " or ".join(map(str, token.endpoints))
    text = f"no response from {tried} within {host.clock.monotonic() - begun:.0f} s"
    if known := _known_cause(host, token, failure, is_heard=heard is not None):
        cause, remedy = known
        text = f"{text}: {cause}"
    elif heard:
        remedy = _remedy_inside_tunnel(shut=failure is not None and failure.shut)
    else:
        remedy = _remedy_for_silence(host, spec, token)
    raise PeerError("the inviter", "no-answer", text, remedy=remedy)


def inviter_peer(host: Host, spec: Spec, token: Token) -> WgPeerState | None:
    return wg_config.find_peer(
        host.wireguard.show(spec.network.wireguard.interface), token.wireguard
    )


def has_handshake(peer: WgPeerState | None, *, since: datetime) -> bool:
    """Whether the peer has responded. A handshake before `since` belongs to an earlier attempt."""
    if peer is None or peer.latest_handshake is None:
        return False
    return peer.latest_handshake >= since.replace(microsecond=0)  # `wg` has whole seconds


def _known_cause(
    host: Host, token: Token, failure: PeerError | None, *, is_heard: bool
) -> tuple[str, str] | None:
    """Return the cause and its remedy, if the kernel or the token shows why the join failed."""
    if is_heard:
        if failure is None or failure.error_number is None:
            return None
        where = "the inviter" if failure.error_number == errno.ECONNREFUSED else "both machines"
        return (
            f"{os.strerror(failure.error_number).lower()} inside the tunnel",
            f"run `keel mesh doctor` on {where}, and follow its hints. Then run the same command"
            " again. WireGuard responded, so the port and the token are correct",
        )
    if host.clock.now() - token.expires > MAX_CLOCK_SKEW:
        return (
            f"by this node's clock, the invite expired at {codec.time_text(token.expires)}",
            AFTER_EXPIRY,
        )
    # An inviter with only private addresses needs `keel mesh accept`, and no route.
    is_public = bool(fallback.public(token.endpoints))
    if is_public and not any(host.links().interface_for(at.host) for at in token.endpoints):
        return (
            f"this node has no route to {' or '.join(map(str, token.endpoints))}",
            f"add a route, so that `ip route get {token.endpoints[0].host}` succeeds, then run the"
            " same command again. Or run `keel mesh invite` on a member that this node can reach",
        )
    return None


def _remedy_for_silence(host: Host, spec: Spec, token: Token) -> str:
    own = self_record.own_endpoints(host, spec)
    accept = fallback.accept_command(token.invite, own, spec.network.wireguard.port)
    return (
        "check that this node can reach the inviter's UDP port, and that `keel mesh invite --list`"
        f" there shows the invite. If the inviter is behind NAT, run `{accept}` there. Then join"
        f" again. {_OTHER_CAUSES}"
    )


def _remedy_inside_tunnel(*, shut: bool) -> str:
    if shut:
        return (
            "a firewall on the inviter probably drops the request. Allow traffic on the inviter's"
            " WireGuard interface, for example with `ufw allow in on keel0`. Then join again."
            f" {_OTHER_CAUSES}"
        )
    return (
        "WireGuard responded, so the port and the token are correct. Run `keel mesh status` on the"
        f" inviter, and check that the network carries packets of {wg_config.FULL_PACKET} bytes."
        f" Then join again. {_OTHER_CAUSES}"
    )
