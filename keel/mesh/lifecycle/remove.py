"""`keel mesh remove`: a member out of WireGuard and channel, and out of the roster where it may be.

Owns the order: the peer goes under a network window; only once that is confirmed is anything
signed; then it is told; then etcd's part. Decides nothing: keel.mesh.lifecycle.removalpolicy does.

(V1) What the window guards is this node's own peer. Everywhere else the peer goes when the record
     comes, so nothing is signed that might still be undone.
(V2) Signed and blocked before the window's record ends: a kill in between leaves the member out,
     and nothing is signed twice.
"""

from __future__ import annotations

from ipaddress import IPv6Address

from msgspec import Struct, field
from msgspec.structs import replace

from keel.errors import Refused
from keel.mesh.channel import broadcast
from keel.mesh.etcdcluster import memberremoval
from keel.mesh.etcdcluster.memberremoval import Enforced
from keel.mesh.etcdcluster.quorumpolicy import Override
from keel.mesh.etcdmsg import savereceived
from keel.mesh.etcdstate import signer
from keel.mesh.etcdstate.state import State
from keel.mesh.lifecycle import removalpolicy
from keel.mesh.lifecycle.removalpolicy import Mode, RemovalView
from keel.mesh.membership import members, recordbuilder
from keel.mesh.membership.members import Member
from keel.mesh.membership.recordbuilder import Right
from keel.mesh.membership.records import Admission, Genesis, Vote
from keel.mesh.membership.truststore import with_block
from keel.mesh.node import store
from keel.mesh.node.pendingchange import Means, PeerRemoval, PendingChange
from keel.mesh.node.removed import refuse_removed
from keel.mesh.node.store import Node, others
from keel.mesh.wireguard import commitconfirm
from keel.outcome import Done, Incomplete, Plan
from keel.ports import Host
from keel.spec.model import Spec
from keel.types import SigningKey

BLOCKED = "removed by `keel mesh remove`"
VOTED = "voted out by `keel mesh remove`"


class Removed(Struct, frozen=True, kw_only=True):
    """What became of it. `counts`: it is no member any more for anybody who has the records;
    `votes` is the count, where votes are what it goes by; `etcd`: what its etcd member does;
    `enforced`: what holds in etcd now, and what does not yet; `admitter`: who may remove for all
    what is only blocked here."""

    name: str
    address: IPv6Address
    means: Means
    counts: bool
    votes: str = ""
    told: tuple[str, ...] = ()
    not_told: tuple[str, ...] = ()
    etcd: str = ""
    enforced: Enforced = field(default_factory=Enforced)
    admitter: str = ""


def remove(
    host: Host,
    spec: Spec,
    text: str,
    mode: Mode,
    *,
    typed: str | None = None,
    consent: Override | None = None,
) -> Done[Removed] | Incomplete[PendingChange]:
    """The member gone, or an open window that only the operator may confirm. `typed`: its name,
    given once more, which a lost one needs, and a consent. Refused by rule, with nothing
    changed."""
    node = store.require(host)
    refuse_removed(host, node)
    gone = _gone(node, text)
    if gone is not None:
        return Done(value=gone)
    member = members.find(node.view, text)
    view = _observe(host, node, member, mode)
    means = removalpolicy.decide(view, mode)
    removing = PeerRemoval(
        subject=member.key, name=member.display, address=member.address, means=means
    )
    _say_cost(host, view)
    if (mode is Mode.LOST or consent not in (None, Override())) and not host.dry_run:
        removalpolicy.refuse_slip(member.display, typed)
    if removalpolicy.is_done(view, means):
        return Done(value=_removed(node, removing))
    option = "" if mode is Mode.PLAIN else f"--{mode.value} "
    commitconfirm.refuse_pending(host)
    for told in memberremoval.check_removal(  # before the window opens
        host,
        node,
        member,
        consent,
        command=f"keel mesh remove {option}{member.display}",
        means=means,
    ):
        host.console.say(told)
    host.begin(removalpolicy.plan(view, means))
    if view.blocked:  # its peer is gone already
        with commitconfirm.changing(host) as node:
            node, records = _settle(host, node, removing)
        return _spread(host, node, removing, records)
    return _under_window(host, spec, removing)


def _under_window(
    host: Host, spec: Spec, removing: PeerRemoval
) -> Done[Removed] | Incomplete[PendingChange]:
    def still(at: Node) -> PeerRemoval:
        members.find(at.view, removing.subject)  # Refused when it went meanwhile
        return removing

    try:
        found = commitconfirm.change(host, spec, still)
    except Refused:
        gone = _gone(store.require(host), removing.subject)
        if gone is None:
            raise
        return Done(value=gone)  # another's removal came, or the operator's word, meanwhile
    if isinstance(found, Incomplete):
        return found
    return carry_out(host, spec, found, removing)


def carry_out(host: Host, spec: Spec, found: PendingChange, removing: PeerRemoval) -> Done[Removed]:
    """What follows from a confirmed removal (V2)."""
    with commitconfirm.committing(host, spec, found) as node:
        node, records = _settle(host, node, removing)
    return _spread(host, node, removing, records)


