"""What the hosts must know about each other after a failure, and the operator's consent.

The record is a part of Patroni's settings in etcd, which Patroni stores and ignores.

Invariants:
* The list has every host that may have the only second copy of a commit. A new host enters the list
  after its copy, and before its server starts.
* (L1) A host leaves the list only after a standby that stays has received all of the primary's log.
* (L2) A host that was passed over may have commits that the primary lacks, even on a timeline with
  the same number. Its data is not deleted, and it is barred from promotions. If the reason was only
  a doubt about a witness, such commits lie after the recorded position. The host is then barred
  only while it has a later timeline.
* (L3) A former primary that takes the lock back passes over all other hosts, because any of them
  may have confirmed its successor's commits. They keep their data even before that is recorded.
* (L4) A record that lacks the primary's promotion or a host has gone back in time, and may have
  forgotten that a host was passed over. The host then keeps its data too.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import asdict, astuple, dataclass, field
from pathlib import Path

from keel_postgresql import durable, patroni
from keel_postgresql.failover import rule
from keel_postgresql.failover.rule import Position, Promotion, Survey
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
    doubts: Mapping[str, Position] = field(default_factory=dict)
    """For some of those hosts, the position up to which the primary has their log (L2)."""

    def is_former(self, primary: Promotion) -> bool:
        """Return whether this primary has taken the lock back after a later promotion.

        The timelines alone do not show that, because a forced promotion can repeat a number.
        """
        if self.last is None or self.last == primary:
            return False
        return self.last.timeline > primary.timeline or primary.name in self.passed_over

    def must_keep_data(self, standby: str, primary: Promotion) -> bool:
        """Whether a primary may have passed over the standby (L2, L3, L4).

        Observe the primary first, so that the record is not older.
        """
        return standby in self.passed_over or not self._describes(standby, primary)

    def doubt_about(self, standby: str, primary: Promotion) -> Position | None:
        """Return a position if the standby must keep its data only for commits after it (L2)."""
        return self.doubts.get(standby) if self._describes(standby, primary) else None

    def bars(self, name: str, timeline: int | None) -> bool:
        """Return whether a host's log may belong to a history that was left behind (L2)."""
        doubt = self.doubts.get(name)
        is_comparable = doubt is not None and timeline is not None and timeline <= doubt.timeline
        return name in self.passed_over and not is_comparable

    def may_share_number(self, name: str, timeline: int) -> bool:
        """Return whether the primary may have another timeline with this host's number (L2)."""
        if name in self.doubts:
            return self.bars(name, timeline)
        return name in self.passed_over and self.last is not None and timeline >= self.last.timeline

    def doubted_by(self, found: Survey) -> frozenset[str]:
        """Return the hosts that a promotion must pass over, beyond what the record says."""
        end = found.own.position
        covered = {name for name in self.passed_over if self.doubts.get(name, end) <= end}
        missing = self.hosts - covered - {found.own.name, *found.witnesses}
        return missing if found.is_doubtful else frozenset()

    def is_before(self, primary: Promotion) -> bool:
        """Return whether the record lacks this primary's promotion (L4)."""
        return self.last is not None and self.last.timeline < primary.timeline

    def _describes(self, standby: str, primary: Promotion) -> bool:
        is_listed = standby in self.hosts or not self.is_list_stored
        return is_listed and not self.is_former(primary) and not self.is_before(primary)

    def foresee(
        self, timelines: Mapping[str, int | None], *, with_old_data: Collection[str] = ()
    ) -> None:
        """Raise Impasse unless the guard can allow one of these hosts."""
        barred = {name for name, timeline in timelines.items() if self.bars(name, timeline)}
        try:
            rule.foresee(
                timelines, self.hosts, self.last, with_old_data=with_old_data, barred=barred
            )
        except rule.Impasse:
            # The rule would name these hosts as missing, although they run.
            left_behind = ", ".join(sorted(barred))
            if left_behind and self.last and self.last.name not in timelines:
                reason = f"{self.last.name} is away, and has continued without {left_behind}"
                raise rule.Impasse(reason) from None
            raise


def parse(host: Host, settings: Document, *, history: History, failsafe: Collection[str]) -> Record:
    """`history` and `failsafe` stand in for the parts that an earlier release has not recorded."""
    last: Promotion | None
    match settings.get(PROMOTION), history:
        case {"name": str(name), "timeline": int(timeline)}, _:
            last = Promotion(name=name, timeline=timeline)
        case _, [*_, [int(ended), *_]]:
            last = Promotion(name="the last primary", timeline=ended + 1)
        case _:
            last = None
    passed_over = settings.get(PASSED_OVER) or {}
    return Record(
        last=last,
        hosts=frozenset(settings.get(HOSTS) or max(failsafe, _hosts_of_last_run(host), key=len)),
        is_list_stored=bool(settings.get(HOSTS)),
        passed_over=frozenset(passed_over),
        doubts={name: Position(*end) for name, end in passed_over.items() if isinstance(end, list)},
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
    host: Host,
    config: Config,
    promotion: Promotion,
    *,
    passed_over: Collection[str] = (),
    after: Position | None = None,
) -> None:
    """With `after`, the primary has those hosts' log up to that position. Raises Failure."""
    value = list(astuple(after)) if after else True
    more = {PASSED_OVER: dict.fromkeys(sorted(passed_over), value)} if passed_over else {}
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
    host.layout.isolation.unlink(missing_ok=True)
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
