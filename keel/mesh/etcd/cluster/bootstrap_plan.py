"""Decides whether the signer starts, awaits or gives up a bootstrap. Pure.

At most one attempt may ever be able to elect a leader. So a new one begins only when the last one
expired unconfirmed, or was given up by each of its members that is still in the mesh.
"""

from datetime import datetime

from msgspec import Struct

from keel.mesh.etcd.ids import bootstrap_cluster_id, cluster_token
from keel.mesh.etcdstate import bootstraps
from keel.mesh.etcdstate.bootstraps import BOOTSTRAP_SIZE, BootstrapMember
from keel.outcome import Waiting
from keel.record_types import replace
from keel.types import FormationId, MeshId, Nonce, SigningKey

BOOTSTRAP = "the bootstrap of the cluster"


class Candidate(Struct, frozen=True, kw_only=True):
    """A capable member with a valid grant that is in no cluster."""

    name: str
    member: BootstrapMember
    answers: bool  # it answered this pass's probe


class BootstrapView(Struct, frozen=True, kw_only=True):
    mesh: MeshId
    signer: BootstrapMember
    log: bootstraps.BootstrapLog
    candidates: tuple[Candidate, ...]  # the earliest granted first
    joiner: BootstrapMember | None = None  # being admitted right now; counts as granted last
    signer_ready: bool = True  # it has its own grant
    sees_leader: bool = False  # any member's etcd does
    change_pending: bool = False
    removed: frozenset[SigningKey] = frozenset()
    started_here: frozenset[FormationId] = frozenset()  # by cluster.json and the data marker


class StartBootstrap(Struct, frozen=True, kw_only=True):
    members: tuple[BootstrapMember, ...]


class AbandonBootstrap(Struct, frozen=True, kw_only=True):
    """All members of this attempt but the signer were removed from the mesh."""

    formation: FormationId


class NoBootstrap(Struct, frozen=True, kw_only=True):
    why: str


Decision = StartBootstrap | AbandonBootstrap | Waiting | NoBootstrap


def plan_bootstrap(view: BootstrapView, now: datetime) -> Decision:
    if view.log.formed is not None:
        return NoBootstrap(why="the cluster is there")
    if view.sees_leader:
        return NoBootstrap(why="a leader was seen")
    forgotten = view.started_here - {logged.formation for logged in view.log.formations}
    if forgotten:  # the cluster that the log forgot may be alive
        return _waiting(
            "the other members",
            f"formation.json is an older copy: it lacks formation {', '.join(sorted(forgotten))},"
            " which was started here; whoever is in that cluster tells of it",
        )
    attempt = bootstraps.current_attempt(view.log, now)
    if attempt is not None and not bootstraps.is_given_up(attempt, view.removed):
        return _go_on_with(attempt, view)
    if view.change_pending:
        return _waiting("its network change", "a change to the network is not confirmed yet")
    if not view.signer_ready:
        return _waiting("the signer's own grant", "the signer carries the cluster as well")
    return _choose(view)


def reserve(
    view: BootstrapView,
    start: StartBootstrap,
    *,
    formation: FormationId,
    nonce: Nonce,
    now: datetime,
) -> bootstraps.BootstrapLog:
    """The log with a new attempt, which stays unconfirmed until its joiner has confirmed."""
    keys = {member.key for member in start.members}
    joiner = view.joiner.key if view.joiner is not None and view.joiner.key in keys else None
    new = new_attempt(view.mesh, formation, nonce, start.members, now=now)
    new = replace(new, joiner=joiner, confirmed=joiner is None)
    past = tuple(replace(attempt, over=True) for attempt in view.log.formations)
    return replace(view.log, formations=(*past, new))


def new_attempt(
    mesh: MeshId,
    formation: FormationId,
    nonce: Nonce,
    members: tuple[BootstrapMember, ...],
    *,
    now: datetime,
) -> bootstraps.BootstrapAttempt:
    token = cluster_token(mesh, formation)
    return bootstraps.BootstrapAttempt(
        formation=formation,
        nonce=nonce,
        members=members,
        cluster_id=bootstrap_cluster_id((member.address for member in members), token),
        reserved=now,
        expires=now + bootstraps.RECORD_LIFE,
        confirmed=True,
    )


def _go_on_with(attempt: bootstraps.BootstrapAttempt, view: BootstrapView) -> Decision:
    if not attempt.confirmed:
        return _waiting(
            f"formation {attempt.formation}",
            "a bootstrap is reserved for one who has not confirmed its join yet",
            since=attempt.reserved,
        )
    left = bootstraps.still_members(attempt, view.removed)
    if len(left) > len(attempt.members) // 2:
        names = {node.member.key: node.name for node in view.candidates if not node.answers}
        silent = ", ".join(names[node.key] for node in left if node.key in names)
        return _waiting(
            silent or f"a leader of formation {attempt.formation}",
            "its members were told to start; two of three elect a leader",
            since=attempt.reserved,
        )
    if view.signer not in left:  # the signer has changed since
        return _waiting(
            "the operator",
            "no leader can come of it any more: `keel mesh leave` on the member that is left of it",
            since=attempt.reserved,
        )
    return AbandonBootstrap(formation=attempt.formation)


def _choose(view: BootstrapView) -> Decision:
    """The signer and the two earliest granted candidates that answer."""
    ready = [*view.candidates]
    if view.joiner is not None:
        ready = [node for node in ready if node.member.key != view.joiner.key]
        ready.append(Candidate(name="the one who joins", member=view.joiner, answers=True))
    if 1 + len(ready) < BOOTSTRAP_SIZE:
        return NoBootstrap(
            why=f"{1 + len(ready)} of {BOOTSTRAP_SIZE} members are ready for a cluster"
        )
    chosen = [node for node in ready if node.answers][: BOOTSTRAP_SIZE - 1]
    if 1 + len(chosen) < BOOTSTRAP_SIZE:
        silent = ", ".join(node.name for node in ready if not node.answers)
        return _waiting(silent, "a bootstrap takes those who answer now")
    return StartBootstrap(members=(view.signer, *(node.member for node in chosen)))


def _waiting(waiting_for: str, why: str, *, since: datetime | None = None) -> Waiting:
    return Waiting(what=BOOTSTRAP, waiting_for=waiting_for, why=why, since=since)
