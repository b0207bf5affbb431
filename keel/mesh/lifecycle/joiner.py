"""`keel mesh join`: the new node's side of a join, from a token to a confirmed member.

1. Create the keys.
2. Send the request to the inviter, with the temporary WireGuard key and address of the token.
3. Store the membership, and bring up the interface with the node's own key.
4. Confirm the join with a hello, and delete the pending join.

After an interruption, the same command continues. The sync also repeats step 4.

Invariants:
* The keys are on disk before the first packet is sent, and every later attempt with the same
  inviter uses them again. So the inviter recognizes a retry, and the node keeps its address.
* Only the machine that has made those keys uses them. A copy of that machine makes its own.
* Even the first packet is inside WireGuard.
* The node accepts only an answer that is signed by the inviter that the token names, has the
  genesis of the token's mesh, and makes this node a member.
* (N1) The membership is on disk, the genesis last, before the confirmation is sent. The pending
  join is deleted only after the inviter has answered the confirmation, or at the operator's
  request. A node that was a member before also deletes it if the inviter is no member.
* (N2) Only one join or leave runs on a host at a time. Two would reconfigure each other's
  interface.
* (N3) A key gets no second admitter (keel.mesh.lifecycle.join_confirmation). A node that is in the
  mesh shows the inviter its admission. Any other node has other keys for each inviter.
"""

import contextlib
from collections.abc import Iterator
from contextlib import AbstractContextManager
from functools import partial
from typing import Protocol

from msgspec import Struct

from keel.mesh.channel import rpc
from keel.mesh.channel.exchange import HELLO, NO_CONFIRMATION, Hello, HelloAnswer
from keel.mesh.invite import messages
from keel.mesh.invite.files import PendingJoin, load_pending_join, save_pending_join
from keel.mesh.invite.messages import Admitted, EtcdPart, JoinRequest
from keel.mesh.invite.token import InviteKeys, Token, derive
from keel.mesh.lifecycle import create, join_contact, join_keys, join_mode, join_plan
from keel.mesh.membership import addressing, members, roster
from keel.mesh.membership.members import Member
from keel.mesh.membership.roster import Roster
from keel.mesh.membership.trust_store import Origin, TrustRoot, TrustStore
from keel.mesh.node import (
    clock_check,
    hosts_file,
    last_pass,
    own_machine,
    removed,
    self_record,
    store,
    units,
)
from keel.mesh.node.store import Identity, Node
from keel.mesh.reach import host_names_lookup
from keel.mesh.wireguard import access_checks, tunnel
from keel.ports import Deadline, Host, WgPeer
from keel.results import rule_names
from keel.results.errors import (
    BadSignature,
    BadValue,
    KeelError,
    PeerError,
    Refused,
    after_change,
    taking_back,
)
from keel.results.outcome import Done, Plan
from keel.results.remedy import Case, run, when
from keel.spec.model import Spec
from keel.values.record_types import replace
from keel.values.types import Endpoint, MeshId, SigningKey

CONFIRM_SECONDS = 60.0
TRY_SECONDS = 15.0  # A confirmation that is repeated later gets one attempt.
_NO_STEPS = Plan()


class EtcdSteps(Protocol):
    """What etcd adds to a join, on the new node. The join knows nothing else about etcd."""

    def enrolment(self, identity: Identity) -> bytes | None:
        """Return the certificate request for the inviter, or None if this node cannot run etcd."""

    def before_confirmation(self, node: Node, part: EtcdPart) -> None:
        """Prepare etcd, because other members may wait for it after the join. Never raises."""


class Joined(Struct, frozen=True, kw_only=True):
    node: Node
    inviter: Member
    etcd: EtcdPart
    was_member: bool = False
    """Whether this node has used the token although it was already in the mesh."""


