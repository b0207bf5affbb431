"""`keel mesh join`: the new node's side, from a token to a confirmed member.

1. Make the keys. Every later try on the same mesh uses them again.
2. Ask the inviter, inside WireGuard, with the temporary key and address of the token.
3. Store the membership, and bring the interface up with the node's own key.
4. Confirm with a hello, and delete the pending join.

After an interruption the same command goes on. From step 4 on, the sync does too.
"""

import contextlib
from contextlib import AbstractContextManager
from datetime import datetime
from functools import partial
from typing import Protocol

from msgspec import Struct

from keel.errors import BadSignature, BadValue, KeelError, PeerError, Refused
from keel.mesh.channel import rpc
from keel.mesh.channel.exchange import HELLO, JOIN_PATH, Hello, HelloAnswer
from keel.mesh.invite import messages
from keel.mesh.invite.files import PendingJoin, load_pending_join, save_pending_join
from keel.mesh.invite.messages import Admitted, EtcdPart, JoinRequest
from keel.mesh.invite.token import InviteKeys, Token, derive
from keel.mesh.lifecycle import create, join_plan
from keel.mesh.membership import addressing, members, roster
from keel.mesh.membership.members import Member
from keel.mesh.membership.trust_store import Origin, TrustRoot, TrustStore
from keel.mesh.node import clock_check, last_pass, removed, self_record, store, units
from keel.mesh.node.store import Identity, Node
from keel.mesh.wireguard import tunnel, wgconf
from keel.outcome import Done
from keel.ports import Deadline, Host, WgDevice, WgPeer
from keel.spec.model import Spec
from keel.types import MeshId, SigningKey

FIRST_CONTACT_SECONDS = 60.0
"""Twelve handshakes of WireGuard's, five seconds each: enough on any link that works at all."""
TRY_SECONDS = 15.0
CONFIRM_SECONDS = 60.0
RETRY_SECONDS = 1.0
KEY_REMOVED = "join-key-removed"


class EtcdSteps(Protocol):
    """What etcd adds to a join, on the new node. The join knows nothing else about etcd."""

    def enrolment(self, identity: Identity) -> bytes | None:
        """The certificate request to send to the inviter, or None if this node cannot run etcd."""

    def before_confirmation(self, node: Node, part: EtcdPart) -> None:
        """Prepare etcd, because the other members may wait for it afterwards. Never fails."""


class Joined(Struct, frozen=True, kw_only=True):
    node: Node
    inviter: Member
    etcd: EtcdPart


def join(host: Host, spec: Spec, token: Token, etcd: EtcdSteps, *, discard: bool) -> Done[Joined]:
    with locked(host):
        with store.locked(host):
            before = store.load(host)
            others = join_plan.check(host, before, token, discard=discard)
            host.begin(join_plan.plan(host, spec, token, before, others))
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
        else:
            admitted = _first_contact(host, spec, token, before, etcd)
        node = _save_membership(host, spec, token, admitted)
        _bring_up(host, spec, node)
        etcd.before_confirmation(node, admitted.etcd)
        deadline = Deadline.after(host.clock, CONFIRM_SECONDS)
        joined = confirm(host, token.inviter, admitted.etcd, deadline=deadline)
        return Done(value=joined, changed=(f"member/{node.address} joined",))


def locked(host: Host) -> AbstractContextManager[None]:
    """Held throughout a join: another join, or a leave, would take its interface away."""
    return host.locks.hold(host.paths.join_lock, what="a join of this node")


def confirm(host: Host, inviter: SigningKey, etcd: EtcdPart, *, deadline: Deadline) -> Joined:
    """Say hello to the inviter until it answers, which ends the pending join."""
    node = store.require(host)
    member = node.view.by_key(inviter)
    if member is None:
        raise Refused(
            "inviter-removed",
            "the inviter is no live member of this mesh any more",
            "`keel mesh leave` on this node, then join with another member's invite",
        )
    _say_hello(host, node, member, deadline)
    with store.locked(host):
        host.files.remove(host.paths.pending_join(node.mesh))
    return Joined(node=node, inviter=member, etcd=etcd)


