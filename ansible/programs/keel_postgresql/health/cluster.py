"""Judges the database's hosts, for keel's checks and for the playbooks. Changes nothing.

    primary NAME...    exactly one of these hosts is the primary
    standbys NAME...   all the others stream from it
    works              this host is the primary, or a standby that could take over
    spare              commits would continue without this host
    successor          this host is the primary, or a switchover to it is safe

Prints one line, and exits like a Monitoring Plugin. "The guard" is Patroni's hook that allows or
refuses each promotion (keel_postgresql.failover.guard).

Invariants:
* The checks get their hosts from the inventory, because Patroni's list forgets a dead host. They do
  not need etcd, because commits continue without it.
* (H1) A standby counts only if it responds now, and the primary sends to it now. Patroni's list
  shows a dead host as streaming until its key expires.
* (H2) For the playbooks, etcd must also list a standby in the quorum. Patroni hands over to no
  other.
* `spare` and `successor` approve no switchover that the guard would refuse for a lack of hosts.
* No hint offers to drop the data of a host that a promotion has left out, because that host may
  have commits that the primary lacks.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any

from keel_postgresql import patroni, plugin, room
from keel_postgresql.failover import history, hold, record
from keel_postgresql.failover.hold import Hold
from keel_postgresql.failover.record import Record
from keel_postgresql.failover.rule import Impasse, Promotion
from keel_postgresql.host import MB, Failure, Host, SqlError
from keel_postgresql.patroni import PATRONICTL
from keel_postgresql.plugin import CRITICAL, UNKNOWN, WARNING, Problem

ETCD_SECONDS = 30
MAX_LAG = 64 * MB
MAX_REPLAY_LAG = 1024 * MB
"""A long query on a standby delays the replay, but that standby still confirms commits."""
BROKEN = "does not stream"
MUST_KEEP_DATA = "keel_must_keep_data"
HOLD = "keel_hold"

Status = Mapping[str, Any]
"""A host's reply to GET /patroni, with this module's two keys. It is empty for a silent host."""
Cluster = Mapping[str, Status]


def find_primary(cluster: Cluster) -> str:
    """Return the name of the only primary. Raises Problem."""
    found = [
        name
        for name, status in cluster.items()
        if (status.get("role"), status.get("state")) == ("primary", "running")
    ]
    if len(found) == 1:
        return found[0]
    silent = ", ".join(name for name, status in cluster.items() if not status)
    if silent and not found:
        raise Problem(
            CRITICAL,
            f"No primary responds, and Patroni is silent on {silent}",
            "a failover can take a minute. If this lasts, start each machine that is off. On a"
            " machine that runs, use `systemctl start patroni` and `journalctl -u patroni`",
        )
    # Patroni reports the state `unknown` if it cannot connect to its own server.
    for name, status in cluster.items():
        if not found and (status.get("role"), status.get("state")) == ("primary", "unknown"):
            raise Problem(
                CRITICAL,
                f"The primary {name} accepts no connection, as with a full disk",
                f"run `keel mesh checks postgresql-disk` and `journalctl -u patroni` on {name}",
            )
    text = f"{' and '.join(found)} each run as a primary" if found else "There is no primary"
    raise Problem(CRITICAL, text, f"run `{PATRONICTL} list` and `journalctl -u patroni`")


def repair_hint(names: Collection[str]) -> str:
    return (
        "a repair begins in a few minutes. Only if `journalctl -u postgresql-repair` there"
        " shows a refusal other than a full disk, drop that data with"
        f" `{PATRONICTL} reinit --force keel {' '.join(names)}`"
    )


def broken_standby(name: str, status: Status) -> Problem:
    if status.get(MUST_KEEP_DATA):
        return Problem(
            WARNING,
            f"{name} {BROKEN}, and may have commits that the primary lacks",
            "a repair begins in a few minutes, and keeps that data. If this lasts, run"
            " `journalctl -u postgresql-repair` there",
        )
    return Problem(WARNING, f"{name} {BROKEN}", repair_hint([name]))


def standby_problem(name: str, status: Status, primary: Status) -> Problem | None:
    """Return why this host is no working standby (H1)."""
    if not status:
        hint = (
            "start each machine that is off. On a machine that runs, use"
            " `systemctl restart patroni`. For a new machine, run the playbook `postgresql`"
        )
        return Problem(WARNING, f"Patroni does not respond on {name}", hint)
    states = {row["application_name"]: row["state"] for row in primary.get("replication", [])}
    journal = f"run `journalctl -u patroni` on {name}"
    is_copying = status.get("state") == "creating replica"
    if is_copying and not any(row["state"] == "backup" for row in primary.get("replication", [])):
        return Problem(WARNING, f"{name} needs a copy, but receives none", journal)
    if is_copying or states.get(name) == "catchup":
        return Problem(WARNING, f"{name} is catching up", f"wait, or {journal}")
    if states.get(name) != "streaming" or status.get("replication_state") != "streaming":
        return broken_standby(name, status)
    if status["xlog"]["paused"]:
        # Unless Patroni is paused too, it resumes the replay within seconds.
        hint = f"run `{PATRONICTL} resume`"
        return Problem(WARNING, f"{name} has paused the replay of the log", hint)
    log, end = status["xlog"], primary["xlog"]["location"]
    lag = end - log["replayed_location"]
    # After a restart, the received position starts again at the beginning of a segment.
    if min(lag, end - log.get("received_location", 0)) > MAX_LAG or lag > MAX_REPLAY_LAG:
        return Problem(WARNING, f"{name} is {lag // MB} MB behind", f"wait, or {journal}")
    return None


def require_one_history(cluster: Cluster) -> None:
    """Raise Problem if a standby is held. The steps do not fit into a check's line."""
    holds: dict[str, Hold] = {name: one[HOLD] for name, one in cluster.items() if HOLD in one}
    if not holds:
        return
    # The log decides whether the host can be promoted. A later commit includes the earlier ones.
    name = max(holds, key=lambda name: (holds[name].commit.time, holds[name].is_in_log))
    place = "on its disk" if holds[name].is_in_log else "only in its running server"
    raise Problem(
        CRITICAL,
        f"The primary has lost commits. Held standbys: {', '.join(holds)}. {name} has the last"
        f" commit {place}",
        f"restart nothing, and choose a history. See {hold.MANUAL}",
    )


