"""Records of unfinished work: queued requests, failures, and operations that are under way."""

from collections.abc import Mapping
from dataclasses import field
from datetime import datetime
from enum import StrEnum

from keel.record_types import StateRecord, public_record, replace
from keel.types import SigningKey


class Wanted(StrEnum):
    ENROL = "enrol"
    RELAY = "relay"
    LEARNER = "learner"
    REPLACE = "replace"
    REVOKE = "revoke"
    CONFIRMATION = "confirmation"  # unused, like REVOKE, but an older queue file may have them


@public_record
class Queued:
    """A request that could not be served yet. `envelope` is the message to send, if any."""

    what: Wanted
    subject: SigningKey
    since: datetime
    why: str
    attempts: int = 0
    last_try: datetime | None = None
    envelope: bytes | None = None
    extra: Mapping[str, object] = field(default_factory=dict)


@public_record
class Queue:
    entries: tuple[Queued, ...] = ()
    extra: Mapping[str, object] = field(default_factory=dict)


@public_record
class Failure:
    code: str
    subject: str
    text: str
    remedy: str
    since: datetime
    last: datetime
    extra: Mapping[str, object] = field(default_factory=dict)


@public_record
class Failures:
    entries: tuple[Failure, ...] = ()
    extra: Mapping[str, object] = field(default_factory=dict)


@public_record
class Restored:
    """restored.json: this signer is new or was restored. It signs nothing while the file exists."""

    since: datetime
    epoch: int = 0  # the highest that a member has shown, like crl_number
    crl_number: int = 0
    heard: tuple[SigningKey, ...] = ()  # the members that have answered
    giver: SigningKey | None = None  # the previous signer, if it handed over its files
    extra: Mapping[str, object] = field(default_factory=dict)


class Reservation(StateRecord, frozen=True, kw_only=True):
    """forming.json: for a time, this node accepts etcd's first root only from `by`."""

    by: SigningKey
    since: datetime
    until: datetime


class Reset(StateRecord, frozen=True, kw_only=True):
    """reset.json: the accepted record of the new cluster, and what its prepared data must hold."""

    record: bytes
    revision: int
    keys: int | None = None


def enqueue(queue: Queue, entry: Queued) -> Queue:
    """Append an entry. One that is queued already keeps its position and its history."""
    old = entry_of(queue, entry.what, entry.subject)
    if old is None:
        return replace(queue, entries=(*queue.entries, entry))
    kept = replace(entry, since=old.since, attempts=old.attempts, last_try=old.last_try)
    return _update(queue, kept)


def tried(queue: Queue, entry: Queued, now: datetime, why: str) -> Queue:
    """Count a failed attempt."""
    return _update(queue, replace(entry, attempts=entry.attempts + 1, last_try=now, why=why))


def dequeue(queue: Queue, what: Wanted, subject: SigningKey) -> Queue:
    kept = tuple(e for e in queue.entries if (e.what, e.subject) != (what, subject))
    return replace(queue, entries=kept)


def fail(
    failures: Failures, *, code: str, subject: str, text: str, remedy: str, now: datetime
) -> Failures:
    """Add a failure. One that is listed already keeps its `since`."""
    since = next((f.since for f in failures.entries if (f.code, f.subject) == (code, subject)), now)
    new = Failure(code=code, subject=subject, text=text, remedy=remedy, since=since, last=now)
    others = mend(failures, code=code, subject=subject).entries
    return replace(failures, entries=(*others, new))


def mend(failures: Failures, *, code: str, subject: str) -> Failures:
    """Remove a failure."""
    kept = tuple(f for f in failures.entries if (f.code, f.subject) != (code, subject))
    return replace(failures, entries=kept)


def give_reasons(queue: Queue, what: Wanted, reasons: Mapping[SigningKey, str]) -> Queue:
    for entry in queue.entries:
        if entry.what is what and entry.subject in reasons:
            queue = _update(queue, replace(entry, why=reasons[entry.subject]))
    return queue


def entry_of(queue: Queue, what: Wanted, subject: SigningKey) -> Queued | None:
    return next((e for e in queue.entries if (e.what, e.subject) == (what, subject)), None)


def _update(queue: Queue, new: Queued) -> Queue:
    old = entry_of(queue, new.what, new.subject)
    return replace(queue, entries=tuple(new if entry is old else entry for entry in queue.entries))
