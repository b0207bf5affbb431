"""The inviter's checks of a request to `/v1/join`. Pure.

The refusals are printed on the joining node. In their texts, "this node" is that node.

Invariants:
* A sender that fails `authenticate` learns nothing about the cause. A sender that passes it has the
  invite's secret, and receives the reason for a refusal by `validate`.
* (J1) A request must be signed by the key that it asks to admit.
* An invite admits one key. Only that key may repeat the request, and only while the invite is open.
* A new claim cannot use a removed key, or the name or WireGuard key of another member or claim. The
  one exception is a successor, which may share the name of the member that it replaces. A member
  that reconnects keeps its name, whichever name it asks for.
* A request is refused if the two clocks differ by more than MAX_CLOCK_SKEW. The refusal claims
  nothing, so the token can be used again.
"""

from collections.abc import Collection, Mapping, Sequence
from datetime import datetime
from ipaddress import IPv6Address

from keel.formats import codec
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
from keel.mesh.membership import commands, dsse, ipv4_addresses
from keel.mesh.membership.addressing import prefix_of
from keel.mesh.membership.members import View
from keel.mesh.node.clock_skew import RESTART_NTP
from keel.results import rule_names
from keel.results.errors import BadSignature, BadValue, Refused
from keel.values.record_types import replace
from keel.values.types import InviteId, MeshId, NodeName, SigningKey, parse_hex

_RENAME = "set node.name in /etc/keel/spec.yaml to another name, then join again"
NEW_INVITE = "run `keel mesh invite` on a member, and join with the new token"
SET_CLOCK = (
    f"{RESTART_NTP} on the machine whose clock is wrong, then run the same command again. This"
    " attempt has not used up the token"
)
AFTER_EXPIRY = f"{NEW_INVITE}. If this node's clock is wrong, {RESTART_NTP} instead"


def authenticate(
    raw: bytes, *, source: IPv6Address, invites: Sequence[InviteState], mesh: MeshId
) -> tuple[InviteState, RequestFrame] | None:
    """Return the invite with this temporary address, if the request's MAC is valid for it."""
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
    """Return the request if it may claim the invite or has claimed it before, or raise Refused."""
    key, payload = _verify_signature(frame)
    closed = _why_closed(invite, key, now)
    try:
        request = _parse(payload, frame, key, mesh)
    except Refused as malformed:
        raise closed or malformed from None
    if closed is not None:
        if invite.phase in OPEN and request.time < invite.expires <= now:
            # The invite has expired only by the inviter's clock, which may be ahead.
            _check_clock(request, now)
        raise closed
    if invite.successor is not None:
        request = replace(request, name=invite.successor.name)
    if invite.member is not None:
        request = _as_member(request, invite.member, view)
    if invite.claim is None:
        replaced = invite.successor.predecessors if invite.successor else ()
        _check_conflicts(request, frame.keys, open_claims(invites, now), view, replaced)
        if invite.successor is None and view.by_key(key) is None:
            _check_ipv4_address(request, view)
    _check_clock(request, now)
    return request


def _verify_signature(frame: RequestFrame) -> tuple[SigningKey, bytes]:
    """Return the key and the payload. `_parse` checks that the request names this key (J1)."""
    try:
        envelope = dsse.decode(frame.envelope, max_bytes=MAX_REQUEST_BYTES)
        (signature,) = envelope.signatures
        key = SigningKey(parse_hex(signature.keyid, size=32))
        return key, dsse.verified(envelope, REQUEST_KIND, key)
    except (BadValue, BadSignature, ValueError) as error:
        raise Refused(
            "join-possession",
            "the join request is not signed with the new node's key",
            "run the same `keel mesh join` command again",
        ) from error


def _why_closed(invite: InviteState, key: SigningKey, now: datetime) -> Refused | None:
    claim = invite.claim
    if invite.phase is InvitePhase.CANCELLED:
        return Refused("join-cancelled", "the invite was cancelled", NEW_INVITE)
    if invite.phase is InvitePhase.SPENT:
        return spent(_claimant(claim, key))
    if invite.phase is InvitePhase.EXPIRED or now >= invite.expires:
        expires = codec.format_time(invite.expires)
        return Refused("join-expired", f"the invite expired at {expires}", NEW_INVITE)
    if claim and claim.ed25519 != key:
        return Refused(
            "join-claimed",
            f"{_claimant(claim, key)} has already started to join with this invite",
            "if that join was discarded or will never finish, run `keel mesh invite --cancel"
            f" {invite.invite}` on the inviter. In any case, {NEW_INVITE}",
        )
    return None


def _claimant(claim: Claim | None, key: SigningKey) -> str:
    """Name the node that claimed an invite, for a reader on the node that has `key`."""
    if claim is None:
        return "another node"
    return "this node" if claim.ed25519 == key else f"node {claim.name}"