def standby_problems(cluster: Cluster) -> dict[str, Problem]:
    primary = find_primary(cluster)
    return {
        name: problem
        for name, status in cluster.items()
        if name != primary and (problem := standby_problem(name, status, cluster[primary]))
    }


def check_primary(cluster: Cluster) -> str:
    primary = find_primary(cluster)
    if cluster[primary].get("pause"):
        text = "Patroni is paused, so no standby would take over"
        raise Problem(WARNING, text, f"run `{PATRONICTL} resume`")
    return f"{primary} is the primary"


def check_standbys(cluster: Cluster) -> str:
    problems = standby_problems(cluster)
    if not problems:
        return f"{len(cluster) - 1} standbys stream from {find_primary(cluster)}"
    # A check's line has room for one hint, and one command covers all broken standbys.
    broken = [name for name, problem in problems.items() if problem.text.endswith(BROKEN)]
    texts = [problem.text for name, problem in problems.items() if name not in broken]
    if not broken:
        raise Problem(WARNING, "; ".join(texts), next(iter(problems.values())).hint)
    first = f"{', '.join(broken)} {BROKEN if len(broken) == 1 else 'do not stream'}"
    raise Problem(WARNING, "; ".join([first, *texts]), repair_hint(broken))


def working_hosts(cluster: Cluster, quorum: Collection[str]) -> set[str]:
    """Return the primary, and the standbys that confirm commits and could take over (H2)."""
    require_one_history(cluster)
    check_primary(cluster)
    primary = find_primary(cluster)
    rows = cluster[primary].get("replication", [])
    confirming = {row["application_name"] for row in rows if row["sync_state"] == "quorum"}
    return {primary} | (confirming.intersection(quorum) - standby_problems(cluster).keys())


def check_works(cluster: Cluster, quorum: Collection[str], name: str) -> str:
    if name in working_hosts(cluster, quorum):
        return f"{name} works"
    outside = Problem(WARNING, f"{name} is not in Patroni's quorum", f"run `{PATRONICTL} list`")
    raise standby_problems({name: {}, **cluster}).get(name, outside)


def running_timelines(cluster: Cluster) -> dict[str, int | None]:
    """Return the hosts whose servers could report to the guard."""
    running = (name for name, status in cluster.items() if status.get("state") == "running")
    return {name: cluster[name].get("timeline") for name in running}


def require_switchover(cluster: Cluster, known: Record, primary: str) -> None:
    """Refuse a switchover that the guard would refuse for a lack of hosts.

    The primary counts among those hosts, because it reports to the guard once it is a standby.
    """
    try:
        known.foresee(dict.fromkeys(running_timelines(cluster)))
    except Impasse as impasse:
        raise Problem(
            WARNING,
            f"The primary {primary} cannot hand over, because {impasse}",
            "start those hosts. Or remove them from the inventory, and run the playbook"
            " `postgresql`",
        ) from None


def check_spare(cluster: Cluster, quorum: Collection[str], name: str) -> str:
    others = working_hosts(cluster, quorum) - {name}
    if len(others) < 2:
        raise Problem(
            WARNING,
            f"The database cannot spare {name}, because commits need two working hosts, "
            f"and {f'only {min(others)}' if others else 'none'} would be left",
            f"run `{PATRONICTL} list`, and `journalctl -u patroni` on each host that is missing "
            "or not streaming",
        )
    return f"The database can spare {name}"


