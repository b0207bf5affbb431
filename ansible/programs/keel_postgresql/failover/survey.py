"""Asks every host's server for the end of its log.

Patroni's API is not enough: it does not say whether a restarted standby still replays the log on
its disk, or where a standby takes its log from.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import AbstractContextManager
from dataclasses import replace

from keel_postgresql import sql
from keel_postgresql.failover.record import Record
from keel_postgresql.failover.rule import Position, Report, Survey
from keel_postgresql.host import Host, Session, SqlError
from keel_postgresql.patroni import Config, Member

# Such a connection takes SQL and IDENTIFY_SYSTEM, and does not compete with the applications for
# max_connections.
KEYWORDS = {
    "replication": "database",
    "application_name": "postgresql-failover",
    "connect_timeout": "6",
}
RUNNING = ("running", "streaming", "in archive recovery")
STATE = """
    select pg_is_in_recovery(),
        current_setting('primary_conninfo'),
        (select sender_host from pg_stat_wal_receiver),
        (select wait_event from pg_stat_activity where backend_type = 'startup'),
        exists (select from pg_ls_dir(%s, true, false) as copy
                where (pg_stat_file(%s || '/' || copy || '/data', true)).isdir),
        (pg_stat_file(%s, true)).size is not null,
        (pg_stat_file(%s, true)).size is not null
"""
WAITS_FOR_LOG = ("RecoveryWalStream", "RecoveryRetrieveRetryInterval")


def running_peers(config: Config, members: Sequence[Member]) -> list[Member]:
    """A stopped host may be off already, and a connection would wait for its timeout."""
    return [one for one in members if one.name != config.name and one.state in RUNNING]


def connect_to_peer(host: Host, config: Config, peer: Member) -> AbstractContextManager[Session]:
    return sql.connect_to(host, peer.address, config.superuser, **KEYWORDS)


def read_report(host: Host, session: Session, name: str, candidate: str) -> Report:
    """`candidate` is an address. The position is read last, so a final position cannot grow."""
    old, mark = str(host.layout.old_data), str(host.layout.doubt)
    (state,) = session.query(STATE, old, old, mark, str(host.layout.hold))
    is_standby, setting, sender, wait_event, has_old_data, may_have_gone_back, is_held = state
    ((_, timeline, offset, _),) = session.query("IDENTIFY_SYSTEM")
    sources = {*sql.hosts_in(setting), sender}
    is_waiting = wait_event in WAITS_FOR_LOG or (is_held and wait_event == "RestoreCommand")
    return Report(
        name=name,
        position=Position(int(timeline), sql.position(offset)),
        is_replaying=is_standby and not is_waiting,
        has_other_source=not is_standby or bool(sources - {candidate, None}),
        has_old_data=has_old_data,
        may_have_gone_back=may_have_gone_back,
        is_barred=is_held,
    )


def read_own_report(host: Host, config: Config) -> Report:
    """Raises SqlError."""
    with host.connect(seconds=20, host=str(host.layout.sockets), **KEYWORDS) as session:
        return read_report(host, session, config.name, config.address)


def take(
    host: Host, config: Config, members: Sequence[Member], known: Record
) -> tuple[Survey, list[str]]:
    """Return the survey, and why hosts have not reported. Raises SqlError."""
    from concurrent.futures import ThreadPoolExecutor  # An idle pass of the timer needs none.

    def with_bar(report: Report) -> Report:
        is_barred = report.is_barred or known.bars(report.name, report.position.timeline)
        return replace(report, is_barred=is_barred)

    def ask(peer: Member) -> Report | str:
        try:
            with connect_to_peer(host, config, peer) as session:
                return with_bar(read_report(host, session, peer.name, config.address))
        except SqlError as error:
            return f"{peer.name}: {' '.join(str(error).split())}"

    peers = running_peers(config, members)
    with ThreadPoolExecutor(max_workers=16) as pool:
        replies = list(pool.map(ask, peers))
    # This host is asked last, because it may still receive the log that the others have reported.
    own = read_own_report(host, config)
    survey = Survey(
        own=with_bar(own),
        others=[one for one in replies if isinstance(one, Report)],
        hosts=len({*known.hosts, config.name, *(one.name for one in peers)}),
        last=known.last,
    )
    return survey, [one for one in replies if isinstance(one, str)]
