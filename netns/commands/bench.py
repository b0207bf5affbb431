"""`make bench` compares keel with bare etcd in one run, on the same appliances and links.

It prints a table. docs/figures.md has the published figures.

Each part has its own labs. A part that fails keeps their journals, and the other parts still run.
"""

from __future__ import annotations

import argparse
import contextlib
import os
import sys
import time
import traceback
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from enum import StrEnum
from types import TracebackType

from netns.benches import (
    alert,
    alone,
    bare,
    bootstrap,
    client,
    congestion,
    cuts,
    database,
    database_backup,
    database_upkeep,
    failover,
    footprint,
    idle,
    ipv4,
    journal,
    keys,
    paths,
    power,
    reboot,
    relay,
    replacement,
    rotation,
    services,
    weight,
    writes,
)
from netns.benches.cuts import Side
from netns.benches.rows import Row, table
from netns.machines.lab import Lab, LabError, forget_snapshot
from netns.network import sysctls
from netns.network.topology import Mode, names
from netns.runner import end_like_ctrl_c
from netns.scenario import SHORT, STANDARD, is_void, measure_link
from netns.steps import etcdcluster, mesh

ROUNDS = 3
STABLE_SECONDS = 300.0
THREE = names(3)
ALGORITHMS = (
    "Unless a row names its congestion control, keel uses bbr, and bare etcd cubic.\n"
    "The appliances' default is {default}."
)


class Part(StrEnum):
    """A benchmark that can be selected by name."""

    CERTS = "certs"
    SCALE = "scale"
    BOOTSTRAP = "bootstrap"
    SHORT = "short"
    JOIN = "join"
    LEARNER = "learner"
    WEIGHT = "weight"
    BBR = "bbr"
    BBR_COSTS = "bbr-costs"
    TRAFFIC = "traffic"
    JOURNAL = "journal"
    WRITES = "writes"
    REJOIN = "rejoin"
    ROTATION = "rotation"
    REBOOT = "reboot"
    POWER = "power"
    FAILOVER = "failover"
    POSTGRESQL = "postgresql"
    POSTGRESQL_FAST = "postgresql-fast"
    POSTGRESQL_UPKEEP = "postgresql-upkeep"
    POSTGRESQL_BACKUP = "postgresql-backup"
    SERVICES = "services"
    SERVICES_IDLE = "services-idle"
    ALERT = "alert"
    REPLACE = "replace"
    KEYS = "keys"
    HISTORY = "history"
    CLIENT = "client"
    PATHS = "paths"
    RELAY = "relay"
    RELAY_SLOW = "relay-slow"
    IPV4 = "ipv4"
    IDLE = "idle"


PARTS_HELP = f"""\
parts:
  certs      CPU time to sign certificates and CRLs, compared with openssl
  scale      traffic and time in simulated meshes of different sizes
  bootstrap  time from the third member's join to the first write
  short      duration of `keel mesh status`, compared with etcdctl
  join       duration of a join without etcd
  learner    time from a learner's start to its promotion
  weight     CPU time and memory of an idle member
  bbr        a new member's copy and writes of many clients, compared with CUBIC
  bbr-costs  a copy over a narrow uplink, compared with CUBIC
  traffic    traffic of an idle voter
  journal    growth of a member's journal at ten requests a second
  writes     latency of writes in a healthy cluster
  rejoin     recovery after a follower or the leader was disconnected
  rotation   duration of a rotation of etcd's root certificate
  reboot     pause in writes while the leader reboots
  power      outage after a power cut of all, compared with the previous release and bare etcd
  failover   pause in writes after the leader's death, and idle elections, at a short timeout
  postgresql
             pause in commits, lost commits and demotions when a site of the database dies
  postgresql-fast
             the same over the link of `failover`, and at its short timeout
  postgresql-upkeep
             pause in an update, commits lost with all machines, and the cost of port and archiving
  postgresql-backup
             duration of a backup and of a restore of 1 GB, compared with plain pgBackRest
  services   time until a member knows of a service's stop, crash or start, compared with Consul
  services-idle
             CPU time and traffic of 5 and 50 services, on three members and on nine
  alert      time from the loss of the quorum to the alert
  replace    time from `keel mesh replace` of a dead signer to three voters
  keys       duration of `compare` and of a restore's dry run with many keys
  history    duration of a restore from etcd's history, also with 200 MB
  client     duration of restores and cost of the Python client, compared with a script and etcd3gw
  paths      time until members find a path after a join, a cut and a move
  relay      throughput and CPU time, direct and relayed, compared with wireguard-go and Nebula
  relay-slow only the relayed transfers over the slow link, in {relay.SLOW_ROUNDS} rounds
  ipv4       throughput over the members' IPv4 addresses, compared with IPv6
  idle       CPU time of a mesh with direct paths
"""
FROM_TWO = (Part.BOOTSTRAP, Part.SHORT, Part.JOIN, Part.LEARNER)
PAIRED = (Part.WRITES, Part.REJOIN, Part.ROTATION)


