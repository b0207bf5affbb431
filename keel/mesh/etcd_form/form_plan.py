"""Plans `keel mesh etcd form`. Pure; keel.mesh.etcd_form.form executes the plan.

Invariants:
* All refusals of this module are raised before the first step.
* (P1) No cluster is planned while a member that may be able to run etcd does not respond, unless
  the operator leaves that member out. A member that responds cannot be left out.
* While this node has no root, or only a provisional root, the plan first reserves every ready
  member, in order of address. If two nodes run the command at once, one of them is refused at the
  first member that they share.
* No plan is made while a member trusts another root, or is in a cluster that this node's bootstrap
  log does not list.
* (P2) A bootstrap has three members: the signer, and the two ready members that got their
  certificates first. The other members join later, as learners.
"""

from collections.abc import Iterable
from datetime import UTC, datetime
from enum import StrEnum
from ipaddress import IPv6Address

from msgspec import Struct

from keel.mesh.etcd.local import series
from keel.mesh.etcdmsg import ProbeAnswer
from keel.mesh.etcdpki.certs import Serial
from keel.mesh.etcdstate import Stage
from keel.mesh.etcdstate.bootstraps import BOOTSTRAP_SIZE
from keel.results import rule_names
from keel.results.errors import Refused
from keel.results.outcome import Plan, Waiting
from keel.values.types import Capability, Fingerprint, FormationId, SigningKey

AGAIN = "then run this command again"
MAKE_CAPABLE = (
    "install the package keel-overlay-etcd, set installation.mode to cloud_advanced in the spec,"
    " and run `keel spec apply`"
)
NEVER = datetime.max.replace(tzinfo=UTC)
UNDER_WAY = Waiting(
    what="the first start of etcd",
    waiting_for="the first three members",
    why="the cluster exists once these members have started etcd and elected a leader",
)


class Action(StrEnum):
    """The kinds of step, in their order. Each step is idempotent. The values appear in JSON."""

    RESERVE = "reserve"
    MAKE_ROOT = "make-root"
    GRANT_SELF = "grant-self"
    ENROL = "enrol"
    BOOTSTRAP = "give-birth"
    QUEUE_LEARNER = "queue-learner"


class Peer(Struct, frozen=True, kw_only=True):
    """What this node knows about another member."""

    name: str
    key: SigningKey
    address: IPv6Address
    capable: bool  # the roster says that the member can run etcd
    has_self_record: bool = True  # without a self record, `capable` is unknown
    answer: ProbeAnswer | None = None
    why: str = "no response"  # why there is no answer
    granted: frozenset[Serial] = frozenset()  # the member's intermediates in this node's ledger
    granted_since: datetime | None = None  # None if there is no grant, or if it was revoked


class FormView(Struct, frozen=True, kw_only=True):
    """What the node that runs the command knows about itself and the other members."""

    name: str
    key: SigningKey
    address: IPv6Address
    capable: bool
    change_pending: bool
    root: Fingerprint | None  # this node's root, once it is complete and published in the roster
    trusts_a_root: bool
    established: bool  # this node has a root that is not provisional
    granted: bool  # this node has its intermediate certificate
    formations: frozenset[FormationId]  # the formations in this node's bootstrap log
    begun: bool  # a bootstrap has begun
    formed: bool
    peers: tuple[Peer, ...]
    root_incomplete: bool = False  # a provisional root is only partly created or partly moved aside
    listed: frozenset[IPv6Address] = frozenset()  # etcd's members
    queued: frozenset[SigningKey] = frozenset()  # the members that are queued as learners
    without: frozenset[SigningKey] = frozenset()
    other_signer: str | None = None  # the signer's name, if that is another node
    reserved_for: str | None = None  # the name of another node that has reserved this one
    lost: Refused | None = None  # set if the signer was removed and has no successor
    etcd_version: str | None = None  # the version that is installed on this node


def decide(view: FormView) -> Plan:
    """Return the steps that lead to a cluster, and the members that must wait to join it."""
    answers = [(peer, peer.answer) for peer in view.peers if peer.answer is not None]
    in_cluster = any(answer.stage is not Stage.IDLE for _, answer in answers)
    if view.lost and (view.formed or view.begun or in_cluster):
        raise view.lost  # without a cluster, this command can create a new root instead
    if view.root_incomplete and not view.formed:
        # This comes before the other checks, which would keep an interrupted move from finishing.
        _refuse_rivals(view, answers)
    _check_this_node(view)
    _check_silent(view)
    _check_peers(view, answers)
    ready = sorted(filter(is_capable, view.peers), key=lambda peer: peer.name)
    if view.formed:
        return _extend(view, [peer for peer in ready if peer.address not in view.listed])
    series.refuse_unsupported(view.etcd_version)
    _check_count(view, ready)
    preparation = _prepare(view, ready)
    if view.begun:
        return Plan.of(preparation, Plan(waiting=(UNDER_WAY,)))
    # The bootstrap chooses its members in this order (P2).
    by_grant = sorted(ready, key=lambda peer: (peer.granted_since or NEVER, peer.address))
    later = by_grant[BOOTSTRAP_SIZE - 1 :]
    first = _names((view, *(peer for peer in ready if peer not in later)))
    bootstrap = (True, Action.BOOTSTRAP, first, f"start the etcd cluster on {first}")
    return Plan.of(preparation, bootstrap, _queue(later))


