"""A join's local checks and its plan. Nothing is sent: any request would claim the invite."""

from datetime import datetime

from keel import codec
from keel.errors import Refused
from keel.mesh.channel.messages import MAX_CLOCK_SKEW
from keel.mesh.invite.checks import NEW_INVITE, SET_CLOCK
from keel.mesh.invite.files import load_pending_join
from keel.mesh.invite.invite_state import LIFE
from keel.mesh.invite.token import Token
from keel.mesh.lifecycle import create
from keel.mesh.membership.addressing import prefix_of
from keel.mesh.node import self_record
from keel.mesh.node.store import Node
from keel.mesh.wireguard import commit_confirm
from keel.outcome import Plan
from keel.ports import Host
from keel.spec.model import Spec


def check(host: Host, node: Node | None, token: Token, *, discard: bool) -> tuple[str, ...]:
    """Refuse what this node's state forbids. Return the other meshes' pending joins, to discard."""
    if node is not None and node.mesh != token.mesh:
        raise Refused(
            "other-mesh",
            f"this node is in mesh {node.mesh} and the token is for mesh {token.mesh}",
            "`keel mesh leave` first, if this node is to change meshes",
        )
    if token.endpoints and all(at.host in prefix_of(token.mesh) for at in token.endpoints):
        raise Refused(
            "endpoint-inside-mesh",
            f"the inviter's endpoint {token.endpoints[0]} is inside the mesh itself",
            "set network.wireguard.endpoints there to its underlay addresses, then invite again",
        )
    others = tuple(
        mesh for mesh in host.files.names(host.paths.pending_joins) if mesh != token.mesh
    )
    if others and not discard:
        create.refuse_pending(host)
    if node is None:
        return others
    commit_confirm.refuse_pending(host)
    if token.inviter == node.key:
        raise Refused(
            "join-own-invite",
            "this node made that invite; it lets another one in",
            "type `keel mesh join` on the new node; `keel mesh invite --cancel"
            f" {token.invite}` here ends the invite",
        )
    return others


def plan(
    host: Host, spec: Spec, token: Token, node: Node | None, given_up: tuple[str, ...]
) -> Plan:
    inviter = node.view.by_key(token.inviter) if node else None
    whom = inviter.display if inviter else "the inviter"
    pending = load_pending_join(host, token.mesh)
    begun = pending is not None and pending.invite == token.invite
    bring_up = (True, "raise", "interface", "the overlay address and the channel")
    if node is not None and begun:
        return Plan.of(
            bring_up, (True, "confirm", whom, "the join that was begun here ends with it")
        )
    if inviter is not None and pending is None:
        why = "this node is a member; only if it knows nothing of that is the invite used"
        return Plan.of(bring_up, (True, "say-hello", whom, why))
    redeems = node is not None or not (pending and begun and pending.admitted)
    if redeems and host.dry_run:  # a real join leaves this to the inviter, who knows better
        _refuse_by_clock(token, host.clock.now())
        host.wireguard.show(spec.network.wireguard.interface)  # Refused when it is another's
    directory = host.paths.pending_join(token.mesh)
    has_keys = node is not None or host.files.exists(directory / "wireguard.key")
    name, ends = create.own_name(host, spec), codec.format_time(token.expires)
    capable = self_record.is_capable(host, spec)
    where = ", ".join(map(str, token.endpoints)) or "the inviter"
    return Plan.of(
        *((True, "discard-pending", mesh, "its keys go with it") for mesh in given_up),
        create.install_units_step(host),
        (not has_keys, "make-keys", "this node", "a signing and a WireGuard key"),
        (capable and redeems, "make-request", "etcd", "a capable node asks for its certificate"),
        (redeems, "first-contact", where, "inside WireGuard, by a key and address of the token's"),
        (redeems, "redeem", f"invite {token.invite}", f"good until {ends} by the inviter's clock"),
        (True, "become-member", f"mesh {token.mesh}", f"as {name}, with what the answer brings"),
        bring_up,
        (True, "confirm", whom, "from then on the others know this node"),
        (capable, "settle", "etcd", "what the answer brings for it; the timer goes on"),
    )


def _refuse_by_clock(token: Token, now: datetime) -> None:
    """Refuse only what the inviter would refuse whatever its own clock says."""
    ours, ends = codec.time_text(now), codec.time_text(token.expires)
    if now - token.expires > MAX_CLOCK_SKEW:
        raise Refused(
            "join-expired",
            f"the invite expired at {ends}, and this node's clock says {ours}",
            f"{NEW_INVITE}; if it is this clock that is wrong: `timedatectl set-ntp true`",
        )
    if token.expires - LIFE - now > MAX_CLOCK_SKEW:
        text = f"this node's clock says {ours}: an invite that is good until {ends} was made later"
        raise Refused("join-clock", text, SET_CLOCK)
