"""`keel mesh etcd form`: the cluster formed by hand, on a mesh that has none.

Owns the look and the doing. What is to be done, or why nothing is, says
keel.mesh.etcdform.formplan. The tend's lock is held throughout, so that no pass of the tend decides
anything meanwhile.

Rules:
(O1) Every member is asked first. What changes after that is refused by the member that it concerns,
     and the same command goes on from whatever it finds.
(O2) While this node's own reservation lies there, its root counts as one that a form has yet to
     give to somebody.
(O3) The first refusal of a reservation releases all; a root that no other member trusts is moved
     aside when another one won, `roots` last: that it is gone says that the moving is through.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from ipaddress import IPv6Address

from msgspec import Struct
from msgspec.structs import replace

from keel.errors import KeelError, LockHeld, PeerError, Refused
from keel.mesh.channel import broadcast, rpc
from keel.mesh.channel.messages import Answered
from keel.mesh.etcdca import enrol, healthprobe, signing
from keel.mesh.etcdcluster import memberlist
from keel.mesh.etcdconf import localstatus
from keel.mesh.etcdform import formplan, measure, preflight
from keel.mesh.etcdform.formplan import Action, FormView, Peer
from keel.mesh.etcdform.preflight import Check
from keel.mesh.etcdmsg import PROBE_SECONDS, Ask, Grant, ProbeAnswer, TakeGrant
from keel.mesh.etcdmsg.formmessages import (
    ENROLLED,
    ENROLMENT,
    RESERVE,
    EnrolledAnswer,
    EnrolmentAnswer,
    Reserve,
    ReserveAnswer,
)
from keel.mesh.etcdpki import certs
from keel.mesh.etcdpki.ledger import Ledger, first_granted, granted_to
from keel.mesh.etcdstate import Reservation, Stage, files, reservationfile
from keel.mesh.etcdstate.bootstraps import standing_attempt
from keel.mesh.etcdstate.signer import is_told, lost_refusal, signer_of
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.members import Member, find
from keel.mesh.node import selfrecord, specfile, store
from keel.mesh.node.clockcheck import refuse_wrong_clock
from keel.mesh.node.removed import refuse_removed
from keel.mesh.node.store import Node, others
from keel.mesh.reconcile import tend
from keel.mesh.wireguard.wgconf import FULL_PACKET
from keel.outcome import Done, Incomplete, Plan, Result
from keel.ports import Host
from keel.types import Capability, Fingerprint, SigningKey
from keel.unitnames import SYNC_UNIT

ON = "run `keel mesh etcd form` again; it goes on where it stopped"
NARROW = "narrow"
ONLY_SMALL = f"it answers small messages, and full packets ({FULL_PACKET} bytes) do not pass"
TO_MOVE = ("intermediate", "leaf", "trust.pem", "crl.der", "holder", "grants.jsonl", "roots")
"""What hangs on a root, itself last (O3)."""


class Preview(Struct, frozen=True, kw_only=True):
    """What a dry run shows: the Plan or the refusal, and what was measured either way."""

    plan: Plan | None
    refusal: Refused | None
    checks: tuple[Check, ...]


def preview(host: Host, *, without: Sequence[str] = ()) -> Preview:
    """The dry run: what form would do now, or why not; and every capable member that answers is
    measured. Changes nothing."""
    view, named = _observe(host, without)
    wanted = [named[one.name] for one in view.peers if formplan.is_capable(one)]
    silent = [preflight.unheard(one.name, one.why) for one in formplan.silent(view)]
    found = (*measure.examine(host, specfile.load(host), store.require(host), wanted), *silent)
    try:
        return Preview(plan=formplan.decide(view), refusal=None, checks=found)
    except Refused as refusal:
        return Preview(plan=None, refusal=refusal, checks=found)


def form(host: Host, *, without: Sequence[str] = ()) -> Done[Plan] | Incomplete[Plan]:
    """The cluster formed, or on its way; on a formed one the ready members in line for it. `value`
    has who waits. Refused by forming's rules, with nothing changed; run again it goes on."""
    with store.between_passes(host):
        outcome = _form(host, without)
    if isinstance(outcome, Incomplete):
        return outcome
    try:
        duties = tend.tend(host)
    except LockHeld:
        return outcome  # a pass that was kicked meanwhile does the same
    said = tuple(d.text for d in duties if d.result is Result.DONE)
    return replace(outcome, changed=(*outcome.changed, *said))


