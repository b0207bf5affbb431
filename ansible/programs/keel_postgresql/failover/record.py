"""What the hosts must know about each other after a failure, and the operator's consent.

The record is a part of Patroni's settings in etcd, which Patroni stores and ignores.

Invariants:
* The list has every host that may have the only second copy of a commit. A new host enters the list
  after its copy, and before its server starts.
* (L1) A host leaves the list only after a standby that stays has received all of the primary's log.
* (L2) A host that was passed over may have commits that the primary lacks, even on a timeline with
  the same number. It takes no part in a promotion, and its data is not deleted.
* (L3) A former primary that takes the lock back passes over all other hosts, because any of them
  may have confirmed its successor's commits. They keep their data even before that is recorded.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import asdict, dataclass
from pathlib import Path

from keel_postgresql import durable, patroni
from keel_postgresql.failover import rule
from keel_postgresql.failover.rule import Promotion
from keel_postgresql.host import Failure, Host
from keel_postgresql.layout import KEPT_DATA
from keel_postgresql.patroni import Config, Document, History

PROMOTION = "keel_promotion"
# These sets are mappings, because Patroni merges the changes of a mapping, but replaces a list.
HOSTS = "keel_hosts"
PASSED_OVER = "keel_passed_over"


@dataclass(frozen=True, kw_only=True)
class Record:
    last: Promotion | None
    hosts: frozenset[str]
    is_list_stored: bool
    passed_over: frozenset[str]
    """The hosts that may have commits which a primary has left behind."""

    def is_former(self, primary: Promotion) -> bool:
        """Return whether this primary has taken the lock back after a later promotion.

        The timelines alone do not show that, because a forced promotion can repeat a number.
        """
        if self.last is None or self.last == primary:
            return False
        return self.last.timeline > primary.timeline or primary.name in self.passed_over

    def must_keep_data(self, standby: str, primary: Promotion) -> bool:
        """Whether a primary has passed over the standby (L2, L3).

        Observe the primary first, so that the record is not older.
        """
        return standby in self.passed_over or self.is_former(primary)

    def foresee(
        self,
        timelines: Mapping[str, int | None],
        *,
        with_old_data: Collection[str] = (),
        may_lead_alone: bool = False,
    ) -> None:
        """Raise Impasse unless the guard can allow one of these hosts."""
        eligible = {name: timelines[name] for name in timelines.keys() - self.passed_over}
        try:
            rule.foresee(
                eligible,
                {*self.hosts, *timelines},
                self.last,
                with_old_data=with_old_data,
                may_lead_alone=may_lead_alone,
            )
        except rule.Impasse:
            # The rule would name these hosts as missing, although they run.
            left_behind = ", ".join(sorted(timelines.keys() & self.passed_over))
            if left_behind and self.last and self.last.name not in timelines:
                reason = f"{self.last.name} is away, and has continued without {left_behind}"
                raise rule.Impasse(reason) from None
            raise


def parse(host: Host, settings: Document, *, history: History, failsafe: Collection[str]) -> Record:
    """`history` and `failsafe` stand in for the parts that an earlier release has not recorded."""
    last = None
    match settings.get(PROMOTION), history:
        case {"name": str(name), "timeline": int(timeline)}, _:
            last = Promotion(name=name, timeline=timeline)
        case _, [*_, [int(ended), *_]]:
            last = Promotion(name="the last primary", timeline=ended + 1)
    return Record(
        last=last,
        hosts=frozenset(settings.get(HOSTS) or max(failsafe, _hosts_of_last_run(host), key=len)),
        is_list_stored=bool(settings.get(HOSTS)),
        passed_over=frozenset(settings.get(PASSED_OVER) or ()),
    )


def _hosts_of_last_run(host: Host) -> list[str]:
    path = host.layout.library / "hosts"
    return path.read_text().split() if path.exists() else []


def read(host: Host, api: str, *, seconds: float = patroni.SECONDS) -> Record:
    """Ask any host's Patroni. Raises Failure."""
    settings = patroni.document(host, api, "/config", seconds=seconds)
    if not settings:
        raise Failure("Patroni's settings in etcd cannot be read")
    history = [] if PROMOTION in settings else patroni.history(host, api)
    failsafe = {} if settings.get(HOSTS) else patroni.document(host, api, "/failsafe")
    return parse(host, settings, history=history, failsafe=failsafe)


def note_promotion(
    host: Host, config: Config, promotion: Promotion, *, passed_over: Collection[str] = ()
) -> None:
    """Raises Failure."""
    more = {PASSED_OVER: dict.fromkeys(sorted(passed_over), True)} if passed_over else {}
    _change(host, config, {PROMOTION: asdict(promotion), **more})


def add_hosts(host: Host, config: Config, current: Record, names: Collection[str]) -> None:
    """Raises Failure."""
    missing = set(names) - current.hosts if current.is_list_stored else {*names, *current.hosts}
    if missing:
        _change(host, config, {HOSTS: dict.fromkeys(sorted(missing), True)})


def remove_hosts(host: Host, config: Config, names: Collection[str]) -> None:
    """The list must be stored, and a standby that stays must have the whole log (L1).

    Raises Failure.
    """
    _change(host, config, {HOSTS: dict.fromkeys(names)})


def note_return(host: Host, config: Config, current: Record) -> None:
    """This host has no log beyond the primary's history any more (L2). Raises Failure."""
    if config.name in current.passed_over:
        protect_old_data(host)
        _change(host, config, {PASSED_OVER: {config.name: None}})


def protect_old_data(host: Host) -> None:
    """Leave it to the operator to delete the data that a repair has put aside."""
    for path in host.layout.old_data.glob("*/data"):
        durable.replace(path, path.with_name(KEPT_DATA))


def _change(host: Host, config: Config, patch: Document) -> None:
    try:
        patroni.order(host, config, "PATCH", "/config", patch)
    except Failure as objection:
        raise Failure(f"the record in etcd cannot be changed: {objection}") from None


def consent(host: Host) -> Path:
    """Return the file with which this host is promoted once, although it may lack commits."""
    return host.layout.data.with_suffix(".promote")
