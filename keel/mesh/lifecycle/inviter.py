"""The inviter's side of a join: makes an invite, answers the request, takes the confirmation.

(A1) The claim is stored, then its peer is set, then the answer leaves.
(A2) The admission enters the roster only when the joiner confirms. Until then it is in the claim,
     and the same joiner gets it again.
(A3) No join fails because of etcd's part.
(A4) An admission's nonce is its invite's ID. So the roster still knows that the invite was used
     after this disk is restored from an older backup.
"""

from collections.abc import Sequence
from datetime import datetime, timedelta
from ipaddress import IPv6Address
from typing import Protocol

from msgspec import Struct

from keel import codec
from keel.errors import KeelError, PeerError, Refused
from keel.mesh.channel import exchange, refusals
from keel.mesh.invite import checks, files, invite_state, messages
from keel.mesh.invite.invite_state import Claim, InvitePhase, InviteState
from keel.mesh.invite.token import MAX_ENDPOINTS, EtcdHint, Token, encode_token
from keel.mesh.membership import members, record_builder, roster
from keel.mesh.membership.members import list_names
from keel.mesh.membership.records import ADMISSION, Admission
from keel.mesh.node import clock_check, removed, self_record, store, units
from keel.mesh.node.store import Node
from keel.mesh.wireguard import commit_confirm, tunnel
from keel.outcome import Done
from keel.ports import Deadline, Host
from keel.record_types import public_record, replace
from keel.spec.model import Spec
from keel.types import Fingerprint, InviteId, NodeName, Nonce, Secret, SigningKey
from keel.unit_names import PASSES_UNIT

NTP_SECONDS = 3600.0
"""How long after a boot NTP may still correct the clock. Without NTP, invites must end too."""
ANSWER_RECORDS_BYTES = 320 << 10
"""Records in the answer to a join: base64 twice, the genesis and certificates stay below 1 MiB."""


class EtcdSteps(Protocol):
    """What etcd adds to a join, on the inviter. The join knows nothing else about etcd."""

    def part_for(self, host: Host, node: Node, claim: Claim) -> messages.EtcdPart:
        """The new node's certificate, and the cluster record if that node starts the cluster."""

    def relay_enrolment(self, host: Host, claim: Claim) -> None:
        """Queue the new node's certificate request for the signer, if it is still unanswered."""


@public_record
class TokenEtcdInfo:
    """What a token says about etcd. The joiner pins `root`; the rest are hints."""

    hint: EtcdHint = EtcdHint.NONE
    root: Fingerprint | None = None
    holder: NodeName | None = None


class MadeInvite(Struct, frozen=True, kw_only=True):
    state: InviteState
    token: Secret


def make_invite(host: Host, spec: Spec, etcd: TokenEtcdInfo, *, life: timedelta) -> MadeInvite:
    clock_check.refuse_wrong_clock(host)
    endpoints = self_record.own_endpoints(host, spec)
    if not endpoints:
        raise Refused(
            "no-endpoint",
            "no address is known at which others could reach this node",
            f"set network.wireguard.endpoints in {host.paths.spec}",
        )
    with commit_confirm.changing(host) as node:
        removed.refuse_removed(host, node)
        state = invite_state.new_invite(
            files.load_invites(host),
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
            (True, "make-invite", "one node", f"good until {ends}"),
            (True, "add-peer", "who has the token", why),
        )
        files.save_invite(host, state)
        tunnel.bring_up(host, spec, node)
    token = Token(
        mesh=node.mesh,
        invite=state.invite,
        secret=Secret(state.secret),
        inviter=node.key,
        wireguard=node.identity.wireguard.public,
        address=node.address,
        expires=state.expires,
        endpoints=endpoints[:MAX_ENDPOINTS],
        etcd=etcd.hint,
        root=etcd.root,
        holder=etcd.holder,
    )
    return MadeInvite(state=state, token=Secret(encode_token(token).encode()))


