"""The checks that a joining node makes locally, and the plan of its join.

This module sends nothing, because any request to the inviter would claim the invite.
"""

from datetime import datetime

from keel.formats import codec
from keel.mesh.channel.messages import MAX_CLOCK_SKEW
from keel.mesh.etcd.local import series
from keel.mesh.invite.checks import AFTER_EXPIRY, SET_CLOCK
from keel.mesh.invite.files import load_invite, load_pending_join
from keel.mesh.invite.invite_state import LIFE
from keel.mesh.invite.token import EtcdHint, Token
from keel.mesh.lifecycle import create, join_keys, join_mode
from keel.mesh.membership.addressing import prefix_of
from keel.mesh.node import removed, self_record
from keel.mesh.node.store import Node
from keel.mesh.wireguard import commit_confirm
from keel.ports import Host
from keel.results import rule_names
from keel.results.errors import Refused
from keel.results.outcome import Plan, Row
from keel.spec.model import Spec


def check(host: Host, node: Node | None, token: Token, *, discard: bool) -> tuple[str, ...]:
    """Refuse a join that this node's state forbids. Return the unfinished joins to discard."""
    if node is not None and node.mesh != token.mesh:
        raise Refused(
            "other-mesh",
            f"this node is in mesh {node.mesh}, but the token is for mesh {token.mesh}",
            "to move this node to the other mesh, run `keel mesh leave`, then run this command"
            " again",
        )
    if token.endpoints and all(at.host in prefix_of(token.mesh) for at in token.endpoints):
        raise Refused(
            "endpoint-inside-mesh",
            f"the inviter's endpoint {token.endpoints[0]} is an address inside the mesh",
            "on the inviter, set network.wireguard.endpoints in /etc/keel/spec.yaml to addresses"
            " outside the mesh. Then run `keel spec apply` and `keel mesh invite` on the inviter",
        )
    others = tuple(
        mesh for mesh in host.files.names(host.paths.pending_joins) if mesh != token.mesh
    )
    if others and not discard:
        create.refuse_pending(host)
    if node is None:
        return (*others, token.mesh) if join_keys.are_foreign(host, token.mesh) else others
    if node.key in node.view.removed:
        text = "this node's key was removed from the mesh, and cannot be used to join again"
        raise Refused(rule_names.JOIN_KEY_REMOVED, text, removed.refusal(host).advice)
    commit_confirm.refuse_pending(host)
    if token.inviter == node.key and load_invite(host, token.invite) is None:
        raise Refused(
            "join-on-copy",
            f"this node has the keys of the inviter, {node.name}, but has no record of the invite",
            f"if this machine is a copy of {node.name}, run `keel mesh leave --copy` here, then"
            " join again with the same token. Otherwise run `keel mesh invite` here, and join with"
            " that token on the new node",
        )
    if token.inviter == node.key:
        raise Refused(
            "join-own-invite",
            "this node created the invite, and cannot join with it",
            "run `keel mesh join` on the new node. If you do not need the invite, run"
            f" `keel mesh invite --cancel {token.invite}` on this node. If this machine is a copy"
            " of the inviter, run `keel mesh leave --copy` here instead, then join again",
        )
    return others


def plan(
    host: Host,
    spec: Spec,
    token: Token,
    node: Node | None,
    discarded: tuple[str, ...],
    *,
    no_etcd: bool = False,
) -> Plan:
    """Return the remaining steps of the join. `node` is None unless this node is in the mesh."""
    inviter = node.view.by_key(token.inviter) if node else None
    whom = inviter.display if inviter else "the inviter"
    is_discarded = token.mesh in discarded
    pending = None if is_discarded else load_pending_join(host, token.mesh)
    begun = pending is not None and pending.invite == token.invite
    answer = pending.admitted if pending and begun else None
    turn_off = join_mode.check(host, node, answer) if no_etcd else Plan()
    bring_up = create.bring_up_step(spec)
    confirm = (True, "confirm", whom, f"confirm the join with {whom}")
    if node is not None and begun:
        return Plan.of(bring_up, confirm)
    if inviter is not None and pending is None:
        why = f"check that {whom} accepts this node as a member, and use the invite only if not"
        return Plan.of(bring_up, (True, "say-hello", whom, why))

    redeems = node is not None or answer is None
    if redeems and host.dry_run:  # in a real join, the inviter checks the time
        _refuse_by_clock(token, host.clock.now())
        host.wireguard.show(spec.network.wireguard.interface)  # refuses a foreign interface
    directory = host.paths.pending_join(token.mesh)
    keeps_keys = not is_discarded and (pending is None or pending.inviter == token.inviter)
    has_keys = node is not None or (keeps_keys and host.files.exists(directory / "wireguard.key"))
    name = create.own_name(host, spec)
    capable = self_record.is_capable(host, spec)
    if capable and node is None and answer is None and token.etcd is not EtcdHint.RUNNING:
        # For a running cluster, the signer compares the versions instead.
        series.refuse_unsupported(host.machine.etcd_version())
    endpoints = ", ".join(map(str, token.endpoints))
    contact = f"contact the inviter at {endpoints}" if endpoints else "contact the inviter"
    redeem = f"use invite {token.invite}, which is valid until {codec.format_time(token.expires)}"
    # Only the inviter knows whether the token replaces a member.
    become = f"join mesh {token.mesh} as {name}, or as the member that the token replaces"
    return Plan.of(
        *map(discard_step, discarded),
        create.install_units_step(host),
        (not has_keys, "make-keys", "this node", create.MAKE_KEYS),
        (capable and redeems, "make-request", "etcd", "create a request for an etcd certificate"),
        (redeems, "first-contact", endpoints or "the inviter", f"{contact} through WireGuard"),
        (redeems, "redeem", f"invite {token.invite}", redeem),
        turn_off,
        (True, "become-member", f"mesh {token.mesh}", become),
        bring_up,
        confirm,
        (capable, "settle", "etcd", "prepare etcd, and start it if the cluster is ready for it"),
    )


def discard_step(mesh: str) -> Row:
    why = f"discard the unfinished join to mesh {mesh}, with its keys"
    return True, "discard-pending", mesh, why


def _refuse_by_clock(token: Token, now: datetime) -> None:
    """Refuse only what the inviter would refuse regardless of its own clock."""
    own_time = codec.time_text(now)
    expires = codec.time_text(token.expires)
    if now - token.expires > MAX_CLOCK_SKEW:
        raise Refused(
            "join-expired",
            f"the invite expired at {expires}, and this node's clock shows {own_time}",
            AFTER_EXPIRY,
        )
    if token.expires - LIFE - now > MAX_CLOCK_SKEW:
        raise Refused(
            "join-clock",
            f"the clocks differ: this node's clock shows {own_time}, but the invite expires at"
            f" {expires}, more than 24 hours later",
            SET_CLOCK,
        )