def discard_pending(host: Host, spec: Spec) -> Done[tuple[str, ...]]:
    """Give up all unfinished joins, with their keys and any temporary interface."""
    with locked(host), store.locked(host):
        names = host.files.names(host.paths.pending_joins)
        interface, alone = spec.network.wireguard.interface, store.load(host) is None
        host.begin(
            (bool(names) and alone, "lower", interface, "that of a join that was cut off"),
            *((True, "discard-pending", name, "its keys go with it") for name in names),
        )
        if names and alone:
            with contextlib.suppress(Refused):  # not a WireGuard interface, so not the join's
                host.wireguard.drop_interface(interface)
            host.installation.clear()
        for name in names:
            host.files.remove(host.paths.pending_joins / name)
    return Done(value=names, changed=tuple(f"pending-join/{name} discarded" for name in names))


def _confirm_again(
    host: Host, node: Node, token: Token, pending: PendingJoin | None
) -> Joined | None:
    """For a node that is in the mesh already. None if it has to redeem the token all the same."""
    if pending is None and node.view.by_key(token.inviter) is None:
        return None
    if pending is not None and pending.invite != token.invite:
        return None
    etcd = pending.admitted.etcd if pending and pending.admitted else EtcdPart()
    try:
        return confirm(host, token.inviter, etcd, deadline=Deadline.after(host.clock, TRY_SECONDS))
    except PeerError:
        return None


def _first_contact(
    host: Host, spec: Spec, token: Token, before: Node | None, etcd: EtcdSteps
) -> Admitted:
    """Redeem the token over its temporary tunnel; the machine is as before after a refusal."""
    wanted, prefix = spec.network.wireguard, addressing.prefix_of(token.mesh)
    keys = derive(token.secret, mesh=token.mesh, invite=token.invite, prefix=prefix)
    with store.locked(host):
        identity = _identity(host, token.mesh, before)
        if before is None:  # on a member this could overwrite an open confirmation
            pending = PendingJoin(invite=token.invite, inviter=token.inviter)
            save_pending_join(host, token.mesh, pending)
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
        host.wireguard.raise_interface(
            wanted.interface, port=wanted.port, mtu=wanted.mtu, private=keys.pair.private
        )
        host.wireguard.set_address(wanted.interface, keys.address, prefix)
    try:
        admitted = _redeem(host, spec, token, keys, identity, request)
    except KeelError as error:
        _undo_first_contact(host, spec)
        if before is not None and error.rule == KEY_REMOVED:
            with store.locked(host):
                host.files.write(host.paths.told_removed, b"")
            raise Refused(KEY_REMOVED, error.summary(), removed.refusal(host).remedy()) from error
        raise
    with store.locked(host):
        granted = PendingJoin(invite=token.invite, inviter=token.inviter, admitted=admitted)
        host.files.make_dir(host.paths.pending_join(token.mesh))
        save_pending_join(host, token.mesh, granted)
    return admitted


def _identity(host: Host, mesh: MeshId, before: Node | None) -> Identity:
    """A member's own keys, or those of an earlier try, or new ones."""
    if before is not None:
        return before.identity
    directory = host.paths.pending_join(mesh)
    return store.make_identity(host, directory / "signing.key", directory / "wireguard.key")


def _undo_first_contact(host: Host, spec: Spec) -> None:
    with store.locked(host):
        node = store.load(host)
        if node is None:
            host.wireguard.drop_interface(spec.network.wireguard.interface)
            host.installation.clear()
        else:
            tunnel.bring_up(host, spec, node)


def _redeem(
    host: Host,
    spec: Spec,
    token: Token,
    keys: InviteKeys,
    identity: Identity,
    new_request: partial[JoinRequest],
) -> Admitted:
    deadline, since = Deadline.after(host.clock, FIRST_CONTACT_SECONDS), host.clock.now()
    prefix = addressing.prefix_of(token.mesh)
    # Packets for an endpoint inside the mesh would be routed into the tunnel itself.
    endpoints = [endpoint for endpoint in token.endpoints if endpoint.host not in prefix]
    tries, shut = 0, False
    while not deadline.passed(host.clock):
        endpoint = endpoints[tries % len(endpoints)] if endpoints else None
        left = f"{deadline.remaining(host.clock):.0f} s left"
        host.console.waiting(f"asking the inviter at {endpoint}, {left}")
        peer = WgPeer(
            key=token.wireguard,
            allowed=token.address,
            endpoint=endpoint,
            keepalive_seconds=spec.network.wireguard.keepalive,
            preshared=keys.preshared,
        )
        host.wireguard.set_peer(spec.network.wireguard.interface, peer)
        tries += 1
        body = new_request(nonce=host.nonce(), time=host.clock.now())
        request = messages.seal_request(body, keys, identity.signing)
        timeout = _try_seconds(host, deadline)
        try:
            raw = host.channel.post(token.address, JOIN_PATH, request, timeout_seconds=timeout)
        except PeerError as error:
            shut = error.shut
            host.clock.sleep(RETRY_SECONDS)
            continue
        return messages.open_answer(raw, keys, inviter=token.inviter, request=request)
    device = host.wireguard.show(spec.network.wireguard.interface)
    raise _no_answer(token, device, since=since, shut=shut)


