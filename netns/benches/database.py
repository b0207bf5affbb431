"""Measures PostgreSQL, as the playbook sets it up, while one site after the other dies.

An application on each site commits rows. The pause is the longest time between two commits that an
application on a surviving site saw. The application on the dying site shows a loss best, because a
primary's acknowledgment reaches it before any standby could have the row.

In each round, a standby's site dies with etcd's leader, which is the harder case for the primary.
Then the primary's site dies, with etcd's leader in every second round.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import dataclass

from netns.benches import failover, rows
from netns.benches.cuts import SETTLE_SECONDS, Say
from netns.benches.rows import Row
from netns.machines.lab import Lab
from netns.network.topology import Name, Quality
from netns.scenario import SHORT, STANDARD, Report, measure_link
from netns.steps import etcdcluster, etcdoptions, mesh, postgresql, postgresql_faults
from netns.steps.laptop import Laptop

ROUNDS = 10
STANDBY_GOAL_SECONDS = 5.0
AFTERMATH_SECONDS = 5.0
"""The applications go on for this long after Patroni has dropped the dead site."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Setting:
    """The links and etcd's election timeout, and the goal for the primary's death with them."""

    link: Quality
    election_ms: int
    goal_seconds: float


SLOW = Setting(link=STANDARD, election_ms=5000, goal_seconds=60)
FAST = Setting(link=failover.LINK, election_ms=failover.ELECTION_MS, goal_seconds=30)


@dataclass(frozen=True, slots=True, kw_only=True)
class Death:
    """What the applications saw when one site died."""

    of_primary: bool
    of_etcd_leader: bool
    pause: float
    acknowledged: int
    lost: int


def set_up(lab: Lab, names: Sequence[Name], setting: Setting) -> None:
    """Boot the appliances, form the mesh, and run the playbook."""
    lab.up(members=len(names), link=SHORT)
    for name in names:
        etcdoptions.write(lab, name, f"election_ms: {setting.election_ms}")
    mesh.join_all(lab, names)
    laptop = Laptop(lab, Report("postgresql"))
    laptop.prepare(*names, layers=postgresql.LAYERS)
    laptop.write_inventory({name: laptop.host(name) for name in names})
    laptop.play("postgresql")
    postgresql.create_table(lab, names[0])


def measure(lab: Lab, names: Sequence[Name], setting: Setting, rounds: int, out: Say) -> list[Row]:
    """Kill a standby's site and the primary's site in each round."""
    set_links(lab, names, setting.link)
    out(f"{lab.describe()}, link {setting.link}: {measure_link(lab, names)}")
    out(f"Patroni's settings: {postgresql.api(lab, names[0], 'config')}")
    deaths = []
    for number in range(rounds):
        for of_primary in (False, True):
            primary = postgresql.wait_for_primary(lab, names)
            postgresql_faults.wait_for_end_of_doubt(lab, names)
            standbys = [name for name in names if name != primary]
            victim = primary if of_primary else standbys[number % 2]
            leader = standbys[0] if of_primary and number % 2 else victim
            postgresql.move_etcd_leader(lab, leader)
            set_links(lab, names, setting.link)
            deaths.append(kill(lab, names, victim, primary=primary, leader=leader))
            demotions = postgresql.demotions(lab, names)
            out(f"round {number + 1}, {victim}: {deaths[-1]}, {demotions} demotions so far")
            bring_back(lab, names, victim)
    return table(setting, deaths, postgresql.demotions(lab, names))


def kill(lab: Lab, names: Sequence[Name], victim: Name, *, primary: Name, leader: Name) -> Death:
    """Cut a site's power while the applications commit, and wait until Patroni has dropped it."""
    survivors = [name for name in names if name != victim]
    writers = postgresql.start_writers(lab, names)
    time.sleep(SETTLE_SECONDS)
    lab.cut(victim)  # A dying appliance would otherwise close its connections.
    lab.kill(victim)
    postgresql.wait_for_primary(lab, survivors)
    living = [writer for writer in writers if writer.name != victim]
    time.sleep(AFTERMATH_SECONDS)
    for writer in living:
        writer.wait_for_commit()
    for writer in writers:
        writer.stop()
    return Death(
        of_primary=victim == primary,
        of_etcd_leader=victim == leader,
        pause=max(writer.longest_pause() for writer in living),
        acknowledged=sum(len(writer.acknowledged) for writer in writers),
        lost=sum(len(writer.lost(survivors[0])) for writer in writers),
    )


def bring_back(lab: Lab, names: Sequence[Name], victim: Name) -> None:
    """Boot the site. It catches up over a fast link, which shortens the run."""
    set_links(lab, names, SHORT)
    lab.heal(victim)
    lab.start(victim)
    etcdcluster.wait_for_voters(lab, names)
    postgresql.wait_for_primary(lab, names)


def set_links(lab: Lab, names: Sequence[Name], link: Quality) -> None:
    for name in names:
        lab.set_link(name, link)


def table(setting: Setting, deaths: Sequence[Death], demotions: int) -> list[Row]:
    """Compare the deaths with the goals."""
    prefix = f"PostgreSQL, link {setting.link}, `election_ms: {setting.election_ms}`"
    lost = sum(death.lost for death in deaths)
    found = [
        Row(
            what=f"{prefix}: acknowledged commits that were lost",
            keel=f"{lost} of {sum(death.acknowledged for death in deaths)}",
            goal=f"none: {'**not met**' if lost else 'met'}",
        ),
        Row(
            what=f"{prefix}: demotions of a healthy primary",
            keel=f"{demotions} in {len(deaths)} deaths",
            goal=f"none: {'**not met**' if demotions else 'met'}",
        ),
    ]
    for site, case, goal in (
        ("a standby's site dies with etcd's leader", (False, True), STANDBY_GOAL_SECONDS),
        ("the primary's site dies", (True, False), setting.goal_seconds),
        ("the primary's site dies with etcd's leader", (True, True), setting.goal_seconds),
    ):
        if pauses := [one.pause for one in deaths if (one.of_primary, one.of_etcd_leader) == case]:
            what = f"{prefix}: {site}: the pause in commits (s)"
            verdict = rows.at_most(pauses, goal, " s")
            found.append(Row(what=what, keel=rows.listed(pauses, 1), goal=verdict))
    return found