def _prepare(view: FormView, ready: list[Peer]) -> Plan:
    """Plan the steps before a bootstrap: reservations, the root, and the certificates."""
    by_address = sorted([(view.address, view.name), *((peer.address, peer.name) for peer in ready)])
    reserve = "reserve {}, so that no other node can form a cluster with it"
    create_root = "create etcd's root certificate, which makes this node the signer"
    return Plan.of(
        *(
            (not view.established, Action.RESERVE, name, reserve.format(name))
            for _, name in by_address
        ),
        (view.root is None, Action.MAKE_ROOT, "etcd root g1", create_root),
        (not view.granted, Action.GRANT_SELF, view.name, _issue_text(view.name)),
        _enrol(view, ready),
    )


def _extend(view: FormView, missing: list[Peer]) -> Plan:
    """Plan the steps for the ready members that an existing cluster lacks."""
    # The pass at the end of the command queues the members, except those that have served before.
    queue = (
        (peer.key not in view.queued, Action.QUEUE_LEARNER, peer.name, _queue_text(peer.name))
        for peer in missing
        if not _has_served(peer)
    )
    return Plan.of(_enrol(view, missing), *queue, _queue(missing))


def _has_served(peer: Peer) -> bool:
    return peer.answer is not None and peer.answer.stage is Stage.FORMED


def _enrol(view: FormView, peers: Iterable[Peer]) -> Plan:
    rows = (
        (not _enrolled(view, peer), Action.ENROL, peer.name, _issue_text(peer.name))
        for peer in peers
    )
    return Plan.of(*rows)


def _issue_text(name: str) -> str:
    return f"issue an intermediate certificate to {name}"


def _queue_text(name: str) -> str:
    return f"queue {name} to join the etcd cluster as a learner"


def _queue(peers: Iterable[Peer]) -> Plan:
    return Plan(waiting=tuple(map(_until_added, peers)))


def _until_added(peer: Peer) -> Waiting:
    what = f"the addition of {peer.name} to etcd"
    if _has_served(peer):
        why = (
            f"{peer.name} has data from an earlier membership."
            f" Run `keel mesh etcd recover` on {peer.name}"
        )
        return Waiting(what=what, waiting_for="the operator", why=why)
    why = "members after the first three join as learners, one at a time"
    return Waiting(what=what, waiting_for="the cluster", why=why)


def _names(nodes: Iterable[Peer | FormView]) -> str:
    return ", ".join(node.name for node in nodes)


def _check_this_node(view: FormView) -> None:
    if not view.capable:
        raise Refused(
            "form-not-capable",
            "cannot form the cluster: this node cannot run etcd",
            f"{MAKE_CAPABLE}. Or run `keel mesh etcd form` on a member that can run etcd",
        )
    if view.change_pending:
        raise _change_pending("this node")
    if view.key in view.without:
        raise Refused(
            "form-without-self",
            f"cannot leave out {view.name}: the node that forms the cluster must be a member of it",
            f"run this command again without `--without {view.name}`",
        )
    if view.lost is None and view.other_signer is not None:
        raise Refused(
            "form-not-the-holder",
            f"this command must run on the signer, which is {view.other_signer}",
            f"run `keel mesh etcd form` on {view.other_signer}",
        )


def _check_count(view: FormView, ready: list[Peer]) -> None:
    count = 1 + len(ready)
    if count >= BOOTSTRAP_SIZE:
        return
    summary = (
        f"cannot form the cluster: only {count} of the {BOOTSTRAP_SIZE} required members can run"
        f" etcd and respond ({_names((view, *ready))})"
    )
    if unready := _names(peer for peer in view.peers if peer not in ready):
        summary += f". Not ready: {unready}"
    remedy = "add a node that can run etcd with `keel mesh invite`"
    if offline := _names(peer for peer in view.peers if peer.capable and peer.answer is None):
        remedy = f"bring {offline} back online, or {remedy}"
    elif unready:
        remedy = f"on a member that is not ready, {MAKE_CAPABLE}. Or {remedy}"
    raise Refused("form-too-few", summary, remedy)


def _check_silent(view: FormView) -> None:
    """A member that responds cannot be left out, because it may know a reason to refuse (P1)."""
    if answering := _names(peer for peer in view.peers if peer.answer and peer.key in view.without):
        raise Refused(
            "form-without-answers",
            f"cannot leave out {answering}: --without is only for members that do not respond",
            f"run this command again without `--without` for {answering}",
        )
    if not view.formed and (peers := silent(view)):
        names = _names(peers)
        reasons = ", ".join(f"{peer.name} ({peer.why})" for peer in peers)
        left_out = [peer for peer in view.peers if peer in peers or peer.key in view.without]
        options = " ".join(f"--without {peer.name}" for peer in left_out)
        remedy = f"check that `keel mesh status` shows {names} as up. Wait a few seconds, {AGAIN}"
        if 1 + sum(map(is_capable, view.peers)) >= BOOTSTRAP_SIZE:
            remedy += f". To form the cluster without {names}, use `{options}`"
        summary = f"cannot form the cluster: keel could not check {reasons}"
        raise Refused("form-silent", summary, remedy)