def _save_membership(host: Host, spec: Spec, token: Token, admitted: Admitted) -> Node:
    try:
        records = roster.from_genesis(admitted.genesis, token.mesh)
    except (BadValue, BadSignature, Refused) as error:
        raise PeerError("the inviter", "wrong-genesis", error.summary()) from error
    records = roster.merge(records, (*admitted.roster, admitted.admission)).roster
    with store.locked(host):
        before = store.load(host)
        identity = _identity(host, token.mesh, before)
        if before is None:
            root = TrustRoot(key=token.inviter, origin=Origin.JOINED, since=host.clock.now())
            trust = TrustStore(roots=(root,))
        else:
            trust = before.trust
            records = roster.merge(records, before.roster.raws.values()).roster
        node = Node(identity=identity, roster=records, view=members.view(records), trust=trust)
        if node.me is None:
            raise PeerError("the inviter", "not-admitted", "its answer does not admit this node")
        store.adopt_pending_keys(host, token.mesh)
        store.save_trust(host, trust)
        store.save_roster(host, records)
        node = self_record.refresh(host, spec, node)
        last_pass.note_tend(host)
        store.save_genesis(host, admitted.genesis)
        # The connection is from the temporary address. And a handshake with this node's own key
        # and the old preshared key would fail, and cost WireGuard five seconds.
        host.channel.close()
        if device := host.wireguard.show(spec.network.wireguard.interface):
            for peer in (peer for peer in device.peers if peer.has_preshared):
                host.wireguard.remove_peer(device.name, peer.key)
    return node


def _bring_up(host: Host, spec: Spec, node: Node) -> None:
    with store.locked(host):
        host.installation.complete(etcd=self_record.is_capable(host, spec))
        tunnel.bring_up(host, spec, node)
    units.start_units(host)


def _say_hello(host: Host, node: Node, member: Member, deadline: Deadline) -> None:
    hello = Hello(digest=roster.digest(node.roster), record=self_record.newest(node))
    while True:
        sent, timeout = host.clock.now(), _try_seconds(host, deadline)
        try:
            reply = rpc.call(host, node, member, HELLO, hello, HelloAnswer, timeout_seconds=timeout)
            break
        except PeerError as error:
            if error.reason not in ("unreachable", "timeout") or deadline.passed(host.clock):
                raise
            host.console.waiting(f"waiting for {member.display} to confirm")
            host.clock.sleep(RETRY_SECONDS)
    if node.told_removed:
        host.files.remove(host.paths.told_removed)
    if not clock_check.judge_clock(host).heard:  # else a sync has the times of more members
        clock_check.save_offsets(host, (reply.time,), asked=sent)


def _try_seconds(host: Host, deadline: Deadline) -> float:
    return min(TRY_SECONDS, max(1.0, deadline.remaining(host.clock)))


def _no_answer(token: Token, device: WgDevice | None, *, since: datetime, shut: bool) -> PeerError:
    """Tell the likely cause. A handshake before `since` is that of an earlier, interrupted join."""
    peer = wgconf.find_peer(device, token.wireguard)
    handshake = peer.latest_handshake if peer else None
    if handshake is None or handshake < since.replace(microsecond=0):  # `wg` has whole seconds
        remedy = (
            "one of three: its UDP port cannot be reached from here, this token is not its (a wrong"
            " secret or key is met with silence, and so is one that was used or ended a day ago),"
            " or keel is not running there; look at `keel mesh invite --list` and `keel mesh"
            " status` there, then run this again"
        )
    elif shut:
        remedy = (
            "WireGuard there answered, and a firewall there drops what comes in through it: `ufw"
            " allow in on keel0` there lets it in, and docs/install.md has the lines for others;"
            " then run this again"
        )
    else:
        remedy = (
            "WireGuard there answered, so port and token are right: its channel does not listen"
            " (`keel mesh status` there), or the network between carries no full packets"
            f" ({wgconf.FULL_PACKET} bytes); then run this again"
        )
    endpoints = " or ".join(map(str, token.endpoints))
    text = f"no answer from {endpoints} in {FIRST_CONTACT_SECONDS:.0f} s"
    return PeerError("the inviter", "no-answer", text, remedy=remedy)