def wait_until_spent(host: Host, wanted: InviteId, deadline: Deadline) -> InviteState:
    while True:
        state = files.load_invite(host, wanted)
        if state is not None and state.phase is InvitePhase.SPENT:
            return state
        if state is None or not invite_state.open_at(state, host.clock.now()):
            raise PeerError(
                "the invited node",
                "invite-lapsed",
                "it did not join before the invite ended",
                remedy="run this again for a new invite; `keel mesh join` there says what failed",
            )
        if deadline.passed(host.clock):
            raise PeerError(
                "the invited node",
                "not-joined-yet",
                "it has not joined yet",
                remedy="the invite stays open; look at it with `keel mesh invite --list`",
            )
        who = f", claimed by {state.claim.name}" if state.claim else ""
        host.console.waiting(f"waiting for the invited node to join{who}")
        host.clock.sleep(1.0)


def cancel(host: Host, spec: Spec, wanted: str) -> Done[InviteState]:
    """Cancel the invite whose ID starts with `wanted`. A joiner that claimed it has a signed
    admission, so it is removed, unless it was a member before."""
    with commit_confirm.changing(host) as node:
        state = invite_state.find_invite(files.load_invites(host), wanted)
        cancelled = invite_state.cancel_invite(state, host.clock.now())
        claim, others = state.claim, list_names(store.others(node))
        removes = claim is not None and node.view.by_key(claim.ed25519) is None
        if removes and node.me is None:
            text = "this node was removed from the mesh: nobody would heed what it signs"
            raise Refused("signer-not-live", text, removed.refusal(host).remedy())
        why = "it claimed the invite and is no member yet"
        host.begin(
            (True, "cancel-invite", state.invite, "nobody joins with it any more"),
            (removes, "sign-removal", claim.name if claim else "", why),
            (removes and bool(others), "tell-members", others, "by the sync that follows"),
        )
        if claim is not None and removes:
            node, _ = store.merge_into(host, node, (claim.admission,))
            node, _ = store.sign(host, node, record_builder.new_removal, claim.ed25519)
        files.save_invite(host, cancelled)
        tunnel.bring_up(host, spec, node)
    units.kick_sync(host)
    units.kick_tend(host)
    return Done(value=cancelled, changed=(f"invite/{cancelled.invite} cancelled",))


def redeem_request(
    host: Host, spec: Spec, source: IPv6Address, raw: bytes, etcd: EtcdSteps
) -> bytes:
    """Answer a request to /v1/join (A1)."""
    with store.locked_node(host) as node:
        invites, mesh, now = files.load_invites(host), node.mesh, host.clock.now()
        proven = checks.authenticate(raw, source=source, invites=invites, mesh=mesh)
        if proven is None:
            return refusals.UNPROVEN_ANSWER
        state, frame = proven
        pair = node.identity.signing
        try:
            request = checks.validate(state, frame, invites, mesh=mesh, view=node.view, now=now)
            _check_own_state(host, node, state)
        except Refused as refused:
            refusal = refusals.refusal_of(refused)
            return messages.seal_answer(refusal, raw, frame.keys, pair, mesh=mesh, now=now)
        claim = state.claim
        if claim is None:
            claim = _new_claim(node, request, now)
            files.save_invite(host, replace(state, phase=InvitePhase.CLAIMED, claim=claim))
            host.units.start(PASSES_UNIT, block=False)  # the confirmation will need a pass
        tunnel.update_peers(host, spec, node)
    admitted = messages.Admitted(
        admission=claim.admission,
        genesis=node.roster.founding.raw,
        roster=_records(node),
        etcd=_etcd_part(host, node, state.invite, claim, etcd),
    )
    return messages.seal_answer(admitted, raw, frame.keys, pair, mesh=mesh, now=now)


def confirm(host: Host, spec: Spec, key: SigningKey, record: bytes | None, etcd: EtcdSteps) -> bool:
    """Take a hello as a joiner's confirmation (A2). False if the key has no open claim."""
    with store.locked(host):
        node, now = store.require(host), host.clock.now()
        for state in files.load_invites(host):
            claim = state.claim
            if claim is None or claim.ed25519 != key or not invite_state.open_at(state, now):
                continue
            records = (claim.admission,) if record is None else (claim.admission, record)
            node, _ = store.merge_locked(host, node, records)
            try:
                etcd.relay_enrolment(host, claim)
            except KeelError as error:  # A3
                host.console.say(f"the request of {claim.name} is not relayed: {error.summary()}")
            files.save_invite(host, replace(state, phase=InvitePhase.SPENT, closed=now))
            tunnel.update_peers(host, spec, node)
            return True
    return False