def _form(host: Host, without: Sequence[str]) -> Done[Plan] | Incomplete[Plan]:
    """All that has to be before the bootstrap, which is no act of a form's own: the tend begins
    it."""
    view, named = _observe(host, without)
    node = store.require(host)
    try:
        plan = formplan.decide(view)
    except Refused as refusal:
        if refusal.rule == "form-lost":
            _undo(host)
        raise
    due = {
        action: [step.subject for step in plan.steps if step.action == action] for action in Action
    }
    changed: list[str] = []

    def note(text: str) -> None:
        host.console.say(f"etcd: {text}")
        changed.append(text)

    if due[Action.RESERVE]:
        _reserve(host, node, due[Action.RESERVE], named)
        note(f"reserved {', '.join(due[Action.RESERVE])}")
    if due[Action.MAKE_ROOT]:
        _make_root(host)
        note("etcd/root g1 created")
    if due[Action.GRANT_SELF]:
        enrol.grant_oneself(host, store.require(host))
        note("this node has its own certificate")
    failed = _enrol(host, [named[name] for name in due[Action.ENROL]])
    if enrolled := [name for name in due[Action.ENROL] if name not in failed]:
        note(f"enrolled {', '.join(enrolled)}")
    left = Plan(waiting=plan.waiting)
    if failed:
        missing = tuple(f"{name}: {_said(error)}" for name, error in failed.items())
        return Incomplete(value=left, missing=missing, remedy=ON)
    reserved = [named[name] for name in due[Action.RESERVE] if name in named]
    _release(host, node, reserved, through=True)
    return Done(value=left, changed=tuple(changed))


def _reserve(host: Host, node: Node, names: Sequence[str], named: Mapping[str, Member]) -> None:
    """One after another in order of address; the first refusal releases all (O3)."""
    asked: list[Member] = []
    for name in names:
        host.console.waiting(f"reserving {name}")
        try:
            if name in named:
                asked.append(named[name])  # also when only its answer is lost
                rpc.call(host, node, named[name], RESERVE, Reserve(), ReserveAnswer)
            else:
                with store.locked(host, "the mesh"):
                    reservationfile.reserve(host, specfile.load(host), node, node.key)
        except (Refused, PeerError) as error:
            _release(host, node, asked, through=False)
            if isinstance(error, PeerError) and error.reason in ("unreachable", "timeout"):
                raise Refused(
                    "form-silent",
                    error.summary(),
                    f"bring {name} back, or form without it: --without {name}",
                ) from error
            rule = error.rule if isinstance(error, Refused) else error.reason
            raise Refused(rule, f"{name}: {_said(error)}", error.remedy()) from error


def _release(host: Host, node: Node, reserved: Iterable[Member], *, through: bool) -> None:
    """Whoever was asked is told; who misses it is free in ten minutes. This node's own stays while
    a root hangs on it, unless the form is through (O2)."""
    asked = dict.fromkeys(reserved, Reserve(release=True))
    rpc.call_all(host, node, asked, RESERVE, ReserveAnswer, timeout_seconds=PROBE_SECONDS)
    if through or State(host).authority is None:
        with store.locked(host, "the mesh"):
            reservationfile.release(host, node.key)


def _undo(host: Host) -> None:
    """This node's root, which no other member trusts, out of the way (O3)."""
    with store.locked(host, "the mesh"):
        node = store.require(host)
        stamp = host.clock.now().strftime("%Y%m%dT%H%M%SZ")
        place = host.paths.left / f"{node.mesh}-etcd-{stamp}"
        host.files.make_dir(place)
        for name in TO_MOVE:
            if host.files.exists(host.paths.etcd / name):
                host.files.rename(host.paths.etcd / name, place / name)
        reservationfile.release(host, node.key)
    host.console.say(f"etcd: moved this node's unused root to {place}")


def _make_root(host: Host) -> None:
    """Made and told to the roster under one lock, so that it is known or not there."""
    with store.locked(host, "the mesh"):
        node = store.require(host)
        signing.make_root(host, node)
        statement = files.load_signer_statement(host) or b""
        store.merge_into(host, node, (statement,))
    host.units.start(SYNC_UNIT, block=False)


def _enrol(host: Host, wanted: Sequence[Member]) -> dict[str, KeelError]:
    """Each member's own request, granted and sent back; who failed, by name, and why."""
    if not wanted:
        return {}
    node = store.require(host)
    host.console.waiting(f"enrolling {', '.join(one.display for one in wanted)}")
    questions = dict.fromkeys(wanted, Ask())
    failed: dict[str, KeelError] = {}
    grants: dict[Member, TakeGrant] = {}
    for member, heard in rpc.call_all(host, node, questions, ENROLMENT, EnrolmentAnswer).items():
        try:
            grants[member] = TakeGrant(grant=_grant(host, heard))
        except KeelError as error:
            failed[member.display] = error
    for member, answer in rpc.call_all(host, node, grants, ENROLLED, EnrolledAnswer).items():
        if isinstance(answer, KeelError):
            failed[member.display] = answer
    return failed


def _grant(host: Host, heard: Answered[EnrolmentAnswer] | KeelError) -> Grant:
    if isinstance(heard, KeelError):
        raise heard
    with store.locked(host, "the mesh"):
        node, _ = store.merge_held(host, store.require(host), (heard.body.record,))
        return signing.grant(host, node, heard.body.enrolment)


