"""The inviter's side of a join: creates an invite, and answers the request.

keel.mesh.lifecycle.join_confirmation has the last step.

Invariants:
* (A1) The claim is stored first, then the new node's WireGuard peer is added, and only then is the
  answer sent. So the inviter never forgets a node that it has answered.
* The admission enters the roster only when the new node confirms its join, or together with a
  removal (keel.mesh.lifecycle.invite_cancellation). Until then the admission is kept in the claim,
  and a repeated request gets the same admission.
* (A2) No join fails because of its etcd part.
* The nonce of an admission is the ID of its invite. So the roster proves that an invite has
  admitted a key, even after the inviter's disk was restored from an older backup.
"""

from collections.abc import Sequence
from datetime import datetime, timedelta
from ipaddress import IPv6Address
from typing import Protocol

from msgspec import Struct

from keel.formats import codec
from keel.mesh.channel import exchange, refusals
from keel.mesh.invite import checks, files, invite_state, messages
from keel.mesh.invite.invite_state import Claim, InvitePhase, InviteState
from keel.mesh.invite.token import MAX_ENDPOINTS, EtcdHint, Token, encode_token
from keel.mesh.lifecycle import create
from keel.mesh.membership import members, roster
from keel.mesh.membership.records import ADMISSION, Admission
from keel.mesh.node import (
    catch_up,
    clock_check,
    clone_watch,
    own_machine,
    removed,
    self_record,
    store,
    units,
)
from keel.mesh.node.store import Node
from keel.mesh.wireguard import commit_confirm, tunnel
from keel.places.unit_names import PASSES_UNIT
from keel.ports import Deadline, Host
from keel.results.errors import KeelError, PeerError, Refused
from keel.spec.model import Spec
from keel.values.record_types import replace
from keel.values.types import (
    Capability,
    Endpoint,
    Fingerprint,
    InviteId,
    NodeName,
    Nonce,
    Secret,
    SigningKey,
)

NTP_SECONDS = 3600.0
"""How long after a boot keel waits for NTP. After that, invites expire even without NTP."""
ANSWER_RECORDS_BYTES = 320 << 10
"""The space for records in the answer to a join. The records are base64-encoded twice, and must fit
into 1 MiB together with the genesis and the certificates."""


class EtcdSteps(Protocol):
    """What etcd adds to a join, on the inviter. The join knows nothing else about etcd."""

    def part_for(self, host: Host, node: Node, claim: Claim) -> messages.EtcdPart:
        """Return the new node's certificate and, if it starts the cluster, the cluster record."""

    def relay_enrolment(self, host: Host, claim: Claim) -> None:
        """Queue the new node's certificate request for the signer, if it is still unanswered."""


class TokenEtcdInfo(Struct, frozen=True, kw_only=True):
    """What a token says about etcd. The new node pins `root`. The other fields only inform."""

    hint: EtcdHint = EtcdHint.NONE
    root: Fingerprint | None = None
    holder: NodeName | None = None


class MadeInvite(Struct, frozen=True, kw_only=True):
    state: InviteState
    token: Secret


def check_may_invite(host: Host, spec: Spec, *, count: int) -> None:
    """Refuse unless this node can create that many invites."""
    create.refuse_unfinished(host)
    clock_check.refuse_wrong_clock(host)
    if spec.network.wireguard.host_names:
        from keel.mesh.reach import host_names_lookup  # an idle sync skips this slow import

        host_names_lookup.resolve_own(host, spec, store.require(host).prefix)
    if not self_record.own_endpoints(host, spec):
        raise Refused(
            "no-endpoint",
            "this node has no address at which a new node could reach it",
            f"set network.wireguard.endpoints in {host.paths.spec}, then run `keel spec apply`",
        )
    invite_state.refuse_too_many(files.load_invites(host), host.clock.now(), count=count)


def _refuse_cloned(host: Host, node: Node) -> None:
    """The copy's next self record would cancel the invite (keel.mesh.reconcile.received)."""
    if clone_watch.is_cloned(host, node):
        raise Refused(
            "invite-cloned",
            "cannot invite: a member has a later record of this node, so this machine was copied or"
            " has returned to a snapshot",
            "run `keel mesh invite` on another member. Or run this command again after five"
            " minutes. If a copy of this machine is running, shut down the copy first",
        )