def plan_confirmed(host: Host, removing: PeerRemoval) -> Plan:
    node = store.require(host)
    member = node.view.by_key(removing.subject)
    if member is None:  # signed already, and told once more
        why = "it is removed, and they hear it again"
        return Plan.of((True, removalpolicy.TELL, removing.name, why))
    view = _observe(host, node, member, Mode.PLAIN)
    lost = removing.means is Means.REMOVAL and view.right is Right.NONE
    means = Means.BLOCK if lost else removing.means
    return removalpolicy.following(view, means)


def _say_cost(host: Host, view: RemovalView) -> None:
    if view.is_holder:
        host.console.say(
            f"{view.name} is the signer: nobody else can grant, renew or revoke a certificate of"
            " etcd's, which ends with the first of them; if its disk can be read, put that into"
            " another machine instead"
        )


def _observe(host: Host, node: Node, member: Member, mode: Mode) -> RemovalView:
    answers = mode is Mode.LOST and bool(broadcast.answered(broadcast.ping(host, node, (member,))))
    record = savereceived.current_record(State(host))
    return RemovalView(
        is_self=member.key == node.key,
        name=member.display,
        right=recordbuilder.right_to_remove(node.roster, node.key, member.key),
        is_holder=signer.signer_of(State(host, node)) == member.key,
        answers=answers,
        blocked=member.key in node.blocked,
        voted=_own_vote(node, member.key) is not None,
        listed=record is not None and member.address in record.members,
        admitter=_admitter(node, member.key),
    )


def _settle(host: Host, node: Node, removing: PeerRemoval) -> tuple[Node, tuple[bytes, ...]]:
    """Sign and block what is not yet; the node then, and the records to tell. What a right would
    have signed is a block when the right is gone. Hold the lock."""
    subject, means = removing.subject, removing.means
    if subject in node.view.removed:
        return node, tuple(node.roster.raws[record] for record in node.view.removed[subject])
    live = node.view.by_key(node.key) is not None
    right = recordbuilder.right_to_remove(node.roster, node.key, subject)
    if means is Means.REMOVAL and live and right is not Right.NONE:
        return store.sign(host, node, recordbuilder.new_removal, subject)
    why = VOTED if means is Means.VOTE else BLOCKED
    store.save_trust(host, with_block(node.trust, subject, why=why, now=host.clock.now()))
    node = store.require(host)
    own = _own_vote(node, subject)
    if means is not Means.VOTE or not live:
        return node, ()
    if own is not None:
        return node, (own,)
    return store.sign(host, node, recordbuilder.new_vote, subject)


def _spread(
    host: Host, node: Node, removing: PeerRemoval, records: tuple[bytes, ...]
) -> Done[Removed]:
    """Tell whoever answers; a block is nobody else's business."""
    told, not_told = (
        broadcast.push_records(host, node, others(node), records) if records else ((), ())
    )
    found = _removed(node, removing)
    enforced = memberremoval.finish_removal(host, node, removing.subject, removing.name)
    record = savereceived.current_record(State(host))
    stays = not found.counts and record is not None and removing.address in record.members
    found = replace(
        found,
        told=told,
        not_told=not_told,
        etcd=ETCD_STAYS if stays else "",
        enforced=enforced,
    )
    return Done(value=found, changed=(f"member/{found.name} {_DONE[found.means]}",))


def _removed(node: Node, removing: PeerRemoval) -> Removed:
    """What the records come to now; a right that was lost meanwhile left a block."""
    subject, means = removing.subject, removing.means
    counts = subject in node.view.removed
    votes = removalpolicy.count_text(node.view.tallies.get(subject)) if means is Means.VOTE else ""
    return Removed(
        name=removing.name,
        address=removing.address,
        means=Means.BLOCK if means is Means.REMOVAL and not counts else means,
        counts=counts,
        votes=votes,
        admitter=_admitter(node, subject),
    )


def _admitter(node: Node, subject: SigningKey) -> str:
    """What the member is called that may remove it as its admitter; empty when none lives."""
    member = node.view.by_key(subject)
    admitter = node.view.by_key(member.remover) if member and member.remover else None
    return admitter.display if admitter else ""


def _gone(node: Node, text: str) -> Removed | None:
    """A former member by that name, address or key, when no live one is meant by it."""
    if any(text in (m.display, m.key, m.address.compressed, *m.names) for m in node.view.members):
        return None
    founding = node.roster.founding
    bodies = (founding.genesis, *(entry.body for entry in node.roster.entries.values()))
    for one in bodies:
        if isinstance(one, Admission | Genesis) and one.ed25519 in node.view.removed:
            key, name, address = one.ed25519, one.name, founding.address_of(one.ed25519)
            if text in (name, key, address.compressed):
                gone = PeerRemoval(subject=key, name=name, address=address, means=Means.REMOVAL)
                return _removed(node, gone)
    return None


def _own_vote(node: Node, subject: SigningKey) -> bytes | None:
    return next(
        (
            entry.raw
            for entry in node.roster.entries.values()
            if isinstance(entry.body, Vote)
            and (entry.signer, entry.body.subject) == (node.key, subject)
        ),
        None,
    )


ETCD_STAYS = "it stays a member of etcd, which counts it: this removal is local"

_DONE = {
    Means.REMOVAL: "removed",
    Means.VOTE: "blocked here, and voted on",
    Means.BLOCK: "blocked here",
}