def join(
    host: Host,
    spec: Spec,
    token: Token,
    etcd: EtcdSteps,
    *,
    discard: bool,
    attended: bool = False,
    no_etcd: bool = False,
    then: Plan = _NO_STEPS,
) -> Done[Joined]:
    """Join the mesh. If a person is watching (`attended`), wait longer for `keel mesh accept`.

    With `no_etcd`, `spec` must come from `join_mode.without_etcd`. `then` has the steps that the
    caller takes after the join, for a dry run.
    """
    with locked(host):
        with store.locked(host):
            before = store.load(host)
            others = join_plan.check(host, before, token, discard=discard)
            host.wireguard.check_support(spec.network.wireguard.interface)
            access_checks.refuse_unsuitable(host, spec, inviter=token.endpoints)
            host.begin(join_plan.plan(host, spec, token, before, others, no_etcd=no_etcd), then)
            for name in others:
                host.files.remove(host.paths.pending_joins / name)
            if before is None:
                host.installation.complete(etcd=False)
        pending = load_pending_join(host, token.mesh)
        if before is not None:
            _bring_up(host, spec, before)
            if joined := _confirm_again(host, before, token, pending):
                changed = (f"member/{before.address} joined",) if pending else ()
                return Done(value=joined, changed=changed)
        if before is None and pending and pending.invite == token.invite and pending.admitted:
            admitted = pending.admitted
            heard_at = pending.heard_at
        else:
            # A member is cut off from the mesh during the first contact, so it never waits long.
            waits = attended and before is None
            # A refused first contact leaves only the new keys, which the next attempt uses again.
            with after_change(changed=bool(others)), taking_back():
                admitted, heard_at = _first_contact(host, spec, token, before, etcd, attended=waits)
        if before is None:
            spec = join_mode.follow_admission(host, spec, admitted, no_etcd=no_etcd)
        node = _save_membership(host, spec, token, admitted, heard_at)
        _bring_up(host, spec, node)
        etcd.before_confirmation(node, admitted.etcd)
        deadline = Deadline.after(host.clock, CONFIRM_SECONDS)
        joined = confirm(host, token.inviter, admitted.etcd, deadline=deadline, patient=True)
        joined = replace(joined, was_member=before is not None)
        return Done(value=joined, changed=(f"member/{node.address} joined",))


def locked(host: Host) -> AbstractContextManager[None]:
    """Return the lock that a join or a leave holds from start to end (N2)."""
    return host.locks.hold(host.paths.join_lock, what="joining or leaving")


def confirm(
    host: Host, inviter: SigningKey, etcd: EtcdPart, *, deadline: Deadline, patient: bool = False
) -> Joined:
    """Send a hello to the inviter until it responds, and then delete the pending join (N1).

    With `patient`, a slow inviter may still answer a hello after the deadline.
    """
    node = store.require(host)
    if node.key in node.view.removed:  # The inviter may have missed that removal (N3).
        raise removed.refusal(host)
    member = node.view.by_key(inviter)
    if member is None and node.me is not None and not _is_first_join(host, node.mesh):
        raise _abandon_reconnection(host, node, inviter)
    if member is None:
        raise Refused(
            "inviter-removed",
            f"cannot finish the join: the inviter, {node.name_of(inviter)}, is not a member",
            "run `keel mesh leave` on this node, then join with an invite from another member",
        )
    for hello in _confirmation(node, member):
        _say_hello(host, node, member, hello, deadline, patient=patient)
    with store.locked(host):
        host.files.remove(host.paths.pending_join(node.mesh))
    return Joined(node=node, inviter=member, etcd=etcd)


def _abandon_reconnection(host: Host, node: Node, inviter: SigningKey) -> Refused:
    """A member needs no confirmation, and its pending join would stop every sync (N1)."""
    with store.locked(host):
        host.files.remove(host.paths.pending_join(node.mesh))
    name = node.name_of(inviter)
    return Refused(
        "inviter-removed",
        f"cannot use the token: the inviter, {name}, is no longer a member, and does not know that."
        " This node is still a member",
        when(Case.TRUSTED, [name], run("keel mesh invite"), run("keel mesh join", on=name)),
    )


def _is_first_join(host: Host, mesh: MeshId) -> bool:
    return all(map(host.files.exists, join_keys.files(host, mesh)))


def _confirmation(node: Node, inviter: Member) -> Iterator[Hello]:
    """Yield the hellos that confirm the join (N3)."""
    if node.me is not None and node.me.remover != inviter.key:
        _genesis, *admissions = members.chain(node.roster, node.key)
        for admission in admissions:
            yield Hello(digest=NO_CONFIRMATION, record=admission)
    yield Hello(digest=roster.digest(node.roster), record=self_record.newest(node))


def discard_pending(host: Host, spec: Spec) -> Done[tuple[str, ...]]:
    """Abandon all unfinished joins, with their keys and any temporary interface."""
    with locked(host), store.locked(host):
        names = host.files.names(host.paths.pending_joins)
        interface = spec.network.wireguard.interface
        in_mesh = store.load(host) is not None
        takes_down = bool(names) and not in_mesh
        host.begin(
            (takes_down, "lower", interface, f"take down {interface} if a join has left it up"),
            *map(join_plan.discard_step, names),
        )
        if takes_down:
            with contextlib.suppress(Refused):  # an interface of another type is not the join's
                host.wireguard.drop_interface(interface)
            host.installation.clear()
        for name in names:
            host.files.remove(host.paths.pending_joins / name)
    return Done(value=names, changed=tuple(f"pending-join/{name} discarded" for name in names))


