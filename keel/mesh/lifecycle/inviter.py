"""The inviter's side: makes invites, redeems them, confirms, lets them lapse.

(A1) A claim is on disk before its peer is raised, and the peer before the answer leaves.
(A2) An admission enters the roster only with the joiner's confirmation; until then it is kept in
     the claim, and the same joiner is given it again.
(A3) The etcd part is added to a claim that stands already: no join fails because of it.
(A4) An admission carries its invite's ID, so that the roster knows what was used when this disk is
     put back to a time at which it was not.
"""

from __future__ import annotations

from collections.abc import Callable
from datetime import timedelta
from ipaddress import IPv6Address

from msgspec import Struct
from msgspec.structs import replace

from keel import codec
from keel.errors import KeelError, PeerError, Refused
from keel.mesh.channel import exchange, refusals
from keel.mesh.channel.refusals import Refusal
from keel.mesh.invite import checks, invitestate, messages
from keel.mesh.invite.checks import JoinView
from keel.mesh.invite.files import forget_invite, load_invites, save_invite
from keel.mesh.invite.invitestate import Claim, InviteState, Phase
from keel.mesh.invite.messages import Admitted, EtcdPart, JoinRequest
from keel.mesh.invite.token import MAX_ENDPOINTS, EtcdHint, InviteKeys, Token, encode_token
from keel.mesh.membership import dsse, members, recordbuilder, roster
from keel.mesh.membership.records import ADMISSION, Admission
from keel.mesh.node import selfrecord, store
from keel.mesh.node.clockcheck import clock_is_off, refuse_wrong_clock
from keel.mesh.node.removed import refuse_removed
from keel.mesh.node.store import Node
from keel.mesh.node.units import kick_tend, warm_passes
from keel.mesh.wireguard import commitconfirm, tunnel
from keel.outcome import Done, Plan
from keel.ports import Deadline, Host
from keel.spec.model import Spec
from keel.types import Endpoint, Fingerprint, InviteId, NodeName, Nonce, Secret, SigningKey
from keel.unitnames import SYNC_UNIT

WAIT_POLL_SECONDS = 1.0
NTP_SECONDS = 3600.0
"""So long after a boot a clock that nobody vouches for may still be set right; where no NTP is,
invites have to end all the same."""
ANSWER_RECORDS_BYTES = 320 << 10
"""Records in the answer to a join: base64 twice, the genesis and certificates stay below 1 MiB."""

GiveEtcdPart = Callable[[Host, Node, Claim], EtcdPart]
"""What the etcd cluster's flows add to an admission; KeelError when they cannot."""
Confirming = Callable[[Host, Claim], None]
"""What the etcd cluster's flows keep of a claim before it is spent; the lock is held."""


class EtcdWords(Struct, frozen=True, kw_only=True):
    """What a token says of the etcd cluster; hints but for the root's fingerprint."""

    hint: EtcdHint = EtcdHint.NONE
    root: Fingerprint | None = None
    holder: NodeName | None = None


class MadeInvite(Struct, frozen=True, kw_only=True):
    """A new invite; `token` is secret and is shown once."""

    state: InviteState
    token: Secret


def make_invite(host: Host, spec: Spec, words: EtcdWords, *, life: timedelta) -> Done[MadeInvite]:
    """An open invite with its temporary peer raised, and the token for it."""
    refuse_wrong_clock(host)  # its end counts by it
    endpoints = _endpoints(host, spec)
    with commitconfirm.changing(host) as node:
        refuse_removed(host, node)
        invites = load_invites(host)
        state = invitestate.new_invite(
            invites,
            invite=InviteId(host.random.bytes(16).hex()),
            secret=Secret(host.random.bytes(32)),
            mesh=node.mesh,
            prefix=node.prefix,
            now=host.clock.now(),
            life=life,
        )
        ends = codec.format_time(state.expires)
        why = "it reaches this node's channel and nothing else"
        host.begin(
            Plan.of(
                (True, "make-invite", "one node", f"good until {ends}"),
                (True, "add-peer", "who has the token", why),
            )
        )
        save_invite(host, state)
        tunnel.bring_up(host, spec, node, (*invites, state))
    token = Token(
        mesh=node.mesh,
        invite=state.invite,
        secret=Secret(state.secret),
        inviter=node.key,
        wireguard=node.identity.wireguard.public,
        address=node.address,
        expires=state.expires,
        endpoints=endpoints[:MAX_ENDPOINTS],
        etcd=words.hint,
        root=words.root,
        holder=words.holder,
    )
    made = MadeInvite(state=state, token=Secret(encode_token(token).encode()))
    return Done(value=made, changed=(f"invite/{state.invite} created",))


def _endpoints(host: Host, spec: Spec) -> tuple[Endpoint, ...]:
    """Where the invited node finds this one; Refused `no-endpoint`."""
    found = selfrecord.own_endpoints(host, spec)
    if not found:
        raise Refused(
            "no-endpoint",
            "no address is known at which others could reach this node",
            f"set network.wireguard.endpoints in {host.paths.spec}",
        )
    return found