def check_successor(cluster: Cluster, quorum: Collection[str], name: str) -> str:
    primary = find_primary(cluster)
    if name == primary:
        return f"{name} is the primary"
    check_works(cluster, quorum, name)
    check_spare(cluster, quorum, primary)
    return f"{name} can take over"


def find_hold(host: Host, name: str, address: str, status: Status) -> Hold | None:
    """Another host shows its hold only while its server responds. Its own check always does."""
    if status.get("role") == "primary" or status.get("replication_state") == "streaming":
        return None
    with suppress(Failure, SqlError, OSError):
        config = patroni.read_config(host)
        if name == config.name:
            return hold.read(host)
        if status.get("state") == "running":
            with history.connect(host, config, address) as session:
                ((text,),) = session.query("select pg_read_file(%s, true)", str(host.layout.hold))
            return hold.parse(text) if text else None
    return None


def ask_all(host: Host, addresses: Mapping[str, str]) -> Cluster:
    def ask(name: str) -> Status:
        status = patroni.document(host, patroni.api_of(addresses[name]), "/patroni")
        held = find_hold(host, name, addresses[name], status)
        return {**status, HOLD: held} if held else status

    with ThreadPoolExecutor(max_workers=16) as pool:
        cluster = dict(zip(addresses, pool.map(ask, addresses), strict=True))
    with suppress(Problem, Failure):  # Without a primary or etcd, Patroni drops no data either.
        if faulty := [name for name in standby_problems(cluster) if cluster[name]]:
            leader = find_primary(cluster)
            primary = Promotion(name=leader, timeline=cluster[leader].get("timeline", 0))
            known = record.read(host, patroni.api_of(addresses[leader]), seconds=3)
            for name in faulty:
                if known.must_keep_data(name, primary):
                    cluster[name] = {**cluster[name], MUST_KEEP_DATA: True}
    return cluster


def listed_members(host: Host) -> Any:
    """Unlike the API, patronictl also works while this host's Patroni is stopped."""
    unreadable = Problem(UNKNOWN, "Patroni cannot read etcd", "run `keel mesh status`")
    try:
        done = host.run(*PATRONICTL.split(), "list", "--format", "json", seconds=ETCD_SECONDS)
    except Failure:
        raise unreadable from None
    if done.status != 0:
        raise unreadable
    return json.loads(done.output or "[]")


def require_election(host: Host, cluster: Cluster) -> None:
    """Raise Problem if there is no primary, and the hosts that run cannot elect one."""
    timelines = running_timelines(cluster)
    if not timelines or any(cluster[name].get("role") == "primary" for name in cluster):
        return
    try:
        known = record.read(host, patroni.api_of(f"{min(timelines)}.keel"), seconds=3)
        known.foresee(timelines)
    except Failure:
        return  # Without etcd, the check still reports the missing primary.
    except Impasse as impasse:
        raise Problem(
            CRITICAL,
            f"There is no primary, because {impasse}",
            "start such a machine and its Patroni. If its data is lost, or you cannot wait, run"
            " the playbook `postgresql`, which offers to promote a survivor",
        ) from None


def run_check(host: Host, question: str, names: Sequence[str]) -> str:
    check = {"primary": check_primary, "standbys": check_standbys}[question]
    # Patroni's list forgets a dead host, so the names come from the inventory.
    cluster = ask_all(host, {name: f"{name}.keel" for name in names})
    try:
        if question == "standbys":
            require_one_history(cluster)  # That is also the reason for a missing primary.
        require_election(host, cluster)
        return check(cluster)
    except Problem as problem:
        if not room.is_full(host):
            raise
        hint = "make room, as `keel mesh checks postgresql-disk` says"
        raise Problem(problem.state, f"This host's disk is full. {problem.text}", hint) from None


def judge(host: Host, question: str, *names: str) -> str:
    if names:
        return run_check(host, question, names)
    members = listed_members(host)
    addresses = {one["Member"]: one["Host"] for one in members}
    cluster = ask_all(host, addresses)
    quorum = [one["Member"] for one in members if one["Role"] == "Quorum Standby"]
    name = patroni.read_config(host).name
    questions = {"works": check_works, "spare": check_spare, "successor": check_successor}
    answer, primary = questions[question](cluster, quorum, name), find_primary(cluster)
    if question == "works" and host.layout.doubt.exists():
        # Until then, the next host's reboot would pause commits for longer.
        hint = "wait, or run `systemctl start postgresql-repair.timer`"
        raise Problem(WARNING, f"{name} has not yet compared its log with the primary's", hint)
    moves_primary = question == ("spare" if name == primary else "successor")
    if moves_primary:
        require_switchover(cluster, record.read(host, patroni.api_of(addresses[primary])), primary)
    return answer


def main(host: Host, arguments: Sequence[str]) -> int:
    return plugin.report(host, lambda: judge(host, *arguments))
