"""With five hosts, the playbook counts as the guard does. It begins no switchover that the guard
would refuse, and offers a promotion after two deaths. A host that returns keeps the lost commit."""

from __future__ import annotations

from collections.abc import Sequence

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import postgresql, postgresql_backup as backup, postgresql_faults as faults
from netns.steps.laptop import Laptop
from netns.steps.postgresql import ROWS, count_rows, insert_rows
from netns.steps.postgresql_maintenance import expect_check

NAME = "postgresql_five"
LINK = "5ms,0ms,0%"
HEAVY = True
IMAGE = postgresql.INSTALLED
MEMBERS = 5

EVERYONE = A, B, C, D, E = names(5)
SURVIVORS = (C, D, E)


def run(lab: Lab, report: Report) -> None:
    laptop = Laptop(lab, report)
    laptop.prepare(*EVERYONE, layers=postgresql.LAYERS)
    write_inventory(laptop, EVERYONE)
    laptop.play("mesh")
    laptop.play("postgresql", keel_postgresql_primary=A)
    postgresql.create_table(lab, A)
    refused_switchover(lab, report, laptop)
    two_deaths(lab, report, laptop)
    passed_over_host_returns(lab, report)


def write_inventory(laptop: Laptop, hosts: Sequence[Name]) -> None:
    variables = {name: laptop.host(name, public=True) for name in hosts}
    laptop.write_inventory(variables, keel_spec={"etcd": {"election_ms": 1500}})


def refused_switchover(lab: Lab, report: Report, laptop: Laptop) -> None:
    faults.patroni(lab, "stop", D, E)
    demotions = postgresql.demotions(lab, [A])
    played = laptop.play("postgresql", "--limit", B, keel_postgresql_primary=B)
    report.expect("1 more of d, e" in played.output, "the playbook names the hosts")
    faults.patroni(lab, "start", D, E)
    has_stayed = postgresql.wait_for_primary(lab, EVERYONE) == A
    report.expect(has_stayed and postgresql.demotions(lab, [A]) == demotions, "a has kept its role")


def two_deaths(lab: Lab, report: Report, laptop: Laptop) -> None:
    with faults.lagging(lab, *SURVIVORS):
        insert_rows(lab, A, "last")
        lab.kill(A, B)
    expect_check(lab, report, C, "primary", "critical", "1 more of a, b")
    write_inventory(laptop, SURVIVORS)
    played = laptop.play("postgresql", check=False)
    is_refused = played.status != 0 and "left only on c, d, e" in played.output
    report.expect(is_refused and not played.changed, "the playbook asks before it changes anything")
    laptop.play("postgresql", postgresql_promote=C)
    report.expect(postgresql.wait_for_primary(lab, SURVIVORS) == C, "c is the primary")
    faults.patroni(lab, "stop", C)
    primary = postgresql.wait_for_primary(lab, (D, E))
    report.expect(faults.acknowledges(lab, primary), "the next failover counts only three hosts")
    faults.patroni(lab, "start", C)


def passed_over_host_returns(lab: Lab, report: Report) -> None:
    lab.start(B)
    lab.wait(lambda: faults.copies(lab, B) > 0, 2 * PATIENCE_SECONDS, "the repair of b")
    postgresql.wait_for_primary(lab, (B, *SURVIVORS))
    report.expect(count_rows(lab, B, "last") == 0, faults.repairs(lab, B))
    kept = expect_check(lab, report, B, "disk", "warning", "may have commits").split()[0]
    # With an archive, b would have fetched the history of the timeline that has left it behind.
    lab.exec(B, ["sh", "-ec", f"cp -a {postgresql.DATA}/pg_wal/*.history {kept}/pg_wal"])
    page = postgresql.MANUAL.with_stem("postgresql-repair")
    backup.type_manual(lab, B, "passed-over", page)
    rows = count_rows(lab, B, "last", "port=5433")
    report.expect(rows == ROWS, f"the data that b has kept has {rows} of the {ROWS} lost rows")
    backup.type_manual(lab, B, "pg_ctl stop", page)
    lab.exec(B, ["rm", "-r", kept])
    expect_check(lab, report, B, "disk", "ok")