def _said(error: KeelError) -> str:
    """Why, without the member's name, which stands before it."""
    return error.text if isinstance(error, PeerError) else error.summary()


def _observe(host: Host, without: Sequence[str]) -> tuple[FormView, Mapping[str, Member]]:
    """Every member's word, beside what this node knows; and who is meant by a step's subject."""
    node = store.require(host)
    refuse_removed(host, node)
    refuse_wrong_clock(host)
    left_out = frozenset(find(node.view, name).key for name in without)
    members = sorted(others(node), key=lambda one: one.display)
    if members:
        host.console.waiting(f"asking {', '.join(one.display for one in members)}")
    heard = dict(healthprobe.ask(host, node, members))
    for member in _narrow(host, node, heard, left_out):
        heard[member] = PeerError(member.display, NARROW, ONLY_SMALL)
    ledger = files.load_ledger(host)
    peers = tuple(_peer(ledger, member, heard[member]) for member in members)
    return _view(host, node, peers, left_out), {one.display: one for one in members}


def _narrow(
    host: Host,
    node: Node,
    heard: Mapping[Member, Answered[ProbeAnswer] | KeelError],
    without: frozenset[SigningKey],
) -> tuple[Member, ...]:
    """Who answers small messages only: whatever it said now, no further step gets through."""
    said = [one for one, answer in heard.items() if isinstance(answer, Answered)]
    full = broadcast.answered(broadcast.ping(host, node, said, full=True)) if said else ()
    silent = [
        one
        for one, answer in heard.items()
        if one not in full
        and one.key not in without
        and (one in said or broadcast.time_answered(answer) is None)
    ]
    return tuple(broadcast.small_only(host, node, silent))


def _peer(ledger: Ledger, member: Member, heard: Answered[ProbeAnswer] | KeelError) -> Peer:
    return Peer(
        name=member.display,
        key=member.key,
        address=member.address,
        capable=member.capability is Capability.ETCD,
        said=member.said is not None,
        answer=heard.body if isinstance(heard, Answered) else None,
        why=heard.text if isinstance(heard, PeerError) else "no answer",
        granted=frozenset(
            line.serial for line in granted_to(ledger, member.key) if line.serial is not None
        ),
        granted_since=first_granted(ledger, member.key),
    )


def _view(
    host: Host, node: Node, peers: tuple[Peer, ...], without: frozenset[SigningKey]
) -> FormView:
    root = _own_root(host, node)
    pinned = files.load_roots(host)
    reservation = reservationfile.load(host)
    book, cluster = files.load_bootstrap_log(host), files.load_cluster(host)
    holder = signer_of(State(host, node))
    begun = cluster.stage is not Stage.IDLE or standing_attempt(book, host.clock.now()) is not None
    # a pass of the tend has yet to note the leader that this node's etcd follows
    led = cluster.stage is Stage.STARTING and localstatus.sees_leader(host)
    formed = cluster.stage is Stage.FORMED or led
    return FormView(
        name=_name(node, node.key),
        key=node.key,
        address=node.address,
        capable=selfrecord.own_capability(host, specfile.load(host)) is Capability.ETCD,
        window_open=store.change_is_pending(host),
        holder=holder,
        holder_name=_name(node, holder),
        lost=lost_refusal(State(host, node)),
        root=root,
        pinned=certs.fingerprint(pinned[0]) if pinned else None,
        established=root is not None and _established(root, reservation, node, peers),
        granted=files.load_intermediate(host) is not None,
        formations=frozenset(one.formation for one in book.formations),
        begun=begun,
        formed=formed,
        peers=peers,
        listed=_listed(host) if formed else frozenset(),
        without=without,
        held=reservationfile.held(host),
        held_name=_name(node, reservation.by) if reservation else "",
    )


def _established(
    root: Fingerprint, reservation: Reservation | None, node: Node, peers: tuple[Peer, ...]
) -> bool:
    """Whether the root stands for good: one that a form made does once another member has it."""
    by_form = reservation is not None and reservation.by == node.key
    return not by_form or any(one.answer and one.answer.root == root for one in peers)


def _own_root(host: Host, node: Node) -> Fingerprint | None:
    """The root that this node holds, once it is whole and in the roster."""
    authority = State(host).authority
    whole = files.load_crl(host) is not None and is_told(host, node)
    return certs.fingerprint(authority.certificate) if authority and whole else None


def _listed(host: Host) -> frozenset[IPv6Address]:
    found = memberlist.known(host, localstatus.ask_local(host, listing=True).status, ())
    return frozenset(one.address for one in found.members if one.address is not None)


def _name(node: Node, key: SigningKey | None) -> str:
    member = node.view.by_key(key) if key else None
    return member.display if member else "a node that is gone"
