"""Decides whether the signer starts a bootstrap, waits for one, or abandons one. Pure.

The worst outcome would be a second, empty cluster that looks healthy. Each attempt to bootstrap has
its own ID, which the state and the messages call `formation`.

Invariants:
* At most one attempt can ever elect a leader. A new attempt begins only if the previous attempt
  expired unconfirmed, or if each of its members that is still in the mesh has abandoned it.
* (B1) An attempt has three members: the signer, and the two responding candidates that got their
  certificates first. A node that is being admitted counts as the last, and as responding.
* No attempt begins once the log names a formed cluster, or while the etcd of any member that
  responds has a leader.
* The signer abandons an attempt only if the attempt's other two members were removed from the mesh,
  so that the attempt can never have a quorum.
* A log that lacks an attempt which the signer's own etcd started is an old copy. No attempt begins
  from such a log, because the missing cluster may be running. The signer adds the attempt to the
  log if it has the attempt's record.
* No attempt begins while the signer has a pending network change, or has no certificate itself.
"""

from datetime import datetime

from msgspec import Struct

from keel.mesh.etcd_ids import bootstrap_cluster_id, cluster_token
from keel.mesh.etcdstate import bootstraps
from keel.mesh.etcdstate.bootstraps import BOOTSTRAP_SIZE, BootstrapMember
from keel.mesh.membership.majority import is_majority
from keel.results.outcome import Waiting
from keel.values.record_types import replace
from keel.values.types import FormationId, MeshId, Nonce, SigningKey

BOOTSTRAP = "the first start of etcd"


class Candidate(Struct, frozen=True, kw_only=True):
    """A member that can run etcd, has a valid grant, and is not in a cluster."""

    name: str
    member: BootstrapMember
    answers: bool  # Whether the member responded to the probe of this pass.


class BootstrapView(Struct, frozen=True, kw_only=True):
    mesh: MeshId
    signer: BootstrapMember
    log: bootstraps.BootstrapLog
    candidates: tuple[Candidate, ...]  # In the order of their first grants.
    joiner: BootstrapMember | None = None  # The node that is being admitted.
    signer_ready: bool = True  # Whether the signer has its own grant.
    sees_leader: bool = False  # Whether any member's etcd has a leader.
    change_pending: bool = False
    removed: frozenset[SigningKey] = frozenset()
    started_here: frozenset[FormationId] = frozenset()  # From cluster.json and the data marker.


class StartBootstrap(Struct, frozen=True, kw_only=True):
    members: tuple[BootstrapMember, ...]


class AbandonBootstrap(Struct, frozen=True, kw_only=True):
    """The signer is the only member of this attempt that is still in the mesh."""

    formation: FormationId


class NoBootstrap(Struct, frozen=True, kw_only=True):
    why: str


Decision = StartBootstrap | AbandonBootstrap | Waiting | NoBootstrap


def plan_bootstrap(view: BootstrapView, now: datetime) -> Decision:
    if view.log.formed is not None:
        return NoBootstrap(why="the etcd cluster already exists")
    if view.sees_leader:
        return NoBootstrap(why="a member's etcd already has a leader")
    forgotten = view.started_here - {logged.formation for logged in view.log.formations}
    if forgotten:  # The log is an old copy, and the missing cluster may be running.
        return _waiting(
            "the other members",
            "the signer's file formation.json is an old copy, and lacks an etcd cluster that may"
            f" be running (attempt {', '.join(sorted(forgotten))})",
        )
    attempt = bootstraps.current_attempt(view.log, now)
    if attempt is not None and not bootstraps.is_given_up(attempt, view.removed):
        return _continue_attempt(attempt, view)
    if view.change_pending:
        return _waiting("the signer", "the signer has a pending network change")
    if not view.signer_ready:
        return _waiting("the signer's own certificate", "the signer is one of the first members")
    return _choose(view)


def reserve(
    view: BootstrapView,
    start: StartBootstrap,
    *,
    formation: FormationId,
    nonce: Nonce,
    now: datetime,
) -> bootstraps.BootstrapLog:
    """Return the log with a new attempt.

    An attempt that includes the joiner stays unconfirmed until the joiner confirms its join.
    """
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


def _continue_attempt(attempt: bootstraps.BootstrapAttempt, view: BootstrapView) -> Decision:
    if not attempt.confirmed:
        return _waiting(
            "a joining node",
            "the third member has not confirmed its join yet",
            since=attempt.reserved,
        )
    left = bootstraps.still_members(attempt, view.removed)
    if is_majority(len(left), of=len(attempt.members)):
        names = {node.member.key: node.name for node in view.candidates if not node.answers}
        silent = ", ".join(names[node.key] for node in left if node.key in names)
        return _waiting(
            silent or "the election of a leader",
            "etcd must be running on two of the first three members",
            since=attempt.reserved,
        )
    if view.signer not in left:  # The signer has moved since the attempt began.
        return _waiting(
            "the operator",
            "two of the first three members were removed, so etcd cannot elect a leader. Run"
            " `keel mesh leave` on the remaining one",
            since=attempt.reserved,
        )
    return AbandonBootstrap(formation=attempt.formation)


def _choose(view: BootstrapView) -> Decision:
    """Choose the members of a new attempt (B1)."""
    ready = [*view.candidates]
    if view.joiner is not None:
        ready = [node for node in ready if node.member.key != view.joiner.key]
        ready.append(Candidate(name="the joining node", member=view.joiner, answers=True))
    if 1 + len(ready) < BOOTSTRAP_SIZE:
        return NoBootstrap(
            why=f"{1 + len(ready)} of {BOOTSTRAP_SIZE} members are ready to start etcd"
        )
    chosen = [node for node in ready if node.answers][: BOOTSTRAP_SIZE - 1]
    if 1 + len(chosen) < BOOTSTRAP_SIZE:
        silent = ", ".join(node.name for node in ready if not node.answers)
        return _waiting(silent, "three members must be reachable to start etcd")
    return StartBootstrap(members=(view.signer, *(node.member for node in chosen)))


def _waiting(waiting_for: str, why: str, *, since: datetime | None = None) -> Waiting:
    return Waiting(what=BOOTSTRAP, waiting_for=waiting_for, why=why, since=since)
