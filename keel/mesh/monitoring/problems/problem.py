"""An `Entry` declares a code, and a `Problem` is one occurrence of that code. Pure."""

from collections.abc import Mapping
from datetime import datetime, timedelta
from enum import Enum, StrEnum, auto
from functools import partial

from msgspec import Struct

from keel.mesh.monitoring.problems.codes import Code
from keel.mesh.monitoring.problems.links import Links, When
from keel.results.remedy import Case, NextCommand

HOLD = timedelta(minutes=5)
"""The usual delay of an alert, so that a restart does not cause one."""
AT_ONCE = timedelta(0)
"""The delay for a problem that cannot result from a restart."""
TOGETHER = timedelta(minutes=3)
"""The members sample once a minute, so they notice one event up to this far apart."""


class Severity(StrEnum):
    ADVICE = "advice"  # Nothing has failed, and the status does not need attention.
    WARNING = "warning"
    CRITICAL = "critical"


class Origin(Enum):
    WARNING = auto()  # The status has found the problem, and this node raises an alert.
    NOTE = auto()  # The status has found advice, or a problem for which another member alerts.
    FINDING = auto()  # A check of the doctor has found the problem.


class Scope(Enum):
    """Which members see a warning."""

    NODE = auto()  # Only this node, which therefore reports a critical warning to the others.
    MESH = auto()  # The other members see the same fault.
    OUTAGE = auto()  # Like MESH. Outages that begin within TOGETHER are alerted as one incident.


class Topic(StrEnum):
    """The doctor's checks, in its order. A cause comes before the faults that it can cause."""

    SETUP = "setup"
    ROUTES = "routes"
    FIREWALL = "firewall"
    BRIDGES = "bridges"
    CLOCK = "clock"
    DISK = "disk"
    MEMORY = "memory"
    SOCKETS = "sockets"
    BBR = "bbr"
    FOREIGN_ETCD = "foreign-etcd"
    UNITS = "units"
    UDP = "udp"
    PACKET_SIZE = "packet-size"
    STATUS = "status"
    ELECTION = "election"
    IPV4_LOOPBACK = "ipv4-loopback"
    NAT = "nat"
    PROXY = "proxy"
    RECOVERY_KEY = "recovery-key"
    COPIES = "copies"


class Entry(Struct, frozen=True):
    """`text` and `remedy` are templates with the fields `subject`, `detail` and `title`.

    `title` is for a subject that names a step of `keel mesh etcd tend`. An entry has no remedy if
    the remedy always comes from keel.mesh.monitoring.deciding.disaster_remedies, or from the
    function that finds the problem.
    """

    severity: Severity
    text: str
    remedy: str = ""
    topic: Topic = Topic.STATUS
    scope: Scope = Scope.NODE
    delay: timedelta = HOLD  # How long a warning lasts before it raises an alert.
    explained_by: Links = {}
    """The possible causes, the best first. A display lists the problem below its cause."""
    implied_by: Mapping[Code | None, When] = {}
    """The problems that already say the same. A display then leaves this problem out.
    The key None (`links.ANY_CODE`) stands for a problem with any code."""


critical = partial(Entry, Severity.CRITICAL)
warning = partial(Entry, Severity.WARNING)
advice = partial(Entry, Severity.ADVICE)


class Problem(Struct, frozen=True, kw_only=True):
    """A problem, or advice. `text` and `evidence` have only what was observed, never a guess."""

    code: str
    """A `Code`, or the code of an error that has stopped a check of the doctor."""
    severity: Severity
    text: str
    remedy: str
    origin: Origin = Origin.WARNING
    next: tuple[NextCommand, ...] = ()
    """The commands from which `remedy` was rendered. Empty if the remedy is only text."""
    likely: str = ""
    """The steps for the likely case, if `remedy` also covers rare cases."""
    subject: str = ""
    reason: str = ""
    """Tells apart the cases that share one code. It is usually the `rule` of a `Refused` error."""
    evidence: tuple[str, ...] = ()
    since: datetime | None = None
    """When the problem began. If that is unknown, the alert counts from the first detection."""
    at_once: bool | None = None
    """Whether the alert is raised immediately. None leaves that to the code's delay."""
    caused_by: str | None = None
    implied_by: str | None = None
    """Both are the codes of other problems (keel.mesh.monitoring.deciding.causes)."""

    @property
    def hint(self) -> str:
        """What a display shows of the remedy."""
        if not self.likely:
            return self.remedy
        hidden = (step for step in self.next if step.command not in self.likely)
        omits_loss = any(one.kind is Case.LOST for step in hidden for one in step.only_if)
        example = ", such as a lost machine" if omits_loss else ""
        return f"{self.likely}. For other cases{example}, run `keel mesh status --long`"

    @property
    def is_advice(self) -> bool:
        return self.severity is Severity.ADVICE