def make_invite(
    host: Host,
    spec: Spec,
    etcd: TokenEtcdInfo,
    *,
    life: timedelta = invite_state.LIFE,
    successor: invite_state.Successor | None = None,
    member: SigningKey | None = None,
    seen_at: Endpoint | None = None,
) -> MadeInvite:
    """`seen_at` is this node's endpoint as another member sees it. The token lists it first."""
    check_may_invite(host, spec, count=1)
    with commit_confirm.changing(host) as node:
        removed.refuse_removed(host, node)
        if successor is None and member is None:  # A repair must not wait.
            _refuse_cloned(host, node)
        state = invite_state.new_invite(
            files.load_invites(host),
            invite=InviteId(host.random.bytes(16).hex()),
            secret=Secret(host.random.bytes(32)),
            mesh=node.mesh,
            prefix=node.prefix,
            now=host.clock.now(),
            life=life,
        )
        create_invite = f"create an invite that is valid until {codec.format_time(state.expires)}"
        add_peer = "add a temporary WireGuard peer that can reach only this node's join service"
        host.begin(
            (True, "make-invite", "one node", create_invite),
            (True, "add-peer", "who has the token", add_peer),
        )
        endpoints = dict.fromkeys(filter(None, (seen_at, *self_record.own_endpoints(host, spec))))
        token = _token(node, replace(state, successor=successor), tuple(endpoints), etcd)
        if successor is not None or member is not None:
            state = replace(state, successor=successor, member=member, token=token)
        files.save_invite(host, state)
        tunnel.bring_up(host, spec, node)
    return MadeInvite(state=state, token=Secret(token.encode()))


def _token(
    node: Node, state: InviteState, endpoints: tuple[Endpoint, ...], etcd: TokenEtcdInfo
) -> str:
    token = Token(
        mesh=node.mesh,
        invite=state.invite,
        secret=Secret(state.secret),
        inviter=node.key,
        wireguard=node.identity.wireguard.public,
        address=node.address,
        expires=state.expires,
        endpoints=endpoints[:MAX_ENDPOINTS],
        etcd=EtcdHint.WAITING if state.successor else etcd.hint,  # A successor adds no vote.
        root=etcd.root,
        holder=etcd.holder,
    )
    return encode_token(token)


def wait_until_spent(host: Host, wanted: InviteId, deadline: Deadline) -> InviteState:
    """Wait until a node has joined with the invite. Raise PeerError if none does."""
    while True:
        state = spent_or_open(host, wanted)
        if state.phase is InvitePhase.SPENT:
            return state
        if deadline.passed(host.clock):
            raise PeerError(
                "the invited node",
                "not-joined-yet",
                "the join is not complete yet",
                remedy="run `keel mesh invite --list` to check the invite, which is still open",
            )
        if state.claim is None:
            host.console.waiting("Waiting for `keel mesh join` on the new node")
        else:
            host.console.waiting(f"Invite claimed, waiting for {state.claim.name} to confirm")
        host.clock.sleep(1.0)


def spent_or_open(host: Host, wanted: InviteId) -> InviteState:
    """Return an invite that a command is waiting for. Raise PeerError if no node can use it."""
    state = files.load_invite(host, wanted)
    now = host.clock.now()
    if state is not None and (state.phase is InvitePhase.SPENT or invite_state.open_at(state, now)):
        return state
    raise PeerError(
        "the invited node",
        "invite-lapsed",
        "the invite expired or was cancelled before the join was complete",
        remedy="run `keel mesh invite` to create a new invite. If `keel mesh join` failed on the"
        " new node, its output shows why",
    )


def redeem_request(
    host: Host, spec: Spec, source: IPv6Address, raw: bytes, etcd: EtcdSteps
) -> bytes:
    """Answer a request to /v1/join (A1)."""
    with store.locked_node(host) as node:
        invites = files.load_invites(host)
        mesh = node.mesh
        now = host.clock.now()
        proven = checks.authenticate(raw, source=source, invites=invites, mesh=mesh)
        if proven is None:
            return refusals.UNPROVEN_ANSWER
        state, frame = proven
        pair = node.identity.signing
        try:
            _refuse_used(node, state)
            request = checks.validate(state, frame, invites, mesh=mesh, view=node.view, now=now)
            _check_own_state(host, node, state)
        except Refused as refused:
            refusal = refusals.refusal_of(refused)
            return messages.seal_answer(refusal, raw, frame.keys, pair, mesh=mesh, now=now)
        claim = state.claim
        if claim is None:
            if state.successor and not node.was_capable(state.successor.replaces):
                # A replacement must not add a voter. The admission sets the new node's mode.
                request = replace(request, capability=Capability.NONE, enrolment=None)
            claim = _new_claim(node, request, now)
            files.save_invite(host, replace(state, phase=InvitePhase.CLAIMED, claim=claim))
            host.units.start(PASSES_UNIT, block=False)  # preload the worker for the confirmation
        tunnel.update_peers(host, spec, node)
    admitted = messages.Admitted(
        admission=claim.admission,
        genesis=node.roster.founding.raw,
        roster=_records(node),
        etcd=_etcd_part(host, node, state.invite, claim, etcd),
    )
    return messages.seal_answer(admitted, raw, frame.keys, pair, mesh=mesh, now=now)