@dataclass(frozen=True, slots=True, kw_only=True)
class Wanted:
    """The parsed command line."""

    parts: tuple[Part, ...]
    rounds: int = ROUNDS
    database_rounds: int = database.ROUNDS
    stable: float = STABLE_SECONDS
    idle: float = failover.IDLE_SECONDS


def wanted(argv: Sequence[str]) -> Wanted:
    """Parse the command line. If no part is named, all parts run."""
    top = argparse.ArgumentParser(
        prog="netns/bench",
        description="Measure keel, and print a table that compares keel with bare etcd (the same\n"
        "etcd without keel) or with another reference. Requires root.",
        epilog=PARTS_HELP,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    top.add_argument("parts", metavar="PART", nargs="*", help="run only these parts (default: all)")
    top.add_argument(
        "--rounds",
        type=int,
        metavar="N",
        help=f"repeat the parts that have rounds N times (default: {ROUNDS}, and "
        f"{database.ROUNDS} for PostgreSQL)",
    )
    top.add_argument(
        "--stable",
        type=float,
        default=STABLE_SECONDS,
        metavar="SECONDS",
        help=f"run each part that measures a rate this long (default: {STABLE_SECONDS:g})",
    )
    top.add_argument(
        "--idle",
        type=float,
        default=failover.IDLE_SECONDS,
        metavar="SECONDS",
        help=f"count elections in `failover` for this long (default: {failover.IDLE_SECONDS:g})",
    )
    found = top.parse_args(argv)
    unknown = sorted(set(found.parts) - set(Part))
    if unknown:
        top.error(f"unknown part: {', '.join(unknown)} (choose from {', '.join(Part)})")
    parts = tuple(part for part in Part if part in found.parts or not found.parts)
    asked = Wanted(parts=parts, stable=found.stable, idle=found.idle)
    if found.rounds is None:
        return asked
    return replace(asked, rounds=found.rounds, database_rounds=found.rounds)


class BenchLab(Lab):
    """A lab that saves its journals before it is removed, if its `with` block has failed."""

    def __exit__(self, *error: type[BaseException] | BaseException | TracebackType | None) -> None:
        try:
            if any(error):
                with contextlib.suppress(LabError):  # The lab is not up, and has no journals.
                    self.collect_failure()
        finally:
            self.down()


def main(argv: Sequence[str] | None = None) -> int:
    """Run the selected parts. Return 0 if they ran, even if a goal was not met."""
    asked = wanted(sys.argv[1:] if argv is None else argv)
    if os.geteuid() != 0:
        sys.stderr.write("netns/bench: error: the lab requires root\n")
        return 77
    end_like_ctrl_c()
    out(f"{os.cpu_count()} processors, load {os.getloadavg()[0]:.1f}")
    out(f"parts: {', '.join(asked.parts)}")
    return run_parts(asked, measure)


def run_parts(asked: Wanted, measure_part: Callable[[Wanted], Iterable[Row]]) -> int:
    """Run one part after the other, and print the table. Return 1 if a part has failed."""
    begun = time.monotonic()
    found: list[Row] = []
    failures = []
    try:
        for part in asked.parts:
            try:
                found.extend(measure_part(replace(asked, parts=(part,))))
            except Exception as error:  # noqa: BLE001 - no failure may stop the other parts
                traceback.print_exc()
                failures.append(f"the part {part} failed: {type(error).__name__}: {error}")
    finally:
        out(f"\n{table(found)}\n")
        out(ALGORITHMS.format(default=sysctls.algorithm()))
        minutes = (time.monotonic() - begun) / 60
        out(f"Took {minutes:.1f} minutes. The load at the end was {os.getloadavg()[0]:.1f}.")
    for failure in failures:
        sys.stderr.write(f"netns/bench: error: {failure}\n")
    return 1 if failures else 0


def measure(asked: Wanted) -> Iterator[Row]:
    """Yield the rows of the selected parts."""
    if Part.CERTS in asked.parts:
        yield from alone.certificates()
    if Part.SCALE in asked.parts:
        yield from alone.simulation()
    if set(asked.parts) & set(FROM_TWO):
        yield from from_two(asked)
    separate: Mapping[Part, Callable[[Wanted], Iterable[Row]]] = {
        Part.WEIGHT: weighed,
        Part.REBOOT: rebooted,
        Part.POWER: powered_on,
        Part.FAILOVER: failed_over,
        Part.TRAFFIC: idle_traffic,
        Part.JOURNAL: logged,
        Part.ALERT: alerted,
        Part.SERVICES: registered,
        Part.SERVICES_IDLE: registered_and_idle,
        Part.KEYS: many_keys,
        Part.HISTORY: history,
        Part.CLIENT: client_and_restores,
    }
    for part, run in separate.items():
        if part in asked.parts:
            yield from run(asked)
    yield from loaded(asked)
    yield from databases(asked)
    if Part.REPLACE in asked.parts:
        yield replaced(asked)
    if set(asked.parts) & {Part.PATHS, Part.RELAY, Part.RELAY_SLOW, Part.IPV4, Part.IDLE}:
        yield from on_any_network(asked)
    if set(asked.parts) & set(PAIRED):
        yield from paired(asked)


def from_two(asked: Wanted) -> list[Row]:
    """Run the parts that start from two members and an invite, reloading that snapshot for each."""
    found: list[Row] = []
    lab = BenchLab(f"{_instance()}-joins")
    snapshot = f"{lab.instance}-two"
    try:
        with lab:
            lab.up(members=4, link=STANDARD)
            describe(lab)
            token = bootstrap.two_members(lab, snapshot)
            if Part.BOOTSTRAP in asked.parts:
                found += bootstrap.bootstraps(lab, snapshot, token, asked.rounds, out)
            if Part.JOIN in asked.parts:
                lab.load(snapshot)
                found.append(bootstrap.plain_join(lab, token))
            if Part.LEARNER in asked.parts:
                found.append(bootstrap.promotions(lab, snapshot, token, asked.rounds, out))
            if Part.SHORT in asked.parts:
                lab.load(snapshot)
                bootstrap.add_fourth_member(lab, token)
                found += bootstrap.commands(lab, bootstrap.round_trip(lab, bootstrap.B))
    finally:
        forget_snapshot(snapshot)
    return found


def paired(asked: Wanted) -> list[Row]:
    """Run the parts that compare two clusters from one snapshot: keel's and a bare one."""
    instance = _instance()
    ours = Side(label="keel", lab=BenchLab(f"{instance}-keel"), unit="etcd.service")
    theirs = Side(label="bare", lab=BenchLab(f"{instance}-bare"), unit=bare.UNIT)
    snapshot = f"{instance}-three"
    found: list[Row] = []
    try:
        with ours.lab, theirs.lab:
            ours.lab.up(members=len(THREE), link=SHORT)
            mesh.join_all(ours.lab, THREE)
            ours.lab.save(snapshot)
            for side in (ours, theirs):
                side.lab.load(snapshot)
            with ThreadPoolExecutor(2) as pool:
                list(pool.map(make_ready, (ours, theirs)))
            describe(ours.lab)
            if Part.WRITES in asked.parts:
                found.append(writes.measure(ours, theirs, THREE, asked.stable))
                out(str(found[-1]))
            if Part.REJOIN in asked.parts:
                found += cuts.measure(ours, theirs, THREE, asked.rounds, out)
            if Part.ROTATION in asked.parts:
                found.append(rotation.measure(ours.lab, THREE))
    finally:
        forget_snapshot(snapshot)
    return found


def loaded(asked: Wanted) -> Iterator[Row]:
    """Run the parts about copies and heavy writes."""
    for part, run in ((Part.BBR, congestion.gains), (Part.BBR_COSTS, congestion.costs)):
        if part in asked.parts:
            with BenchLab(f"{_instance()}-{part}") as lab:
                yield from run(lab, asked.rounds, out)


def weighed(_asked: Wanted) -> list[Row]:
    with BenchLab(f"{_instance()}-weight") as lab:
        lab.up(members=len(THREE), link=SHORT)
        mesh.join_all(lab, THREE)
        etcdcluster.wait_for_voters(lab, THREE)
        return weight.measure(lab)


def on_any_network(asked: Wanted) -> Iterator[Row]:
    """Run the parts about NAT, relays and moves."""
    with BenchLab(f"{_instance()}-nat") as lab:
        if Part.PATHS in asked.parts:
            yield from paths.measure(lab, asked.rounds, out)
        if Part.RELAY in asked.parts:
            yield from relay.measure(lab, asked.rounds, out)
        if Part.RELAY_SLOW in asked.parts:
            yield relay.measure_slow(lab, out)
        if Part.IPV4 in asked.parts:
            yield from ipv4.measure(lab, asked.rounds, out)
    if Part.IDLE in asked.parts:
        yield idling()


def idling() -> Row:
    """Measure an idle mesh without etcd, over the standard link."""
    with BenchLab(f"{_instance()}-idle") as lab:
        lab.up(members=len(THREE), link=STANDARD, mode=Mode.CLOUD)
        mesh.join_all(lab, THREE)
        describe(lab)
        return idle.measure(lab)


def rebooted(asked: Wanted) -> Iterator[Row]:
    """Reboot the leader of three, over the standard link."""
    with BenchLab(f"{_instance()}-reboot") as lab:
        lab.up(members=len(THREE), link=SHORT)
        mesh.join_all(lab, THREE)
        for name in THREE:
            lab.set_link(name, STANDARD)
        describe(lab)
        yield reboot.measure(lab, THREE, asked.rounds, out)


def powered_on(asked: Wanted) -> Iterator[Row]:
    yield power.measure(lambda: BenchLab(f"{_instance()}-power"), THREE, asked.rounds, out)


def failed_over(asked: Wanted) -> list[Row]:
    """Kill the leader of three members, over a link that suits a short election timeout."""
    with BenchLab(f"{_instance()}-failover") as lab:
        lab.up(members=len(THREE), link=SHORT)
        mesh.join_all(lab, THREE)
        for name in THREE:
            lab.set_link(name, failover.LINK)
        out(f"{lab.describe()}, link {failover.LINK}: {measure_link(lab, THREE)}")
        return failover.measure(lab, THREE, asked.rounds, asked.idle, out)


def databases(asked: Wanted) -> Iterator[Row]:
    """Run the parts about the database that the playbook has set up."""
    for part, setting in ((Part.POSTGRESQL, database.SLOW), (Part.POSTGRESQL_FAST, database.FAST)):
        if part in asked.parts:
            with BenchLab(f"{_instance()}-postgresql") as lab:
                database.set_up(lab, THREE, setting)
                yield from database.measure(lab, THREE, setting, asked.database_rounds, out)
    if Part.POSTGRESQL_UPKEEP in asked.parts:
        with BenchLab(f"{_instance()}-postgresql") as lab:
            yield from database_upkeep.measure(lab, asked.rounds, out)
    if Part.POSTGRESQL_BACKUP in asked.parts:
        with BenchLab(f"{_instance()}-postgresql") as lab:
            yield from database_backup.measure(lab, asked.rounds, out)


def alerted(asked: Wanted) -> list[Row]:
    """Cut the quorum of three members, over the standard link."""
    with BenchLab(f"{_instance()}-alert") as lab:
        lab.up(members=len(THREE), link=SHORT)
        mesh.join_all(lab, THREE)
        for name in THREE:
            lab.set_link(name, STANDARD)
        describe(lab)
        return alert.measure(lab, THREE, asked.rounds, out)


def registered(asked: Wanted) -> list[Row]:
    with BenchLab(f"{_instance()}-services") as lab:
        lab.up(members=len(THREE), link=SHORT)
        mesh.join_all(lab, THREE)
        for name in THREE:
            lab.set_link(name, STANDARD)
        describe(lab)
        return services.measure(lab, THREE, asked.rounds, out)


def registered_and_idle(asked: Wanted) -> Iterator[Row]:
    """Measure on a fast link, so that no retransmission counts as traffic."""
    for count in (3, 9):
        with BenchLab(f"{_instance()}-services") as lab:
            lab.up(members=count, link=SHORT)
            yield from services.costs(lab, names(count), asked.stable)


def replaced(asked: Wanted) -> Row:
    """Replace the dead founder of three members, over the standard link."""
    lab = BenchLab(f"{_instance()}-replace")
    snapshot = f"{lab.instance}-prepared"
    try:
        with lab:
            lab.up(members=len(replacement.MACHINES), link=SHORT)
            replacement.prepare(lab, out)
            for name in replacement.MACHINES:
                lab.set_link(name, STANDARD)
            describe(lab)
            lab.save(snapshot)
            return replacement.measure(lab, snapshot, asked.rounds, out)
    finally:
        forget_snapshot(snapshot)


def many_keys(asked: Wanted) -> list[Row]:
    """Time `compare` and a restore's dry run on a fast link, so that delay hides no cost."""
    with BenchLab(f"{_instance()}-keys") as lab:
        lab.up(members=len(THREE), link=SHORT)
        mesh.join_all(lab, THREE)
        return keys.measure(lab, THREE, asked.rounds)


def history(asked: Wanted) -> list[Row]:
    with BenchLab(f"{_instance()}-history") as lab:
        lab.up(members=len(THREE), link=SHORT)
        mesh.join_all(lab, THREE)
        return keys.measure_history(lab, THREE, asked.rounds)


def client_and_restores(asked: Wanted) -> Iterator[Row]:
    with BenchLab(f"{_instance()}-client") as lab:
        lab.up(members=len(THREE), link=SHORT, base="etcd3gw")
        mesh.join_all(lab, THREE)
        out(lab.describe())
        yield from client.measure(lab, THREE, asked.rounds, out)


def idle_traffic(asked: Wanted) -> list[Row]:
    """Measure on a fast link, so that no retransmission counts as traffic."""
    with BenchLab(f"{_instance()}-traffic") as lab:
        lab.up(members=len(THREE), link=SHORT)
        mesh.join_all(lab, THREE)
        return footprint.traffic(lab, THREE, asked.stable)


def logged(asked: Wanted) -> list[Row]:
    with BenchLab(f"{_instance()}-journal") as lab:
        lab.up(members=len(THREE), link=SHORT)
        mesh.join_all(lab, THREE)
        out(lab.describe())
        return journal.measure(lab, THREE, round(asked.stable), out)


def make_ready(side: Side) -> None:
    """Set the standard link and start this side's etcd."""
    for name in THREE:
        side.lab.set_link(name, STANDARD)
    if side.unit == bare.UNIT:
        bare.install(side.lab, THREE, "bare")
        bare.without_keel(side.lab, THREE)
        for name in THREE:
            side.lab.exec(name, bare.START)
    etcdcluster.wait_for_voters(side.lab, THREE)
    time.sleep(cuts.SETTLE_SECONDS)


def describe(lab: Lab) -> None:
    out(f"{lab.describe()}, load {os.getloadavg()[0]:.1f}")
    pings = measure_link(lab, THREE)
    out(f"link {STANDARD}: {pings}{' (out of range)' if is_void(pings) else ''}")


def out(text: str) -> None:
    sys.stdout.write(f"{text}\n")
    sys.stdout.flush()


def _instance() -> str:
    return f"bench-{os.getpid()}"
