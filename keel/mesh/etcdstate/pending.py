"""Records of unfinished work: queued requests, failures, and operations in progress."""

from datetime import datetime
from enum import StrEnum

from keel.values.record_types import StateRecord, replace
from keel.values.types import SigningKey


class Wanted(StrEnum):
    """The kind of a queued request.

    ENROL: This node needs its intermediate certificate from the signer.
    RELAY: This node must fetch the intermediate certificate for a node that it invited.
    LEARNER: A member is waiting to be added to etcd as a learner.
    REPLACE: This node needs a new etcd member ID, after `keel mesh etcd recover`.
    REVOKE, CONFIRMATION: Not used. An old queue may contain them (keel.formats.old_formats).
    """

    ENROL = "enrol"
    RELAY = "relay"
    LEARNER = "learner"
    REPLACE = "replace"
    REVOKE = "revoke"
    CONFIRMATION = "confirmation"


class Queued(StateRecord, frozen=True, kw_only=True):
    """A request that is not completed yet. `what` and `subject` identify it in its `Queue`.

    Attributes:
        what: The kind of request.
        subject: The signing key of the member that the request concerns.
        since: When the request was first queued.
        why: The reason for the delay, as text for the operator.
        attempts: The number of failed attempts.
        last_try: When the last attempt failed.
        envelope: The signed message that must be sent, if any.
        extra: The fields that a newer version of keel wrote.
    """

    what: Wanted
    subject: SigningKey
    since: datetime
    why: str
    attempts: int = 0
    last_try: datetime | None = None
    envelope: bytes | None = None


class Queue(StateRecord, frozen=True, kw_only=True):
    """The content of queue.json: the `Queued` requests, in the order in which they were added."""

    entries: tuple[Queued, ...] = ()


class Failure(StateRecord, frozen=True, kw_only=True):
    """An error of a step of `keel mesh etcd tend`. `code` and `subject` identify the failure.

    Attributes:
        code: The error's rule or code.
        subject: The name of the step that failed.
        text: What is wrong, as text for the operator.
        remedy: What the operator can do.
        since: When the failure first occurred.
        last: When the failure last occurred.
        extra: The fields that a newer version of keel wrote.
    """

    code: str
    subject: str
    text: str
    remedy: str
    since: datetime
    last: datetime


class Failures(StateRecord, frozen=True, kw_only=True):
    """The content of failures.json: one `Failure` for each error that is not resolved yet."""

    entries: tuple[Failure, ...] = ()


class Restored(StateRecord, frozen=True, kw_only=True):
    """The content of restored.json, which exists while a new or restored signer catches up.

    Such a signer may not know everything that was signed with its root. So it first queries the
    other members, and signs nothing while the file exists.

    Attributes:
        since: When the signer began to catch up.
        epoch: The highest epoch of a cluster record that a member has shown.
        crl_number: The highest number of a revocation list that a member has shown.
        heard: The signing keys of the members that have responded.
        giver: The previous signer, if it handed over its files.
        extra: The fields that a newer version of keel wrote.
    """

    since: datetime
    epoch: int = 0
    crl_number: int = 0
    heard: tuple[SigningKey, ...] = ()
    giver: SigningKey | None = None


class Reservation(StateRecord, frozen=True, kw_only=True):
    """The content of forming.json: the node with the key `by` runs `keel mesh etcd form`.

    From `since` to `until`, no other node can reserve this node.
    """

    by: SigningKey
    since: datetime
    until: datetime


class Reset(StateRecord, frozen=True, kw_only=True):
    """The content of reset.json, which exists while `keel mesh etcd reset` is in progress.

    `record` is the accepted record of the new cluster. `revision` and `keys` are the revision and
    the number of keys that the prepared data must have.
    """

    record: bytes
    revision: int
    keys: int | None = None


def enqueue(queue: Queue, entry: Queued) -> Queue:
    """Return the queue with `entry` appended.

    If the same request is already queued, `entry` replaces it. The request then keeps its position,
    and its values of `since`, `attempts` and `last_try`.
    """
    old = entry_of(queue, entry.what, entry.subject)
    if old is None:
        return replace(queue, entries=(*queue.entries, entry))
    kept = replace(entry, since=old.since, attempts=old.attempts, last_try=old.last_try)
    return _update(queue, kept)


def tried(queue: Queue, entry: Queued, now: datetime, why: str) -> Queue:
    """Return the queue after an attempt for `entry` has failed at `now`, for the reason `why`."""
    return _update(queue, replace(entry, attempts=entry.attempts + 1, last_try=now, why=why))


def dequeue(queue: Queue, what: Wanted, subject: SigningKey) -> Queue:
    """Return the queue without the request of this kind for this member."""
    kept = tuple(e for e in queue.entries if (e.what, e.subject) != (what, subject))
    return replace(queue, entries=kept)


def fail(
    failures: Failures, *, code: str, subject: str, text: str, remedy: str, now: datetime
) -> Failures:
    """Return the list with a failure that occurred at `now`. A known failure keeps its `since`."""
    since = next((f.since for f in failures.entries if (f.code, f.subject) == (code, subject)), now)
    new = Failure(code=code, subject=subject, text=text, remedy=remedy, since=since, last=now)
    others = mend(failures, code=code, subject=subject).entries
    return replace(failures, entries=(*others, new))


def mend(failures: Failures, *, code: str, subject: str) -> Failures:
    """Return the list without the failure that has this code and subject."""
    kept = tuple(f for f in failures.entries if (f.code, f.subject) != (code, subject))
    return replace(failures, entries=kept)


def entry_of(queue: Queue, what: Wanted, subject: SigningKey) -> Queued | None:
    """Return the queued request of this kind for this member, or None."""
    return next((e for e in queue.entries if (e.what, e.subject) == (what, subject)), None)


def _update(queue: Queue, new: Queued) -> Queue:
    old = entry_of(queue, new.what, new.subject)
    return replace(queue, entries=tuple(new if entry is old else entry for entry in queue.entries))