def wait_until_spent(host: Host, wanted: InviteId, deadline: Deadline) -> InviteState:
    """The invite once it is spent; PeerError when it lapses or the deadline passes first."""
    while True:
        found = next((i for i in load_invites(host) if i.invite == wanted), None)
        if found is not None and found.phase is Phase.SPENT:
            return found
        if found is None or not invitestate.open_at(found, host.clock.now()):
            raise PeerError(
                "the invited node",
                "invite-lapsed",
                "it did not join before the invite ended",
                remedy="run this again for a new invite; what kept that node is said by its own"
                " `keel mesh join`",
            )
        if deadline.passed(host.clock):
            raise PeerError(
                "the invited node",
                "not-joined-yet",
                "it has not joined yet",
                remedy="the invite stays open; look at it with `keel mesh invite --list`",
            )
        who = f", claimed by {found.claim.name}" if found.claim else ""
        host.console.waiting(f"waiting for the invited node to join{who}")
        host.clock.sleep(WAIT_POLL_SECONDS)


def cancel(host: Host, spec: Spec, wanted: str) -> Done[InviteState]:
    """The invite whose ID begins with `wanted`, cancelled; a claimant is removed besides, unless it
    is a member already, who claimed it only to be admitted once more."""
    with commitconfirm.changing(host) as node:
        state = invitestate.find_invite(load_invites(host), wanted)
        cancelled = invitestate.cancel_invite(state, host.clock.now())
        claim, others = state.claim, ", ".join(sorted(one.display for one in store.others(node)))
        goes = claim is not None and node.view.by_key(claim.ed25519) is None
        why = "it claimed the invite and is no member yet"
        host.begin(
            Plan.of(
                (True, "cancel-invite", state.invite, "nobody joins with it any more"),
                (goes, "sign-removal", claim.name if claim else "", why),
                (goes and bool(others), "tell-members", others, "by the sync that follows"),
            )
        )
        if claim is not None and goes:
            node, _ = store.merge_into(host, node, (claim.admission,))
            node, _ = store.sign(host, node, recordbuilder.new_removal, claim.ed25519)
        save_invite(host, cancelled)
        tunnel.bring_up(host, spec, node, load_invites(host))
    host.units.start(SYNC_UNIT, block=False)
    kick_tend(host)
    return Done(value=cancelled, changed=(f"invite/{cancelled.invite} cancelled",))


def redeem_request(
    host: Host, spec: Spec, source: IPv6Address, raw: bytes, give_etcd_part: GiveEtcdPart
) -> bytes:
    """The body that answers one request to /v1/join."""
    with store.locked(host, "the mesh"):
        node = store.require(host)
        invites, view = load_invites(host), _join_view(node)
        proven = checks.authenticate(raw, source=source, invites=invites, view=view)
        if proven is None:
            return refusals.UNPROVEN_ANSWER
        state, frame = proven
        try:
            request = checks.validate(
                state, frame, invites=invites, view=view, now=host.clock.now()
            )
            _refuse_new(host, node, state)
        except Refused as refused:
            if refused.rule == "join-behind":
                host.units.start(SYNC_UNIT, block=False)  # which asks them
            return _sealed(host, node, refusals.refusal_of(refused), raw, frame.keys)
        if state.claim is None:
            state = _claim(host, node, state, request)
            warm_passes(host)  # for what the confirmation kicks
        tunnel.follow(host, spec, node)
    claim = _with_etcd_part(host, node, state, give_etcd_part)
    admitted = Admitted(
        admission=claim.admission,
        genesis=node.roster.founding.raw,
        roster=_records(node),
        etcd=claim.etcd,
    )
    return _sealed(host, node, admitted, raw, frame.keys)


def _sealed(
    host: Host, node: Node, said: Admitted | Refusal, raw: bytes, keys: InviteKeys
) -> bytes:
    pair, now = node.identity.signing, host.clock.now()
    return messages.seal_answer(said, raw, keys, pair, mesh=node.mesh, now=now)


def confirm(
    host: Host, spec: Spec, key: SigningKey, record: bytes | None, confirming: Confirming
) -> bool:
    """The joiner's first hello: its admission enters the roster, the invite is spent. Whether
    this was the first one; a repeated one is fine."""
    with store.locked(host, "the mesh"):
        node, now = store.require(host), host.clock.now()
        claimed = (one for one in load_invites(host) if invitestate.open_at(one, now))
        state = next((one for one in claimed if one.claim and one.claim.ed25519 == key), None)
        if state is None or state.claim is None:
            return False
        claim = state.claim
        records = (claim.admission,) if record is None else (claim.admission, record)
        node, _ = store.merge_into(host, node, records)
        _keep_for_etcd(host, claim, confirming)
        save_invite(host, replace(state, phase=Phase.SPENT, closed=now))
        tunnel.follow(host, spec, node)  # the joiner waits: its peer is all that changes
    return True


def forget_ended(host: Host, node: Node) -> tuple[InviteState, ...]:
    """Forget what is due; the invites that are left. Hold the lock."""
    due = due_to_forget(host, node)
    for state in due:
        forget_invite(host, state.invite)
    return tuple(one for one in load_invites(host) if one not in due)