def forget_ended(host: Host, node: Node) -> tuple[InviteState, ...]:
    """Close the invites that expired, delete those that are due, and return the rest. Hold the
    lock."""
    invites = files.load_invites(host)
    expired, old = due_to_end(host, node, invites)
    for state in expired:
        files.save_invite(host, replace(state, phase=InvitePhase.EXPIRED, closed=state.expires))
    for state in old:
        host.files.remove(host.paths.invite(state.invite))
    return tuple(state for state in invites if state not in old)


def due_to_end(
    host: Host, node: Node, invites: Sequence[InviteState]
) -> tuple[list[InviteState], list[InviteState]]:
    """The invites to close, and those that ended a day ago; none while the clock is in doubt."""
    now = host.clock.now()
    old = [state for state in invites if invite_state.may_forget(state, now)]
    lapsed = (i for i in invites if i.phase in invite_state.OPEN and now >= i.expires)
    expired = [state for state in lapsed if state not in old]
    return (expired, old) if (expired or old) and _clock_is_sure(host, node) else ([], [])


def _clock_is_sure(host: Host, node: Node) -> bool:
    if host.files.exists(host.paths.catching_up) or clock_check.clock_is_off(host):
        return False
    needs_ntp = not store.others(node) and host.clock.monotonic() < NTP_SECONDS
    return not needs_ntp or host.machine.clock_synchronized()


def _check_own_state(host: Host, node: Node, invite: InviteState) -> None:
    """Refuse while this node cannot admit anybody by this invite."""
    if node.is_removed:
        raise Refused(
            "join-inviter-removed",
            "the inviter was removed from the mesh itself, and lets nobody in",
            "`keel mesh invite` on a member, and join with its token",
        )
    if invite.claim is not None:
        return
    used = {a.nonce: a.name for a in node.roster.bodies(Admission) if a.admitted_by == node.key}
    if Nonce(invite.invite) in used:  # A4
        raise checks.spent(f"node {used[Nonce(invite.invite)]}")
    booted = host.clock.now() - timedelta(seconds=host.clock.monotonic())
    if host.files.exists(host.paths.catching_up) and invite.made < booted:
        units.kick_sync(host)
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


def _new_claim(node: Node, request: messages.JoinRequest, now: datetime) -> Claim:
    admission = Admission(
        mesh=node.mesh,
        name=request.name,
        ed25519=request.ed25519,
        address=node.roster.founding.address_of(request.ed25519),
        wireguard=request.wireguard,
        capability=request.capability,
        admitted_by=node.key,
        time=now,
        nonce=Nonce(request.invite),  # A4
    )
    return Claim(
        ed25519=request.ed25519,
        wireguard=request.wireguard,
        name=request.name,
        address=admission.address,
        capability=request.capability,
        time=now,
        admission=node.seal(ADMISSION, admission),
        endpoints=request.endpoints,
        enrolment=request.enrolment,
    )


def _etcd_part(
    host: Host, node: Node, invite: InviteId, claim: Claim, etcd: EtcdSteps
) -> messages.EtcdPart:
    """Made once, and kept in the claim. If that fails, the part has only the reason (A3)."""
    if claim.etcd != messages.EtcdPart():
        return claim.etcd
    try:
        part = etcd.part_for(host, node, claim)
    except KeelError as error:
        return messages.EtcdPart(note=refusals.refusal_of(error).text)
    with store.locked(host):
        state = files.load_invite(host, invite)
        if state is None or state.phase not in (InvitePhase.CLAIMED, InvitePhase.SPENT):
            raise Refused(
                "invite-closed",
                "the invite was closed while it was redeemed",
                "run the same command again: the inviter then says why",
            )
        files.save_invite(host, replace(state, claim=replace(claim, etcd=part)))
    return part


def _records(node: Node) -> tuple[bytes, ...]:
    """The records that prove and locate the inviter, and as many more as fit. The sync brings the
    rest, so that no mesh is too large to join."""
    own = self_record.newest(node)
    needed = (*members.chain(node.roster, node.key)[1:], *(() if own is None else (own,)))
    others = (raw for raw in roster.missing(node.roster, ()) if raw not in needed)
    return (*needed, *exchange.batch(others, ANSWER_RECORDS_BYTES))