def forget_ended(host: Host, node: Node) -> tuple[InviteState, ...]:
    """Close expired invites, delete old ones, and return the rest. The caller holds the lock."""
    invites = files.load_invites(host)
    expired, old = due_to_end(host, node, invites)
    for state in expired:
        files.save_invite(host, replace(state, phase=InvitePhase.EXPIRED, closed=state.expires))
        host.console.say(f"Closed the expired invite {state.invite}.")
    for state in old:
        host.files.remove(host.paths.invite(state.invite))
    return tuple(state for state in invites if state not in old)


def due_to_end(
    host: Host, node: Node, invites: Sequence[InviteState]
) -> tuple[list[InviteState], list[InviteState]]:
    """Return the invites to close as expired, and the invites to delete.

    Both lists are empty while the clock is not trustworthy (keel.mesh.invite.invite_state).
    """
    now = host.clock.now()
    old = [state for state in invites if invite_state.may_forget(state, now)]
    expired = [
        state
        for state in invites
        if state.phase in invite_state.OPEN and now >= state.expires and state not in old
    ]
    if (expired or old) and _clock_is_trustworthy(host, node):
        return expired, old
    return [], []


def _clock_is_trustworthy(host: Host, node: Node) -> bool:
    if catch_up.is_behind(host) or clock_check.clock_is_off(host):
        return False
    needs_ntp = not store.others(node) and host.clock.monotonic() < NTP_SECONDS
    return not needs_ntp or host.machine.clock_synchronized()


def may_be_used(host: Host, invite: InviteState) -> bool:
    """Whether an invite that looks unused may have been used, because this disk may be restored."""
    return invite.claim is None and catch_up.is_behind(host) and is_before_boot(host, invite.made)


def is_before_boot(host: Host, time: datetime) -> bool:
    return time < host.clock.now() - timedelta(seconds=host.clock.monotonic())


def _refuse_used(node: Node, invite: InviteState) -> None:
    """The roster proves that an invite was used, even after a restore of this disk."""
    used = {a.nonce: a.name for a in node.roster.bodies(Admission) if a.admitted_by == node.key}
    if invite.claim is None and Nonce(invite.invite) in used:
        raise checks.spent(f"node {used[Nonce(invite.invite)]}")


def _check_own_state(host: Host, node: Node, invite: InviteState) -> None:
    """Refuse while the inviter cannot admit a node. The new node prints these texts."""
    if node.is_removed:
        raise Refused(
            "join-inviter-removed",
            f"the inviter, {node.name}, was removed from the mesh and cannot add new nodes",
            checks.NEW_INVITE,
        )
    own_machine.refuse_request(host, node)
    if invite.claim is not None:
        return
    if may_be_used(host, invite):
        units.trigger_sync(host)
        command = "`keel mesh replace` again" if invite.successor else "`keel mesh invite`"
        raise Refused(
            "join-behind",
            f"the inviter, {node.name}, has restarted and must first check with another member"
            " that the invite is unused",
            f"run the same command again in a moment. If {node.name} cannot reach another member,"
            f" run {command} on {node.name} and join with the new token",
        )
    if store.change_is_pending(host):
        raise Refused(
            "join-window",
            f"the inviter, {node.name}, has a pending network change",
            "run the same command again in two minutes. The invite is still open",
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
        nonce=Nonce(request.invite),  # The roster then proves that the invite was used.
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
    """Return the answer's etcd part, which is created once and then kept in the claim.

    If it cannot be created, the part has only a note with the reason (A2).
    """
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
                "the invite was closed during the join",
                "run the same command again to see the reason",
            )
        files.save_invite(host, replace(state, claim=replace(claim, etcd=part)))
    return part


def _records(node: Node) -> tuple[bytes, ...]:
    """Return the inviter's admissions and self record, and as many other records as fit.

    The first sync fetches the rest, so no mesh is too large to join.
    """
    own = self_record.newest(node)
    needed = (*members.chain(node.roster, node.key)[1:], *(() if own is None else (own,)))
    others = (raw for raw in roster.missing(node.roster, ()) if raw not in needed)
    return (*needed, *exchange.batch(others, ANSWER_RECORDS_BYTES))