def silent(view: FormView) -> list[Peer]:
    """Return the members whose response is needed and missing."""
    needed = (peer for peer in view.peers if peer.capable or not peer.has_self_record)
    return [peer for peer in needed if peer.answer is None and peer.key not in view.without]


def _refuse_rivals(view: FormView, answers: list[tuple[Peer, ProbeAnswer]]) -> None:
    """Refuse if a member trusts another root. The command then moves its provisional root aside."""
    if rivals := _names(peer for peer, reply in answers if reply.root not in (None, view.root)):
        raise Refused(
            rule_names.FORM_LOST,
            f"another node has already created an etcd root, which is trusted on {rivals}",
            "if this was a dry run, run `keel mesh etcd form` once, which moves this node's unused"
            " root aside. Then run `keel mesh etcd tend` to get a certificate from the signer",
        )


def _check_peers(view: FormView, answers: list[tuple[Peer, ProbeAnswer]]) -> None:
    # This check comes first. The checks below would report the other node's cluster as unknown.
    if view.root is not None and not (view.established or view.formed):
        _refuse_rivals(view, answers)
    if busy := _names(peer for peer, reply in answers if reply.window_open and is_capable(peer)):
        raise _change_pending(busy)
    if elsewhere := _names(
        peer
        for peer, reply in answers
        if reply.stage is not Stage.IDLE and reply.formation not in view.formations
    ):
        raise Refused(
            "form-other-cluster",
            f"cannot form the cluster: an etcd cluster that this node does not know includes"
            f" {elsewhere}",
            f"run `keel mesh etcd status` on {elsewhere} to see whether that cluster is in use."
            " Only if the cluster is not needed, run `keel mesh leave` there",
        )
    _check_roots(view, answers)
    if distrusting := _names(
        peer
        for peer, reply in answers
        if is_capable(peer) and not reply.trusts_you and not (view.formed and _enrolled(view, peer))
    ):
        raise Refused(
            "form-not-trusted",
            f"{view.name} must be a trust root of every member that can run etcd, and is not a"
            f" trust root of {distrusting}",
            f"run `keel mesh trust add --root {view.name}` on {distrusting}, {AGAIN}",
        )
    if view.reserved_for is not None:
        raise Refused(
            "form-reserved",
            f"{view.reserved_for} is already forming the cluster with this node",
            f"wait for the command on {view.reserved_for} to finish. If that command was"
            " interrupted, run it there again, or run this command again in ten minutes",
        )


def _check_roots(view: FormView, answers: list[tuple[Peer, ProbeAnswer]]) -> None:
    """Each member must trust this node's root or no root. Its certificate must be in the ledger."""
    others = [peer.name for peer, reply in answers if reply.root not in (None, view.root)]
    if view.root is None and view.trusts_a_root:
        others.append("this node")
    names = ", ".join(others)
    if others and view.lost:
        if not view.peers:  # No member could invite this node again.
            raise view.lost
        raise Refused(
            "form-root-lost",
            f"cannot form the cluster: the etcd root of a removed signer is trusted on {names}",
            f"on {names}, run `keel mesh leave` and join with a new invite, {AGAIN}. No etcd data"
            " is lost, because no cluster exists",
        )
    if others:
        raise Refused(
            "form-other-root",
            f"an etcd root that this node cannot sign with is already trusted on {names}",
            f"run `keel mesh etcd status` on {others[0]} to find the signer, then run"
            " `keel mesh etcd form` on the signer",
        )
    if unknown := _names(
        peer
        for peer, reply in answers
        if reply.intermediate is not None
        and reply.root == view.root
        and reply.intermediate not in peer.granted
    ):
        raise Refused(
            "form-other-identity",
            f"the signer has no record of issuing the intermediate certificate of {unknown}",
            f"check whether the disk of {unknown} was copied from another node. Only a copy must"
            " join again, as the section `clone` in docs/trouble.md describes",
        )


def _change_pending(names: str) -> Refused:
    return Refused(
        "form-window",
        f"a network change on {names} is not confirmed yet",
        f"wait up to two minutes until the change is confirmed or undone, {AGAIN}",
    )


def _enrolled(view: FormView, peer: Peer) -> bool:
    """Whether the member has an unrevoked intermediate certificate from this node's root."""
    reply = peer.answer
    return (
        reply is not None
        and view.root is not None
        and reply.root == view.root
        and reply.intermediate in peer.granted
        and peer.granted_since is not None
    )


def is_capable(peer: Peer) -> bool:
    """Whether the member has responded that it can run etcd."""
    return peer.answer is not None and peer.answer.capability is Capability.ETCD
