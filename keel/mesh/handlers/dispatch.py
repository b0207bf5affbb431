"""The server side of the channel: authenticates a request and passes it to its handler.

Invariants:
* Except for a join, no handler runs before the message is authenticated.
* (D1) A removed or blocked member is treated as an unknown sender.
* (D2) A node whose join is not confirmed may send only a hello, besides the join's own request.
* A node that knows that it was removed serves no request about etcd. A node that is catching up
  serves only `reach`, `health` and `log-end` (keel.mesh.node.catch_up).
* A machine that may be a copy serves only questions (keel.mesh.node.own_machine).
* (D3) An inviter exchanges rosters before it answers a join. So an invite that a restore has
  reopened admits nobody while a member with the proof responds (keel.mesh.reconcile.received).
"""

from collections.abc import Callable, Mapping
from ipaddress import IPv6Address

from msgspec import Struct, field

from keel.mesh.channel import exchange, messages, refusals
from keel.mesh.channel.exchange import Hello, HelloAnswer, RosterRequest
from keel.mesh.channel.handler_types import Handler, Request
from keel.mesh.channel.limits import JOINS, QUICK, ConcurrencyLimits
from keel.mesh.etcdmsg import Ask
from keel.mesh.invite.files import load_invites
from keel.mesh.invite.invite_state import Claim, claimed_members
from keel.mesh.invite.messages import EtcdPart
from keel.mesh.lifecycle import invite_cancellation, inviter, join_confirmation
from keel.mesh.membership import roster
from keel.mesh.membership.records import HEALTH, LOG_END, REACH
from keel.mesh.node import catch_up, last_pass, own_machine, self_record, store, units
from keel.mesh.node.store import Node
from keel.mesh.reconcile import received
from keel.mesh.wireguard.tunnel import merge_records
from keel.ports import Host
from keel.results.errors import KeelError, Refused
from keel.spec.model import Spec
from keel.values.types import SigningKey

JOIN = "join"  # etcd's part of a join has its own rate limit.


class Handlers(Struct, frozen=True, kw_only=True):
    """Everything that the channel needs from the etcd code, and the limits of all messages.

    `etcd` has a handler for each kind of message. The functions are etcd's part in a join and in a
    hello.
    """

    etcd: Mapping[str, Handler]
    give_etcd_part: Callable[[Host, Node, Claim], EtcdPart]
    confirming: Callable[[Host, Claim], None]
    joined: Callable[[Host, SigningKey], None]
    own_role: Callable[[Host], str]
    limits: ConcurrencyLimits = field(default_factory=ConcurrencyLimits)

    # The following methods implement inviter.EtcdSteps.

    def part_for(self, host: Host, node: Node, claim: Claim) -> EtcdPart:
        """A node that exceeds the limit still joins. Its tend requests the certificate later."""
        with self.limits.taken(JOIN, claim.ed25519, JOINS, host.clock.monotonic()):
            return self.give_etcd_part(host, node, claim)

    def relay_enrolment(self, host: Host, claim: Claim) -> None:
        self.confirming(host, claim)


def receive(
    host: Host, spec: Spec, handlers: Handlers, path: str, source: IPv6Address, body: bytes
) -> tuple[int, bytes]:
    """Return the answer's HTTP status and body. The body is signed for an authenticated sender."""
    serves: dict[str, type]
    # A member may have the proof that this node was restored (D3).
    if _may_use_restored_invite(host, path, source):
        from keel.mesh.reconcile import sync  # Slow to import, and only needed for a join.

        sync.ask_for_proof(host, spec)
    match path:
        case exchange.JOIN_PATH:
            return 200, inviter.redeem_request(host, spec, source, body, handlers)
        case exchange.HELLO_PATH:
            serves = {exchange.HELLO: Hello}
        case exchange.ROSTER_PATH:
            serves = {exchange.ROSTER: RosterRequest}
        case exchange.ETCD_PATH:
            serves = {kind: handler.body for kind, handler in handlers.etcd.items()}
        case _:
            return 404, refusals.plain("no-such-path", "no such path")
    node = store.require(host)
    sender = _key_of(host, node, source, path)
    try:
        message = messages.authenticate(body, mesh=node.mesh, sender=sender, me=node.key)
    except Refused as refused:
        return 403, refusals.plain(refused.rule, refused.text)
    status = 403
    try:
        parsed = messages.parse_body(message, serves=serves, now=host.clock.now())
        status = 200  # A refusal by the handler has this status too.
        answer = _handle(host, spec, handlers, node, message, parsed)
    except KeelError as error:
        if error.for_others is not None:  # The sender does not get the details, so log them.
            request = f"the {message.kind} request of {node.name_of(message.sender)}"
            host.console.say(f"Failed to serve {request}: {error.summary()}")
            host.console.say(f"hint: {error.remedy()}")
        answer = refusals.refusal_of(error)
    member = node.view.by_key(message.sender)
    if member is None or not member.facts.reads_new_fields:
        answer = messages.without_new_fields(answer)
    pair = node.identity.signing
    return status, messages.answer(message, body, answer, pair=pair, now=host.clock.now())


