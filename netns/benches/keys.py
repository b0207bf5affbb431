"""Times `compare` and restores with many keys, with a few large values, and with 200 MB."""

from __future__ import annotations

import json
import statistics
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from netns import inside
from netns.benches import rows
from netns.benches.rows import Row
from netns.machines.lab import Lab
from netns.network.topology import Name
from netns.steps import etcdcluster

FEW, MANY = 20_000, 200_000
VALUE_BYTES = 100
LARGE_KEYS = 146_000  # With values of 1 kB, the database has 200 MB.
RATIO = 12.0
SECONDS = 1800.0
FILL = Path(inside.__file__).parent / "fill_keys.py"
ETCD_STAT = 'cat "/proc/$(systemctl show --value --property=MainPID etcd)/stat"'
TICKS = 100


@dataclass(frozen=True, slots=True, kw_only=True)
class Costs:
    """Seconds, with one value per round."""

    compare: list[float]
    dry_run: list[float]
    etcd_cpu: list[float]


def measure(lab: Lab, names: Sequence[Name], rounds: int) -> list[Row]:
    """Run the commands on the first member of an empty cluster."""
    here, there = names[:2]
    etcdcluster.wait_for_voters(lab, names)
    fill(lab, here, "/app/key-", 0, FEW, VALUE_BYTES)
    few = costs(lab, here, there, rounds)
    fill(lab, here, "/a-large-", 0, 4, 1_000_000)
    large = costs(lab, here, there, rounds)
    etcdcluster.query(lab, here, "del", "/a-large-", "--prefix")
    fill(lab, here, "/app/key-", FEW, MANY - FEW, VALUE_BYTES)
    many = costs(lab, here, there, rounds)
    return [
        growth("`keel mesh etcd compare`", many.compare, few.compare),
        growth("the dry run of a restore", many.dry_run, few.dry_run),
        growth("etcd's CPU time for that dry run", many.etcd_cpu, few.etcd_cpu),
        Row(
            what=f"`keel mesh etcd compare`, four values of 1 MB before {FEW:,} keys (s)",
            keel=rows.listed(large.compare, 1),
            beside=f"without them {rows.listed(few.compare, 1)}",
        ),
    ]


def measure_history(lab: Lab, names: Sequence[Name], rounds: int) -> list[Row]:
    """Delete six keys of an empty cluster and of a large one, and get them back."""
    here = names[0]
    etcdcluster.wait_for_voters(lab, names)
    fill(lab, here, "/app/", 0, 6, VALUE_BYTES)
    small = undeletions(lab, here, rounds)
    fill(lab, here, "/bulk/", 0, LARGE_KEYS, 1000)
    return [*small, *undeletions(lab, here, rounds)]


def undeletions(lab: Lab, name: Name, rounds: int) -> list[Row]:
    command = ["keel", "mesh", "etcd", "restore", "--deleted", "--prefix", "/app/"]
    save = ["sh", "-ec", f"{etcdcluster.ENV}etcdctl snapshot save /root/bare.db"]
    bare, dry_run, real = [], [], []
    for _ in range(rounds):
        etcdcluster.query(lab, name, "del", "/app/", "--prefix")
        bare.append(timed(lab, name, save))
        dry_run.append(timed(lab, name, [*command, "--dry-run"]))
        real.append(timed(lab, name, command))
        lab.exec(name, ["sh", "-ec", "rm /var/lib/keel/snapshots/2*"])
    size = int(lab.exec(name, ["stat", "--format=%s", "/root/bare.db"]).stdout)
    beside = f"`etcdctl snapshot save` {rows.listed(bare, 1)}"
    return [
        Row(what=f"{what}, {size / 1e6:.0f} MB (s)", keel=rows.listed(times, 1), beside=beside)
        for what, times in (("`restore --deleted`", real), ("its dry run", dry_run))
    ]


def growth(what: str, many: list[float], few: list[float]) -> Row:
    return Row(
        what=f"{what}, {MANY:,} keys (s)",
        keel=rows.listed(many, 1),
        beside=f"{FEW:,} keys {rows.listed(few)}",
        goal=rows.ratios(many, [statistics.median(few)] * len(many), RATIO),
    )


def costs(lab: Lab, here: Name, there: Name, rounds: int) -> Costs:
    etcd = ["keel", "mesh", "etcd"]
    taken = lab.exec(here, [*etcd, "backup", "now", "--json"], timeout=SECONDS)
    file = json.loads(taken.stdout)["path"]
    found = Costs(compare=[], dry_run=[], etcd_cpu=[])
    for _ in range(rounds):
        found.compare.append(timed(lab, here, [*etcd, "compare", there]))
        before = etcd_cpu(lab, here)
        found.dry_run.append(timed(lab, here, [*etcd, "restore", file, "--dry-run"]))
        found.etcd_cpu.append(etcd_cpu(lab, here) - before)
    return found


def timed(lab: Lab, name: Name, argv: Sequence[str]) -> float:
    begun = time.monotonic()
    lab.exec(name, argv, timeout=SECONDS)
    return time.monotonic() - begun


def etcd_cpu(lab: Lab, name: Name) -> float:
    """The seconds that the member's etcd has spent in user and kernel mode."""
    fields = lab.exec(name, ["sh", "-c", ETCD_STAT]).stdout.split()
    return (int(fields[13]) + int(fields[14])) / TICKS


def fill(lab: Lab, name: Name, prefix: str, first: int, count: int, size: int) -> None:
    argv = ["python3", "-", prefix, str(first), str(count), str(size)]
    lab.exec(name, argv, input=FILL.read_text(), timeout=SECONDS)