def due_to_forget(host: Host, node: Node) -> tuple[InviteState, ...]:
    """Those that ended a day ago. By a clock that is off, or that nobody was asked about since this
    node was away, nothing is forgotten."""
    found, now = load_invites(host), host.clock.now()
    if (
        host.files.exists(host.paths.behind)
        or clock_is_off(host)
        or (found and not store.others(node) and _awaits_ntp(host))
    ):
        return ()
    return tuple(one for one in found if invitestate.may_forget(one, now))


def _awaits_ntp(host: Host) -> bool:
    """Who is alone has nobody to ask about the clock that it booted with."""
    return host.clock.monotonic() < NTP_SECONDS and not host.machine.clock_synchronized()


def _keep_for_etcd(host: Host, claim: Claim, confirming: Confirming) -> None:
    """No confirmation fails because of the etcd cluster's part (A3)."""
    try:
        confirming(host, claim)
    except KeelError as error:
        host.console.say(f"the request of {claim.name} is not relayed: {error.summary()}")


def _join_view(node: Node) -> JoinView:
    members = node.view.members
    return JoinView(
        mesh=node.mesh,
        prefix=node.prefix,
        names={name: member.key for member in members for name in member.names},
        wireguard={member.wireguard: member.key for member in members if member.wireguard},
        removed=node.view.removed.keys(),
    )


def _refuse_new(host: Host, node: Node, invite: InviteState) -> None:
    """Refused while this node lets nobody in by that invite. Who has claimed already goes on."""
    if node.is_removed:
        raise Refused(
            "join-inviter-removed",
            "the inviter was removed from the mesh itself, and lets nobody in",
            "`keel mesh invite` on a member, and join with its token",
        )
    if invite.claim is not None:
        return
    admitted = [one.body for one in node.roster.entries.values() if one.signer == node.key]
    used = {one.nonce: one.name for one in admitted if isinstance(one, Admission)}
    if Nonce(invite.invite) in used:  # A4
        raise checks.spent(f"node {used[Nonce(invite.invite)]}")
    booted = host.clock.now() - timedelta(seconds=host.clock.monotonic())
    if host.files.exists(host.paths.behind) and invite.made < booted:
        raise Refused(
            "join-behind",
            "the inviter was away and asks the others first whether the invite was used since",
            "run the same command again in a moment; if it has no other member to ask, make a new"
            " invite there",
        )
    if store.change_is_pending(host):
        raise Refused(
            "join-window",
            "the inviter's network is being changed just now",
            "run the same command again in two minutes; the invite is still open",
        )


def _claim(host: Host, node: Node, invite: InviteState, request: JoinRequest) -> InviteState:
    now = host.clock.now()
    admission = Admission(
        mesh=node.mesh,
        name=request.name,
        ed25519=request.ed25519,
        address=node.roster.founding.address_of(request.ed25519),
        wireguard=request.wireguard,
        capability=request.capability,
        admitted_by=node.key,
        time=now,
        nonce=Nonce(invite.invite),  # A4
    )
    claim = Claim(
        ed25519=request.ed25519,
        wireguard=request.wireguard,
        name=request.name,
        address=admission.address,
        capability=request.capability,
        time=now,
        admission=dsse.encode(dsse.seal(ADMISSION, admission, node.identity.signing)),
        endpoints=request.endpoints,
        enrolment=request.enrolment,
    )
    claimed = replace(invite, phase=Phase.CLAIMED, claim=claim)
    save_invite(host, claimed)
    return claimed


def _with_etcd_part(
    host: Host, node: Node, state: InviteState, give_etcd_part: GiveEtcdPart
) -> Claim:
    """The claim with its etcd part, made once and kept; on any failure the reason instead (A3)."""
    claim = state.claim
    assert claim is not None  # noqa: S101  # it was granted
    if claim.etcd != EtcdPart():
        return claim
    try:
        part = give_etcd_part(host, node, claim)
    except KeelError as error:
        return replace(claim, etcd=EtcdPart(note=refusals.refusal_of(error).text))
    claim = replace(claim, etcd=part)
    with store.locked(host, "the mesh"):
        held = {i.invite: i for i in load_invites(host)}.get(state.invite)
        if held is None or held.phase not in (Phase.CLAIMED, Phase.SPENT):
            raise Refused(
                "invite-closed",
                "the invite was closed while it was redeemed",
                "run the same command again: the inviter then says why",
            )
        save_invite(host, replace(held, claim=claim))
    return claim


def _records(node: Node) -> tuple[bytes, ...]:
    """What a joiner needs to believe its inviter and to find it, and as much more as fits; sync
    brings the rest, so that no roster is too large to be joined."""
    own = selfrecord.newest(node)
    needed = (*members.chain(node.roster, node.key)[1:], *(() if own is None else (own,)))
    others = (raw for raw in roster.missing(node.roster, ()) if raw not in needed)
    return (*needed, *exchange.batch(others, ANSWER_RECORDS_BYTES))