def _may_use_restored_invite(host: Host, path: str, source: IPv6Address) -> bool:
    """A restore needs no boot, so every join counts. A claim counts only after a boot, because the
    members have the removal of a cancelled claim, which also undoes a confirmed join."""
    if path == exchange.JOIN_PATH:
        return any(state.address == source for state in invite_cancellation.open_invites(host))
    if path != exchange.HELLO_PATH or not catch_up.is_behind(host):
        return False
    claim = claimed_members(load_invites(host), host.clock.now()).get(source)
    return claim is not None and inviter.is_before_boot(host, claim.time)


def _key_of(host: Host, node: Node, source: IPv6Address, path: str) -> SigningKey | None:
    """Return the key that may send from this address to this path (D1, D2)."""
    member = node.view.by_address(source)
    if member is not None and member.key not in node.blocked:
        return member.key
    claim = claimed_members(load_invites(host), host.clock.now()).get(source)
    if claim is None or store.is_denied(node, claim.ed25519):
        return None
    return claim.ed25519 if path == exchange.HELLO_PATH else None


def _handle(
    host: Host, spec: Spec, handlers: Handlers, node: Node, message: messages.Message, body: object
) -> object:
    kind, sender = message.kind, message.sender
    bound = handlers.etcd[kind].bound if kind in handlers.etcd else QUICK
    with handlers.limits.taken(kind, sender, bound, host.clock.monotonic()):
        if isinstance(body, Hello):
            return _hello(host, spec, handlers, sender, body)
        if isinstance(body, RosterRequest):
            if body.records:
                node, _ = received.merge(host, spec, body.records, sender)
            return exchange.reply_to(node.roster, body)
        member = next(member for member in node.view.members if member.key == sender)
        # These three answers do not depend on an up-to-date roster. A request to itself does not
        # show that this node can now sync.
        if kind not in (REACH, HEALTH, LOG_END) and sender != node.key:
            catch_up.refuse_while_behind(host, member.display)
        if node.is_removed:
            raise Refused(
                "node-removed",
                f"{node.name} was removed from the mesh",
                f"run `keel mesh sync` on {member.display} to update its list of members",
            )
        if not (isinstance(body, Ask) or handlers.etcd[kind].only_reads):
            own_machine.refuse_request(host, node)
        request = Request(host=host, spec=spec, node=node, member=member, body=body)
        return handlers.etcd[kind].handle(request)


def _hello(
    host: Host, spec: Spec, handlers: Handlers, sender: SigningKey, body: Hello
) -> HelloAnswer:
    """A joining node confirms its join with a hello. A member's hello may carry a self record.

    An ordinary ping takes no lock, because a pass that waits for a hanging disk holds the lock.
    """
    claims = claimed_members(load_invites(host), host.clock.now()).values()
    is_joining = any(claim.ed25519 == sender for claim in claims)
    if is_joining:
        if join_confirmation.receive(host, spec, sender, body, handlers):
            handlers.joined(host, sender)
            units.trigger_sync(host)
    elif body.record is not None and body.record not in store.require(host).roster.raws.values():
        merge_records(host, spec, (body.record,), sender)
    capable = self_record.is_capable(host, spec)
    return HelloAnswer(
        digest=roster.digest(store.require(host).roster),
        etcd=handlers.own_role(host),
        tend_silent_seconds=last_pass.silent_seconds(host) if capable else None,
    )
