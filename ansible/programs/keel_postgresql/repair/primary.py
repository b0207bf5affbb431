"""What the repair asks the primary.

Invariant: a primary is healthy if it has Patroni's lock, has been promoted, and accepts this
host's replication connection. A host that still waits for its promotion may lack commits.
"""

from __future__ import annotations

import shlex
from dataclasses import dataclass

from keel_postgresql import patroni, sql
from keel_postgresql.failover import own_log, record
from keel_postgresql.failover.rule import Promotion
from keel_postgresql.host import Host, Row
from keel_postgresql.patroni import Config
from keel_postgresql.repair.policy import Refusal

NAME = {"application_name": "postgresql-repair"}
TABLESPACES = """select place from pg_tablespace, pg_tablespace_location(oid) as place
    where starts_with(place, '/')"""
# A diverged standby streams up to the fork again and again, and reports its own later position.
REPLAYED = """select application_name, least(replay_lsn, sent_lsn)::text from pg_stat_replication
    where usename = 'replicator' and state = 'streaming' and replay_lsn is not null"""


@dataclass(frozen=True, kw_only=True)
class Primary:
    host: Host
    """The host that asks."""
    config: Config
    name: str
    address: str
    timeline: int
    run: str
    """Changes with every start and promotion."""

    @property
    def promotion(self) -> Promotion:
        return Promotion(name=self.name, timeline=self.timeline)

    def may_lack_commits(self) -> bool:
        """Return whether the host that asks must keep its data. Raises Failure."""
        known = record.read(self.host, self.config.api)
        if doubt := known.doubt_about(self.config.name, self.promotion):
            return own_log.may_have_commits_after(self.host, doubt)
        # The record does not show a later timeline if etcd has gone back in time.
        is_later = own_log.timeline(self.host) > self.timeline
        return is_later or known.must_keep_data(self.config.name, self.promotion)

    def query(self, statement: str) -> list[Row]:
        """Raises SqlError."""
        with sql.connect_to(self.host, self.address, self.config.superuser, **NAME) as session:
            return session.query(statement)

    def current_standbys(self) -> set[str]:
        """Return the standbys that have replayed all that the primary had at the call."""
        ((flushed,),) = self.query("select pg_current_wal_flush_lsn()::text")
        self.host.sleep(3)
        rows = self.query(REPLAYED)
        return {name for name, replayed in rows if sql.position(replayed) >= sql.position(flushed)}

    def size(self) -> int:
        return int(self.query("select pg_tablespace_size('pg_default')")[0][0])

    def require_directories(self) -> None:
        """Raise Refusal if this host cannot have the primary's tablespaces."""
        places = [place for (place,) in self.query(TABLESPACES)]
        if missing := [place for place in places if not self.host.layout.path(place).is_dir()]:
            paths = shlex.join(missing)
            raise Refusal(
                f"this host lacks the directory of a tablespace: {paths}",
                f"run `install -d -o postgres -g postgres -m 700 {paths}`",
            )


def find_promoted(host: Host, config: Config) -> Primary | None:
    """Return the host with the lock, if its Patroni reports a primary."""
    leader = next((one for one in patroni.members(host, config) if one.role == "leader"), None)
    if leader is None:
        return None
    status = patroni.document(host, patroni.api_of(leader.address), "/primary")
    if status.get("role") != "primary" or "timeline" not in status:
        return None
    return Primary(
        host=host,
        config=config,
        name=leader.name,
        address=leader.address,
        timeline=status["timeline"],
        run=f"{status['timeline']} {status['postmaster_start_time']}",
    )


def find_healthy(host: Host, config: Config) -> Primary | None:
    """Return the primary, which may be this host. Raises SqlError."""
    if primary := find_promoted(host, config):
        with sql.connect_to(
            host, primary.address, config.replicator, replication="true", **NAME
        ) as session:
            session.query("IDENTIFY_SYSTEM")
    return primary