def _confirm_again(
    host: Host, node: Node, token: Token, pending: PendingJoin | None
) -> Joined | None:
    """Confirm the join of a node that is already in the mesh. None if the token must be used."""
    # A crash can interrupt the storing of the records, before the one that admits the inviter.
    is_unknown = node.view.by_key(token.inviter) is None
    if is_unknown and (pending is None or token.inviter not in node.view.removed):
        return None
    if pending is not None and pending.invite != token.invite:
        return None
    etcd = pending.admitted.etcd if pending and pending.admitted else EtcdPart()
    try:
        return confirm(host, token.inviter, etcd, deadline=Deadline.after(host.clock, TRY_SECONDS))
    except PeerError:
        return None


def _first_contact(
    host: Host, spec: Spec, token: Token, before: Node | None, etcd: EtcdSteps, *, attended: bool
) -> tuple[Admitted, Endpoint | None]:
    """Redeem the token through its temporary tunnel. After a failure, restore the interface.

    Return the inviter's answer, and the endpoint from which the answer came.
    """
    wanted = spec.network.wireguard
    prefix = addressing.prefix_of(token.mesh)
    keys = derive(token.secret, mesh=token.mesh, invite=token.invite, prefix=prefix)
    host_names_lookup.resolve_own(host, spec, prefix)
    with store.locked(host):
        identity = before.identity if before else join_keys.identity_for(host, token)
        if before is None:  # on a member, this could overwrite a join that is not confirmed yet
            join_keys.begin_attempt(host, token)
        request = partial(
            JoinRequest,
            mesh=token.mesh,
            invite=token.invite,
            ed25519=identity.signing.public,
            wireguard=identity.wireguard.public,
            name=create.own_name(host, spec),
            capability=self_record.own_capability(host, spec),
            endpoints=self_record.own_endpoints(host, spec)[: messages.MAX_ENDPOINTS],
            enrolment=etcd.enrolment(identity),
        )
        _use_temporary_key(host, spec, token, keys)
        known = before.view.by_key(token.inviter) if before else None
        if known and known.wireguard and known.wireguard != token.wireguard:
            # This member has missed a rotation of the inviter's key.
            host.wireguard.remove_peer(wanted.interface, known.wireguard)

    def new_request() -> bytes:
        if before is not None:  # A member's sync may have restored the member's own key.
            with store.locked(host):
                _use_temporary_key(host, spec, token, keys)
        body = request(nonce=host.nonce(), time=host.clock.now())
        return messages.seal_request(body, keys, identity.signing)

    try:
        admitted = join_contact.redeem(host, spec, token, keys, new_request, attended=attended)
    except KeelError as error:
        _undo_first_contact(host, spec)
        if before is not None and error.rule == rule_names.JOIN_KEY_REMOVED:
            with store.locked(host):
                host.files.write(host.paths.told_removed, b"")
            raise Refused(
                rule_names.JOIN_KEY_REMOVED, error.summary(), removed.refusal(host).advice
            ) from error
        raise
    peer = join_contact.inviter_peer(host, spec, token)
    heard_at = peer.endpoint if peer else None
    with store.locked(host):
        granted = replace(join_keys.attempt_with(host, token), admitted=admitted, heard_at=heard_at)
        host.files.make_dir(host.paths.pending_join(token.mesh))
        save_pending_join(host, token.mesh, granted)
    return admitted, heard_at


def _use_temporary_key(host: Host, spec: Spec, token: Token, keys: InviteKeys) -> None:
    wanted = spec.network.wireguard
    host.wireguard.raise_interface(
        wanted.interface, port=wanted.port, mtu=wanted.mtu, private=keys.pair.private
    )
    host.wireguard.set_address(wanted.interface, keys.address, addressing.prefix_of(token.mesh))


def _undo_first_contact(host: Host, spec: Spec) -> None:
    with store.locked(host):
        node = store.load(host)
        if node is None:
            host.wireguard.drop_interface(spec.network.wireguard.interface)
            host.installation.clear()
        else:
            tunnel.bring_up(host, spec, node)


