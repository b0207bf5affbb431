"""formation.json: the signer's log of its attempts to bootstrap a cluster.

No attempt is ever removed from the log. keel.mesh.etcd.cluster.bootstrap_plan decides when a new
attempt may begin.
"""

from collections.abc import Callable
from datetime import datetime, timedelta
from ipaddress import IPv6Address

from msgspec import Struct

from keel.results.errors import Internal
from keel.values.record_types import StateRecord, replace
from keel.values.types import EtcdClusterId, Fingerprint, FormationId, Nonce, SigningKey

RECORD_LIFE = timedelta(hours=1)
BOOTSTRAP_SIZE = 3


class BootstrapMember(Struct, frozen=True, kw_only=True):
    address: IPv6Address
    key: SigningKey


class BootstrapAttempt(StateRecord, frozen=True, kw_only=True):
    """One attempt of the signer to create a cluster.

    Attributes:
        formation: The random ID of the attempt, and of the cluster that results from it.
        nonce: A random value that the attempt's cluster records repeat.
        members: The first members of the cluster, each with `address` and `key`.
        cluster_id: The ID that etcd will compute for the cluster.
        reserved: When the attempt began.
        expires: When the attempt expires, unless it is confirmed.
        joiner: The key of the joining node on whose confirmation the attempt depends, if any.
        confirmed: Whether the signer may send the attempt's record to the members.
        given_up: The keys of the members that have abandoned the attempt.
        over: Whether the attempt was canceled, or was replaced by a later attempt.
        extra: The fields that a newer version of keel wrote.
    """

    formation: FormationId
    nonce: Nonce
    members: tuple[BootstrapMember, ...]
    cluster_id: EtcdClusterId
    reserved: datetime
    expires: datetime
    joiner: SigningKey | None = None
    confirmed: bool = False
    given_up: frozenset[SigningKey] = frozenset()
    over: bool = False


class LostRecords(Struct, frozen=True, kw_only=True):
    """The earlier form of `doubted_roots` (keel.formats.old_formats)."""

    signer: SigningKey  # the member that signed what the ledger lacks
    noticed: datetime


class BootstrapLog(StateRecord, frozen=True, kw_only=True):
    epoch: int = 0  # the epoch of the last cluster record that was signed
    formations: tuple[BootstrapAttempt, ...] = ()
    formed: FormationId | None = None  # the attempt that elected a leader
    doubted_roots: tuple[Fingerprint, ...] | None = None  # see keel.mesh.etcdstate.lost_records
    lost: tuple[LostRecords, ...] | None = None  # only read


def current_attempt(log: BootstrapLog, now: datetime) -> BootstrapAttempt | None:
    """Return the newest attempt, if it is confirmed or its reservation has not expired."""
    newest = _newest(log)
    return newest if newest and (newest.confirmed or now < newest.expires) else None


def under_way(log: BootstrapLog, removed: frozenset[SigningKey]) -> BootstrapAttempt | None:
    """Return the newest attempt, if it is confirmed and not abandoned."""
    newest = _newest(log)
    return newest if newest and newest.confirmed and not is_given_up(newest, removed) else None


def confirm(log: BootstrapLog, *joiners: SigningKey) -> BootstrapLog:
    """Confirm the attempts of these joiners. An expired attempt counts, unless it is over."""
    return _update(log, lambda old: old.joiner in joiners and not old.over, confirmed=True)


def cancel(log: BootstrapLog, joiner: SigningKey) -> BootstrapLog:
    """Cancel the attempt of a joiner that never confirmed its join."""
    return _update(log, lambda old: old.joiner == joiner and not old.confirmed, over=True)


def note_given_up(log: BootstrapLog, formation: FormationId, key: SigningKey) -> BootstrapLog:
    """Record that the member with this key has abandoned the attempt."""
    given_up = attempt_of(log, formation).given_up | {key}
    return _update(log, lambda attempt: attempt.formation == formation, given_up=given_up)


def _update(
    log: BootstrapLog, where: Callable[[BootstrapAttempt], bool], **changes: object
) -> BootstrapLog:
    attempts = tuple(replace(old, **changes) if where(old) else old for old in log.formations)
    return replace(log, formations=attempts)


def note_leader(log: BootstrapLog, attempt: BootstrapAttempt) -> BootstrapLog:
    """Record that an attempt elected a leader."""
    return replace(note_attempt(log, attempt), formed=attempt.formation)


def return_to(log: BootstrapLog, formation: FormationId) -> BootstrapLog:
    """Make an earlier attempt the cluster again, and forget the attempt that had replaced it."""
    dropped = (log.formed, formation)
    others = tuple(attempt for attempt in log.formations if attempt.formation not in dropped)
    restored = replace(attempt_of(log, formation), over=False)
    return replace(log, formations=(*others, restored), formed=formation)


def note_attempt(log: BootstrapLog, attempt: BootstrapAttempt) -> BootstrapLog:
    """Add the attempt as the newest, if a restored log lacks it."""
    if any(logged.formation == attempt.formation for logged in log.formations):
        return log
    past = _update(log, lambda _: True, over=True).formations
    return replace(log, formations=(*past, attempt))


def attempt_of(log: BootstrapLog, formation: FormationId | None) -> BootstrapAttempt:
    for attempt in log.formations:
        if attempt.formation == formation:
            return attempt
    raise Internal(f"attempt {formation} to start etcd is not in the signer's log")


def _newest(log: BootstrapLog) -> BootstrapAttempt | None:
    return next((attempt for attempt in reversed(log.formations) if not attempt.over), None)


def still_members(
    attempt: BootstrapAttempt, removed: frozenset[SigningKey]
) -> tuple[BootstrapMember, ...]:
    """Return the members of the attempt that were not removed from the mesh."""
    return tuple(member for member in attempt.members if member.key not in removed)


def is_given_up(attempt: BootstrapAttempt, removed: frozenset[SigningKey]) -> bool:
    """Whether all remaining members of the attempt have abandoned it."""
    return all(member.key in attempt.given_up for member in still_members(attempt, removed))
