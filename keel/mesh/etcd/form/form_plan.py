"""Plans `keel mesh etcd form`, and finds every reason to refuse before anything changes. Pure.

Until another member trusts this node's root, every capable member is reserved first, in order of
address: of two nodes that form at once, one is refused at the first member they share.
"""

from collections.abc import Iterable
from datetime import UTC, datetime
from enum import StrEnum
from ipaddress import IPv6Address

from msgspec import Struct

from keel.errors import Refused
from keel.mesh.etcdmsg import ProbeAnswer
from keel.mesh.etcdpki.certs import Serial
from keel.mesh.etcdstate import Stage
from keel.mesh.etcdstate.bootstraps import BOOTSTRAP_SIZE
from keel.outcome import Plan, Waiting
from keel.types import Capability, Fingerprint, FormationId, SigningKey

AGAIN = "then run this again"
NEVER = datetime.max.replace(tzinfo=UTC)
UNDER_WAY = Waiting(
    what="the bootstrap of the cluster",
    waiting_for="its members",
    why="they were told to start; `keel mesh etcd status` shows them",
)


class Action(StrEnum):
    """The steps of a form, in their order; each is idempotent."""

    RESERVE = "reserve"
    MAKE_ROOT = "make-root"
    GRANT_SELF = "grant-self"
    ENROL = "enrol"
    BOOTSTRAP = "give-birth"
    QUEUE_LEARNER = "queue-learner"


class Peer(Struct, frozen=True, kw_only=True):
    name: str
    key: SigningKey
    address: IPv6Address
    capable: bool  # by the roster
    has_self_record: bool = True  # else it may be capable all the same
    answer: ProbeAnswer | None = None
    why: str = "no answer"
    granted: frozenset[Serial] = frozenset()  # its serials in this node's ledger
    granted_since: datetime | None = None  # None once it is revoked


class FormView(Struct, frozen=True, kw_only=True):
    """What the forming node knows about itself and its peers."""

    name: str
    key: SigningKey
    address: IPv6Address
    capable: bool
    change_pending: bool
    root: Fingerprint | None  # the root it signs with, once that is complete and in the roster
    trusts_a_root: bool
    established: bool  # another member trusts `root`, or no form made it
    granted: bool
    formations: frozenset[FormationId]  # those in its bootstrap log
    begun: bool
    formed: bool
    peers: tuple[Peer, ...]
    listed: frozenset[IPv6Address] = frozenset()  # etcd's members
    queued: frozenset[SigningKey] = frozenset()  # in line as learners
    without: frozenset[SigningKey] = frozenset()
    other_signer: str | None = None  # the signer's name, if that is another node
    reserved_for: str | None = None  # the name of another node that has reserved this one
    lost: Refused | None = None  # the signer was removed, and has no successor


def decide(view: FormView) -> Plan:
    """The ordered steps to a cluster, and who has to wait to become a learner."""
    answers = [(peer, peer.answer) for peer in view.peers if peer.answer is not None]
    in_cluster = any(answer.stage is not Stage.IDLE for _, answer in answers)
    if view.lost and (view.formed or view.begun or in_cluster):
        raise view.lost  # without a cluster a new root will do
    _check_here(view)
    _check_silent(view)
    _check_peers(view, answers)
    ready = sorted(filter(is_capable, view.peers), key=lambda peer: peer.name)
    if view.formed:
        missing = [peer for peer in ready if peer.address not in view.listed]
        # The tend that ends a form queues them, except those whose data has served.
        fresh = (peer for peer in missing if peer.answer and peer.answer.stage is not Stage.FORMED)
        why = "it is ready and not in the cluster"
        line = ((new.key not in view.queued, Action.QUEUE_LEARNER, new.name, why) for new in fresh)
        return Plan.of(_enrol(view, missing), *line, _queue(missing))
    if 1 + len(ready) < BOOTSTRAP_SIZE:
        unready = _names(peer for peer in view.peers if peer not in ready)
        raise Refused(
            "form-too-few",
            f"{1 + len(ready)} of {BOOTSTRAP_SIZE} members are ready: {_names((view, *ready))}"
            + (f"; not ready: {unready}" if unready else ""),
            "make another member capable (cloud_advanced and keel-overlay-etcd), or invite one",
        )
    everybody = sorted([(view.address, view.name), *((peer.address, peer.name) for peer in ready)])
    why = "nobody else may form meanwhile"
    plan = Plan.of(
        *((not view.established, Action.RESERVE, name, why) for _, name in everybody),
        (view.root is None, Action.MAKE_ROOT, "etcd root g1", "this mesh has none"),
        (not view.granted, Action.GRANT_SELF, view.name, "the signer carries the cluster as well"),
        _enrol(view, ready),
    )
    if view.begun:
        return Plan.of(plan, Plan(waiting=(UNDER_WAY,)))
    # the order in which the tend will choose
    by_grant = sorted(ready, key=lambda peer: (peer.granted_since or NEVER, peer.address))
    later = by_grant[BOOTSTRAP_SIZE - 1 :]
    first = _names((view, *(peer for peer in ready if peer not in later)))
    start = Plan.of((True, Action.BOOTSTRAP, first, "there is no cluster and three are ready"))
    return Plan.of(plan, start, _queue(later))


def _enrol(view: FormView, peers: Iterable[Peer]) -> Plan:
    why = "it has no certificate of this root yet"
    return Plan.of(*((not _enrolled(view, peer), Action.ENROL, peer.name, why) for peer in peers))