def _save_membership(
    host: Host, spec: Spec, token: Token, admitted: Admitted, heard_at: Endpoint | None
) -> Node:
    try:
        records = roster.from_genesis(admitted.genesis, token.mesh)
    except (BadValue, BadSignature, Refused) as error:
        raise PeerError("the inviter", "wrong-genesis", error.summary()) from error
    records = roster.merge(records, admitted.roster).roster
    with store.locked(host):
        before = store.load(host)
        identity = before.identity if before else join_keys.identity_for(host, token)
        is_known = members.view(records).knows(identity.signing.public)
        if before is None:
            root = TrustRoot(key=token.inviter, origin=Origin.JOINED, since=host.clock.now())
            trust = TrustStore(roots=(root,))
        else:
            trust = before.trust
            records = roster.merge(records, before.roster.raws.values()).roster
        if before is None or not (is_known or _keeps_admission(host, before, records, token)):
            records = roster.merge(records, (admitted.admission,)).roster
        node = Node(identity=identity, roster=records, view=members.view(records), trust=trust)
        if node.me is None:
            raise PeerError(
                "the inviter", "not-admitted", "the answer does not make this node a member"
            )
        if before is None:
            own_machine.remember(host)
            store.save_key(host, host.paths.signing_key, identity.signing.seed)
            store.save_key(host, host.paths.wireguard_key, identity.wireguard.private)
        store.adopt_pending_etcd_files(host, token.mesh)
        store.save_trust(host, trust)
        store.save_roster(host, records)
        node = self_record.refresh(host, spec, node)
        last_pass.note_tend(host)
        store.save_genesis(host, admitted.genesis)
        host.channel.close()  # the open connection is from the temporary address
        _replace_inviter_peer(host, spec, token, node, heard_at)
    return node


def _keeps_admission(host: Host, before: Node, records: Roster, token: Token) -> bool:
    """Whether a node that the inviter does not know has another admitter (N3).

    The node then keeps its name too. An unconfirmed node is refused if its name is taken.
    """
    view = members.view(records)
    me = view.by_key(before.key)
    if me is None or me.remover == token.inviter:
        return before.key in view.removed
    if _is_first_join(host, token.mesh) and not view.has_own_name(me):
        host.files.write(host.paths.told_removed, b"")  # No sync then confirms the join.
        raise Refused(
            "join-name",
            f"this node began to join as {me.name}, and another machine has that name by now",
            f"run `keel mesh leave` on this node, and `keel mesh invite --cancel {token.invite}` on"
            " the inviter. Then join with a new invite",
        )
    return True


def _replace_inviter_peer(
    host: Host, spec: Spec, token: Token, node: Node, heard_at: Endpoint | None
) -> None:
    """Drop the invite's preshared key, and keep the endpoint at which the inviter responded.

    The inviter's first published endpoint may be unreachable from this node.
    """
    wanted = spec.network.wireguard
    device = host.wireguard.show(wanted.interface)
    if device is None:  # The machine has restarted since the first contact.
        private = node.identity.wireguard.private
        device = host.wireguard.raise_interface(
            wanted.interface, port=wanted.port, mtu=wanted.mtu, private=private
        )
    # A handshake with this node's own key and the invite's preshared key would fail, and WireGuard
    # would wait five seconds before the next one.
    for peer in (peer for peer in device.peers if peer.has_preshared):
        host.wireguard.remove_peer(device.name, peer.key)
    # Without a keepalive, the peer sends nothing before the interface has this node's own key.
    inviter = WgPeer(
        key=token.wireguard, allowed=token.address, endpoint=heard_at, keepalive_seconds=0
    )
    host.wireguard.set_peer(device.name, inviter)


def _bring_up(host: Host, spec: Spec, node: Node) -> None:
    with store.locked(host):
        host.installation.complete(etcd=self_record.is_capable(host, spec))
        tunnel.bring_up(host, spec, node)
    hosts_file.update(host, spec, node)
    units.start_units(host)


def _say_hello(
    host: Host, node: Node, member: Member, hello: Hello, deadline: Deadline, *, patient: bool
) -> None:
    while True:
        sent = host.clock.now()
        left = max(1.0, deadline.remaining(host.clock))
        timeout = join_contact.ANSWER_SECONDS if patient else left
        try:
            reply = rpc.call(host, node, member, HELLO, hello, HelloAnswer, timeout_seconds=timeout)
            break
        except PeerError as error:
            if error.reason not in rule_names.NO_RESPONSE or deadline.passed(host.clock):
                raise
            host.console.waiting(f"Waiting for {member.display} to confirm the join")
            host.clock.sleep(join_contact.RETRY_SECONDS)
    if node.told_removed:
        host.files.remove(host.paths.told_removed)
    if not clock_check.judge_clock(host).heard:  # otherwise keep the times that a sync collected
        clock_check.save_offsets(host, (reply.time,), asked=sent)
