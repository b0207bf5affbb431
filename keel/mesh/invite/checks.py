"""The inviter's checks of a request to `/v1/join`.

Whoever fails `authenticate` learns nothing. Whoever passes it has the invite's secret, and is told
why `validate` refuses.
"""

from collections.abc import Mapping, Sequence
from datetime import datetime
from ipaddress import IPv6Address

from keel import codec
from keel.errors import BadSignature, BadValue, Refused
from keel.mesh.channel.messages import MAX_CLOCK_SKEW
from keel.mesh.invite.invite_state import OPEN, Claim, InvitePhase, InviteState, open_claims
from keel.mesh.invite.messages import (
    MAX_REQUEST_BYTES,
    PROTOCOL,
    REQUEST_KIND,
    JoinRequest,
    RequestFrame,
    open_request,
)
from keel.mesh.invite.token import InviteKeys
from keel.mesh.membership import dsse
from keel.mesh.membership.addressing import prefix_of
from keel.mesh.membership.members import View
from keel.types import InviteId, MeshId, NodeName, SigningKey, parse_hex

NEW_INVITE = "make a new invite with `keel mesh invite` on a member and join with its token"
SET_CLOCK = (
    "set the wrong clock right (`timedatectl set-ntp true`), then run the same command again; the"
    " invite is still open"
)


def authenticate(
    raw: bytes, *, source: IPv6Address, invites: Sequence[InviteState], mesh: MeshId
) -> tuple[InviteState, RequestFrame] | None:
    """The invite with this temporary address, if the request has a MAC by its secret."""
    for invite in invites:
        if invite.address == source:
            frame = open_request(raw, invite.keys(mesh, prefix_of(mesh)))
            return (invite, frame) if frame else None
    return None


def validate(
    invite: InviteState,
    frame: RequestFrame,
    invites: Sequence[InviteState],
    *,
    mesh: MeshId,
    view: View,
    now: datetime,
) -> JoinRequest:
    """The request, if it may claim the invite or has claimed it before; else Refused."""
    key, payload = _verify_signature(frame)
    closed = _why_closed(invite, key, now)
    try:
        request = _parse(payload, frame, key, mesh)
    except Refused as malformed:
        raise closed or malformed from None
    if closed is not None:
        if invite.phase in OPEN and request.time < invite.expires <= now:
            _check_clock(request, now)  # only this node's clock says expired, and it may be ahead
        raise closed
    if invite.claim is None:
        _check_conflicts(request, frame.keys, open_claims(invites, now), view)
    _check_clock(request, now)
    return request


def _verify_signature(frame: RequestFrame) -> tuple[SigningKey, bytes]:
    """The key and the payload. `_parse` checks that this is the key that asks to be admitted."""
    try:
        envelope = dsse.decode(frame.envelope, max_bytes=MAX_REQUEST_BYTES)
        (signature,) = envelope.signatures
        key = SigningKey(parse_hex(signature.keyid, size=32))
        return key, dsse.verified(envelope, REQUEST_KIND, key)
    except (BadValue, BadSignature, ValueError) as error:
        raise Refused(
            "join-possession",
            "the request is not signed by the key that asks to be admitted",
            "run the same `keel mesh join` again",
        ) from error


def _why_closed(invite: InviteState, key: SigningKey, now: datetime) -> Refused | None:
    claim = invite.claim
    by = "this node" if claim and claim.ed25519 == key else f"node {claim.name}" if claim else ""
    if invite.phase is InvitePhase.CANCELLED:
        return Refused("join-cancelled", "the invite was cancelled", NEW_INVITE)
    if invite.phase is InvitePhase.SPENT:
        return spent(by)
    if invite.phase is InvitePhase.EXPIRED or now >= invite.expires:
        ended = codec.format_time(invite.expires)
        return Refused("join-expired", f"the invite expired at {ended}", NEW_INVITE)
    if invite.frozen:
        return Refused("join-frozen", "the invite is frozen after ten bad MACs", NEW_INVITE)
    if claim and claim.ed25519 != key:
        return Refused(
            "join-claimed",
            f"the invite was claimed by {by} before",
            f"{NEW_INVITE}; if it was this node, before its join was discarded, first `keel mesh"
            f" invite --cancel {invite.invite}` on the inviter",
        )
    return None


def spent(by: str) -> Refused:
    return Refused("join-spent", f"the invite was used already, by {by}", NEW_INVITE)


def _parse(payload: bytes, frame: RequestFrame, key: SigningKey, mesh: MeshId) -> JoinRequest:
    again = "run the same `keel mesh join` again; both nodes should run the same version of keel"
    try:
        request = codec.loads(JoinRequest, payload, max_bytes=MAX_REQUEST_BYTES)
    except BadValue as error:
        at = error.path or "its top"
        raise Refused("join-form", f"the request makes no sense at {at}", again) from error
    if request.mesh != mesh:
        raise Refused("join-mesh", "the request is for another mesh", NEW_INVITE)
    if request.version != PROTOCOL:
        raise Refused(
            "join-version",
            f"the request is of protocol {request.version}, this node speaks {PROTOCOL}",
            "install the same version of keel on both nodes",
        )
    if (request.ed25519, request.invite, request.nonce) != (key, frame.keys.invite, frame.nonce):
        raise Refused("join-form", "the request's frame and its inside differ", again)
    return request


def _check_conflicts(
    request: JoinRequest, keys: InviteKeys, claimed: Mapping[InviteId, Claim], view: View
) -> None:
    key = request.ed25519
    names = {claim.name: claim.ed25519 for claim in claimed.values()}
    names |= {name: member.key for member in view.members for name in member.names}
    peers = {claim.wireguard: claim.ed25519 for claim in claimed.values()}
    peers |= {member.wireguard: member.key for member in view.members if member.wireguard}
    if names.get(request.name, key) != key:
        by = next((invite for invite in claimed if claimed[invite].name == request.name), None)
        raise _name_taken(request.name, by)
    if key in view.removed:
        raise Refused(
            "join-key-removed",
            "a node with this key was removed from the mesh for good",
            "run `keel mesh leave` on the joining node, which gives it new keys, then join again",
        )
    if peers.get(request.wireguard, key) != key or request.wireguard == keys.pair.public:
        raise Refused(
            "join-wireguard-key",
            "another node has this WireGuard key",
            "a join's keys were copied: `keel mesh join --discard-pending` here makes new ones",
        )
    if any(endpoint.host in prefix_of(request.mesh) for endpoint in request.endpoints):
        raise Refused(
            "join-endpoint",
            "an endpoint lies inside the mesh's own prefix",
            "set network.wireguard.endpoints to the node's underlay addresses",
        )


def _name_taken(name: NodeName, invite: InviteId | None) -> Refused:
    """Most often the other node is this one, before it was installed again or gave up a join."""
    command = f"`keel mesh remove {name}` on a member"
    text = f"another node is called {name}"
    if invite is not None:
        command = f"`keel mesh invite --cancel {invite}` on the inviter"
        text += f": it claimed invite {invite} and has not confirmed yet"
    return Refused(
        "join-name",
        text,
        f"if that was this machine before a reinstall or a discarded join: {command}, then the"
        " same command again; else choose another name: set node.name in the spec",
    )


def _check_clock(request: JoinRequest, now: datetime) -> None:
    if abs(request.time - now) > MAX_CLOCK_SKEW:
        ours, theirs = codec.time_text(now), codec.time_text(request.time)
        text = f"the clocks differ: the inviter's says {ours}, this node's {theirs}"
        raise Refused("join-clock", text, SET_CLOCK)