def spent(by: str) -> Refused:
    return Refused("join-spent", f"the invite was already used by {by}", NEW_INVITE)


def _parse(payload: bytes, frame: RequestFrame, key: SigningKey, mesh: MeshId) -> JoinRequest:
    again = "check that both nodes have the same version of keel, then run the same command again"
    try:
        request = codec.loads(JoinRequest, payload, max_bytes=MAX_REQUEST_BYTES)
    except BadValue as error:
        where = f" at {error.path}" if error.path else ""
        raise Refused("join-form", f"the join request is malformed{where}", again) from error
    if request.mesh != mesh:
        raise Refused("join-mesh", "the join request is for another mesh", NEW_INVITE)
    if request.version != PROTOCOL:
        raise Refused(
            "join-version",
            f"the new node uses join protocol {request.version}, but the inviter uses {PROTOCOL}",
            "install the same version of keel on both nodes",
        )
    if (request.ed25519, request.invite, request.nonce) != (key, frame.keys.invite, frame.nonce):
        raise Refused("join-form", "the header of the join request does not match its body", again)
    return request


def _as_member(request: JoinRequest, invited: SigningKey, view: View) -> JoinRequest:
    """A member that reconnects keeps its name, which need not be the name in its spec."""
    member = view.by_key(invited)
    if request.ed25519 != invited:
        raise Refused(
            "join-other-member",
            f"the token works only on {member.display if member else 'a removed member'}",
            f"use the token that was printed for this node. If there is none, {NEW_INVITE}",
        )
    return replace(request, name=member.name) if member else request


def _check_conflicts(
    request: JoinRequest,
    keys: InviteKeys,
    claimed: Mapping[InviteId, Claim],
    view: View,
    replaced: Collection[SigningKey],
) -> None:
    key = request.ed25519
    names = {claim.name: claim.ed25519 for claim in claimed.values()}
    staying = [member for member in view.members if member.key not in replaced]
    names |= {name: member.key for member in staying for name in member.names}
    peers = {claim.wireguard: claim.ed25519 for claim in claimed.values()}
    peers |= {member.wireguard: member.key for member in view.members if member.wireguard}
    if key in view.removed:  # Checked first, because a new machine may have the old name.
        raise Refused(
            rule_names.JOIN_KEY_REMOVED,
            "this node's key was removed from the mesh, and cannot be used to join again",
            # Only a node without a mesh prints this. A former member replaces the remedy.
            "run `keel mesh join --discard-pending` on the new node to discard the key, then join"
            " again with the same token",
        )
    if names.get(request.name, key) != key and view.by_key(key) is None:
        by = next((invite for invite in claimed if claimed[invite].name == request.name), None)
        raise _name_taken(request.name, by, commands.replace(view, [names[request.name]]))
    if peers.get(request.wireguard, key) != key or request.wireguard == keys.pair.public:
        raise Refused(
            "join-wireguard-key",
            "another node already has the new node's WireGuard key",
            "run `keel mesh join --discard-pending` on the new node to discard the copied keys,"
            " then join again with the same token",
        )
    if any(endpoint.host in prefix_of(request.mesh) for endpoint in request.endpoints):
        raise Refused(
            "join-endpoint",
            "an endpoint of the new node is an address inside the mesh",
            "set network.wireguard.endpoints in /etc/keel/spec.yaml on the new node to its"
            " addresses outside the mesh",
        )


def _check_ipv4_address(request: JoinRequest, view: View) -> None:
    """A new name must not cost a member its IPv4 address."""
    for network in {member.ipv4_range for member in view.members if member.ipv4_range}:
        address = ipv4_addresses.address_of(request.mesh, network, request.name)
        if owners := ipv4_addresses.claims(request.mesh, view, network).get(address):
            raise Refused(
                "join-name",
                f"the names {request.name} and {owners[0].name} give the same IPv4 address",
                _RENAME,
            )


def _name_taken(name: NodeName, invite: InviteId | None, replacement: str) -> Refused:
    """Most often the other node is the same machine, before a reinstall or a discarded join."""
    if invite is not None:
        return Refused(
            "join-name",
            f"another node named {name} has started to join with invite {invite}, and has not"
            " finished yet",
            f"{_RENAME}. If that node was this machine before a reinstall or a discarded join, run"
            f" `keel mesh invite --cancel {invite}` on the inviter instead",
        )
    return Refused(
        "join-name",
        f"the mesh already has a member named {name}",
        f"{_RENAME}. If this machine takes the place of a dead {name}, run `{replacement}`"
        " on a member instead, and join with its token",
    )


def _check_clock(request: JoinRequest, now: datetime) -> None:
    if abs(request.time - now) > MAX_CLOCK_SKEW:
        text = (
            f"the clocks differ: the inviter's clock shows {codec.time_text(now)}, and the new"
            f" node's clock shows {codec.time_text(request.time)}"
        )
        raise Refused("join-clock", text, SET_CLOCK)
