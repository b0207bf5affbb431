"""The content of alerts.json: the open alerts, and the history for `keel mesh log`. Pure."""

import re
from collections.abc import Mapping
from datetime import datetime, timedelta
from enum import StrEnum

from msgspec import Struct, field

from keel.mesh.monitoring.problems.catalog import entry_of
from keel.mesh.monitoring.problems.codes import Code
from keel.mesh.monitoring.problems.problem import Scope, Severity
from keel.mesh.node import tend_steps
from keel.results.remedy import NextCommand
from keel.values.record_types import StateRecord

JOURNAL = "journal"  # This channel always exists.
NOT_SENT_KEY = (Code.ETCD_FAILED, tend_steps.ALERTS.name)  # The alert about a channel that fails.
NOT_RUNNING = "not-running"  # The code of an episode in which a member itself was off.
SHORTEST_DOWNTIME = timedelta(seconds=210)
"""A reboot seems up to a minute longer than it was, and must not count as an outage."""
MAX_OPEN = 256
MAX_HISTORY = 100
MAX_HISTORY_TEXT_BYTES = 200  # The history must fit into one response on the channel.
_LAST_WORD = re.compile(r" \S{0,40}$")  # A longer word is cut, because it may be the whole message.


class Event(StrEnum):
    RAISED = "raised"
    REMINDER = "reminder"
    CLOSED = "closed"


class Alert(StateRecord, frozen=True, kw_only=True):
    """A warning from its first detection until every channel in `told` knows its resolution."""

    code: str
    subject: str
    severity: Severity
    text: str
    remedy: str
    hint: str = ""  # The short form of `remedy`, if there is one.
    next: tuple[NextCommand, ...] = ()
    caused_by: str | None = None
    since: datetime
    at_once: bool | None = None
    incident: str = ""
    """The alerts of one event have the same value. An alert of an earlier release has none."""
    episodes: int = 1  # How often the warning has appeared, without a long pause.
    returned: datetime | None = None  # When the latest episode began, if that is not `since`.
    cleared: datetime | None = None  # When the warning cleared. It may still return.
    over: datetime | None = None  # The same time, once the alert is resolved.
    orphaned: datetime | None = None  # When the cause cleared, for the first minutes after that.
    etcd_served: bool = False  # This node has seen etcd serve during the latest episode.
    told: Mapping[str, datetime] = field(default_factory=dict)
    """When each channel last accepted a notice."""
    missed: tuple[str, ...] = ()  # The channels that did not accept the last notice.

    @property
    def key(self) -> tuple[str, str]:
        return self.code, self.subject

    @property
    def is_present(self) -> bool:
        return self.cleared is None and self.over is None

    @property
    def is_outage(self) -> bool:
        return entry_of(self.code).scope is Scope.OUTAGE

    @property
    def is_consequence(self) -> bool:
        return self.caused_by is not None or self.orphaned is not None

    @property
    def began(self) -> datetime:
        return self.returned or self.since


class Recent(StateRecord, frozen=True, kw_only=True):
    """A warning that has cleared, and counts as a further episode if it returns soon."""

    code: str
    subject: str
    since: datetime
    cleared: datetime
    episodes: int


class Failing(StateRecord, frozen=True, kw_only=True):
    """A channel that did not accept its last message."""

    channel: str
    text: str
    since: datetime


class PastEvent(Struct, frozen=True, kw_only=True):
    """An alert was raised or resolved. This is part of a message, so it gains no field."""

    time: datetime
    event: Event
    code: str
    subject: str
    severity: Severity
    since: datetime
    text: str


class Episode(Struct, frozen=True, kw_only=True):
    """A problem from its beginning to its end. This is part of a message, so it gains no field."""

    code: str
    subject: str
    text: str
    since: datetime
    until: datetime | None = None  # None while the problem lasts.
    etcd_served: bool = False


class Election(Struct, frozen=True, kw_only=True):
    """This node has noticed a new leader. This is part of a message, so it gains no field."""

    time: datetime
    cluster_id: int
    term: int
    leader: str


class Alerts(StateRecord, frozen=True, kw_only=True):
    open: tuple[Alert, ...] = ()
    recent: tuple[Recent, ...] = ()
    failing: tuple[Failing, ...] = ()
    history: tuple[PastEvent, ...] = ()
    episodes: tuple[Episode, ...] = ()  # Only those that are over.
    elections: tuple[Election, ...] = ()  # The first is the leader that this node found.


def shortened(text: str) -> str:
    """Return a text for the history or for other members. A long text ends after a whole word."""
    start = text.encode(errors="replace")[:MAX_HISTORY_TEXT_BYTES].decode(errors="ignore")
    return text if start == text else f"{_LAST_WORD.sub('', start)}..."