def _queue(peers: Iterable[Peer]) -> Plan:
    why = "a bootstrap has three members; the others come as learners, one after the other"
    places = (f"the place of {peer.name}" for peer in peers)
    waiting = (Waiting(what=place, waiting_for="the cluster", why=why) for place in places)
    return Plan(waiting=tuple(waiting))


def _names(nodes: Iterable[Peer | FormView]) -> str:
    return ", ".join(node.name for node in nodes)


def _check_here(view: FormView) -> None:
    if not view.capable:
        raise Refused(
            "form-not-capable",
            "this node cannot run etcd",
            "set `installation: {mode: cloud_advanced}`, install keel-overlay-etcd,"
            " `keel spec apply`; or form on a node that can",
        )
    if view.change_pending:
        raise _change_pending("this node")
    if view.key in view.without:
        raise Refused("form-without-self", "a cluster is not formed without its signer", AGAIN)
    if view.lost is None and view.other_signer is not None:
        raise Refused(
            "form-not-the-holder",
            f"{view.other_signer} is the signer",
            f"run `keel mesh etcd form` on {view.other_signer}",
        )


def _check_silent(view: FormView) -> None:
    """Only silent members can be left out: one that answers may know a reason not to form."""
    if answering := _names(peer for peer in view.peers if peer.answer and peer.key in view.without):
        raise Refused(
            "form-without-answers",
            f"{answering} was to be left out, and answers",
            "run it again without `--without` for a member that answers",
        )
    if not view.formed and (peers := silent(view)):
        left_out = [peer for peer in view.peers if peer in peers or peer.key in view.without]
        raise Refused(
            "form-silent",
            "; ".join(f"{peer.name}: {peer.why}" for peer in peers),
            f"bring it back, {AGAIN}; or form without it: "
            + " ".join(f"--without {peer.name}" for peer in left_out),
        )


def silent(view: FormView) -> list[Peer]:
    """The peers whose answer is needed and missing."""
    needed = (peer for peer in view.peers if peer.capable or not peer.has_self_record)
    return [peer for peer in needed if peer.answer is None and peer.key not in view.without]


def _check_peers(view: FormView, answers: list[tuple[Peer, ProbeAnswer]]) -> None:
    # first, because the winner's cluster would look like a stranger's below
    rivals = _names(peer for peer, reply in answers if reply.root not in (None, view.root))
    if rivals and view.root is not None and not (view.established or view.formed):
        raise Refused(
            "form-lost",
            f"another node has formed first: {rivals} trusts another etcd root",
            "nothing: this node's unused root is moved aside; `keel mesh etcd tend` asks the"
            " signer",
        )
    if busy := _names(peer for peer, reply in answers if reply.window_open and is_capable(peer)):
        raise _change_pending(busy)
    if elsewhere := _names(
        peer
        for peer, reply in answers
        if reply.stage is not Stage.IDLE and reply.formation not in view.formations
    ):
        raise Refused(
            "form-other-cluster",
            f"{elsewhere} is in a cluster that this node does not know",
            "see `keel mesh etcd status` there: it may serve; only if nobody needs that cluster,"
            " `keel mesh leave` frees the node",
        )
    _check_roots(view, answers)
    commands = [
        f"{peer.name}: `keel mesh trust add --root {view.name}`"
        for peer, reply in answers
        if is_capable(peer) and not reply.trusts_you and not (view.formed and _enrolled(view, peer))
    ]
    if commands:
        raise Refused(
            "form-not-trusted",
            "this node is not a trust root of every other capable member",
            f"on each of these, {AGAIN}: {'; '.join(commands)}",
        )
    if view.reserved_for is not None:
        raise Refused(
            "form-reserved",
            f"this node is reserved for {view.reserved_for}, who forms the cluster",
            "nothing: that one goes on; if it was cut off, form again in ten minutes",
        )


def _check_roots(view: FormView, answers: list[tuple[Peer, ProbeAnswer]]) -> None:
    """Everybody has to trust this node's root or none, with a certificate from its ledger."""
    others = [peer.name for peer, reply in answers if reply.root not in (None, view.root)]
    if view.root is None and view.trusts_a_root:
        others.append("this node")
    if others and view.lost:
        raise Refused(
            "form-root-lost",
            f"{', '.join(others)} trusts the etcd root of a signer that was removed",
            "it is in no cluster and loses nothing by it: `keel mesh leave` there, join it again,"
            " then run this again",
        )
    if others:
        raise Refused(
            "form-other-root",
            f"{', '.join(others)} trusts another etcd root than this node holds",
            "`keel mesh etcd status` there names the signer; form on that node",
        )
    if strange := _names(
        peer
        for peer, reply in answers
        if reply.intermediate is not None
        and reply.root == view.root
        and reply.intermediate not in peer.granted
    ):
        raise Refused(
            "form-other-identity",
            f"{strange} has a certificate that this node never granted to it",
            "see whether its disk is another node's copy; only a copy has to join again:"
            " docs/trouble.md says how",
        )


def _change_pending(names: str) -> Refused:
    return Refused(
        "form-window",
        f"{names}: a change to the network waits for its confirmation",
        f"wait until it is confirmed or undone, {AGAIN}",
    )


def _enrolled(view: FormView, peer: Peer) -> bool:
    reply = peer.answer
    return (
        reply is not None
        and view.root is not None
        and reply.root == view.root
        and reply.intermediate in peer.granted
        and peer.granted_since is not None
    )


def is_capable(peer: Peer) -> bool:
    return peer.answer is not None and peer.answer.capability is Capability.ETCD
