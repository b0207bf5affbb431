"""Times the bootstrap, a join, a learner's promotion and the status.

keel's bootstrap is timed from the inviter's confirmation of the third join to the first write. A
static bootstrap of three bare etcds is timed from the first of the three starts. The two alternate
(A B A B ...), with the same overlay, binary, certificates, timers and settings. The same loop on
the same member attempts the write.
"""

from __future__ import annotations

import json
import statistics
import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from netns import inside
from netns.benches import bare as bare_etcd, rows
from netns.benches.rows import Row
from netns.machines.lab import Lab
from netns.network.topology import Name, names
from netns.scenario import ping
from netns.steps import etcdcluster, mesh

EVERYONE = names(3)
A, B, C = EVERYONE
D = names(4)[-1]
MARKER = "var/lib/keel-etcd/marker.json"
BOOTSTRAP_LOG = "var/lib/keel/etcd/formation.json"
FIRST_WRITE = """\
until etcdctl --dial-timeout=1s --command-timeout=2s put first write >/dev/null 2>&1
do sleep 0.05; done
date +%s.%N
"""
MARKS = {
    "unit": "Starting etcd.service",
    "etcd": "starting an etcd server",
    "peers": "fast-forwarding election ticks",
    "pre-vote": "became pre-candidate",
    "leader": "elected leader",
    "serves": "ready to serve client requests",
    "votes": "promote member",
}
WRITE_SECONDS = 120
FIRST_PASSES = ("keel-mesh-etcd.service", "keel-mesh-sync.service")
REST_SECONDS = 120
COMMANDS = 7
MEDIAN_RATIO, HIGHEST_RATIO = 1.0, 1.3
JOIN_TRIPS, LEARNER_SECONDS = 10.0, 8.0
STATUS = "keel mesh status"
BARE_STATUS = "etcdctl endpoint status --cluster"
DOWN_SECONDS = 180
DOWN_DELAY_SECONDS = 2.0
STOPWATCH = Path(inside.__file__).parent / "stopwatch.py"


Say = Callable[[str], None]


def two_members(lab: Lab, snapshot: str) -> str:
    """Save a mesh of two members with an open invite, and return the token."""
    mesh.create(lab, A)
    mesh.join(lab, B, mesh.invite(lab, A))
    lab.wait(partial(_phase_is, lab, B, "ready"), 60, "b to be ready")
    token = mesh.invite(lab, A)
    lab.save(snapshot)
    return token


def bootstraps(lab: Lab, snapshot: str, token: str, rounds: int, out: Say) -> list[Row]:
    """Alternate between keel's bootstrap and a bare one."""
    keel: list[float] = []
    bare: list[float] = []
    for number in range(rounds):
        lab.load(snapshot, seed=number + 1)
        lab.wait(partial(rested, lab), REST_SECONDS, "the timers' first runs to finish")
        begun, took = bootstrap(lab, token)
        keel.append(took)
        for name in EVERYONE:
            out(f"    {name}: {format_timeline(milestones(etcd_journal(lab, name), begun))}")
        shown = bare_etcd.install(lab, EVERYONE, f"bare-{number}")
        bare_etcd.without_keel(lab, EVERYONE)
        if number == 0:
            out(f"bare: {' '.join(bare_etcd.START)}\nwith {bare_etcd.ENV}:")
            out("".join(f"    {line}\n" for line in shown.splitlines()).rstrip())
        bare.append(bare_start(lab))
        out(f"round {number + 1}: keel {keel[-1]:.2f} s, bare {bare[-1]:.2f} s")
    return [
        Row(
            what="time from the third join's confirmation to the first write (s)",
            keel=rows.listed(keel),
            beside=f"bare etcd {rows.listed(bare)}",
            goal=(
                f"{rows.median_ratio(keel, bare, MEDIAN_RATIO)};"
                f" {rows.ratios(keel, bare, HIGHEST_RATIO)}"
            ),
        )
    ]


def rested(lab: Lab) -> bool:
    """Return whether the timers' first runs after the boot have finished. They are not measured."""
    argv = ["systemctl", "show", "-P", "ExecMainExitTimestampMonotonic", *FIRST_PASSES]
    return all("0" not in lab.exec(name, argv).stdout.split() for name in (A, B))


def bootstrap(lab: Lab, token: str) -> tuple[float, float]:
    """Return when the join was confirmed, and the seconds until the signer's first write."""
    writing = lab.popen(A, ["sh", "-c", f'eval "$(keel mesh etcd env)"\n{FIRST_WRITE}'])
    argv = ["keel", "mesh", "join", "--token-file", "-"]
    joining = subprocess.Popen(
        lab.machine(C).command(argv),
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        text=True,
    )
    assert joining.stdin
    joining.stdin.write(f"{token}\n")
    joining.stdin.close()
    log = lab.machine(A).disk / "upper" / BOOTSTRAP_LOG
    begun = _moment(lambda: _confirmed(log), "the confirmation")
    written = float(writing.communicate(timeout=WRITE_SECONDS)[0])
    joining.wait(WRITE_SECONDS)
    return begun, written - begun


def etcd_journal(lab: Lab, name: Name) -> str:
    return lab.journal(name, "--output", "short-unix", "--unit", "etcd.service")


def milestones(journal: str, begun: float) -> dict[str, float]:
    """Return the seconds from `begun` to each milestone in the output of `etcd_journal`."""
    found: dict[str, float] = {}
    for line in journal.splitlines():
        moment, _, text = line.partition(" ")
        since = float(moment) - begun if moment.replace(".", "", 1).isdigit() else -1.0
        for mark, words in MARKS.items():
            if since >= 0 and words in text:
                found.setdefault(mark, since)
    return found


def format_timeline(seconds: Mapping[str, float]) -> str:
    return ", ".join(f"{mark} {since:.2f}" for mark, since in seconds.items())


def bare_start(lab: Lab) -> float:
    """Return the seconds from the first of three starts to the first write on the same member."""
    writing = lab.popen(A, ["sh", "-c", f'eval "$(keel mesh etcd env)"\nread go\n{FIRST_WRITE}'])
    assert writing.stdin
    begun = time.time()
    started = [lab.popen(name, list(bare_etcd.START)) for name in EVERYONE]
    written = float(writing.communicate("go\n", timeout=WRITE_SECONDS)[0])
    for process in started:
        process.communicate(timeout=30)
    return written - begun


def commands(lab: Lab, trip: float) -> list[Row]:
    """Time keel's status and etcdctl's in turn, on b, which may be the leader."""
    found = _timed(lab, BARE_STATUS, STATUS)
    return [status_row(found, trip), member_down(lab, found[STATUS][0])]


def member_down(lab: Lab, healthy_seconds: float) -> Row:
    """Time the status on b while d is down. d has joined last, so it is not the leader."""
    lab.cut(D)
    lab.wait(partial(_is_down, lab, D), DOWN_SECONDS, "b to show d as down")
    seconds, _ = _timed(lab, STATUS)[STATUS]
    lab.heal(D)
    return Row(
        what="`keel mesh status` with a member down",
        keel=f"{seconds:.2f} s",
        beside=f"all members up {healthy_seconds:.2f} s",
        goal=rows.at_most([seconds - healthy_seconds], DOWN_DELAY_SECONDS, " s longer"),
    )


def _is_down(lab: Lab, name: Name) -> bool:
    states = {member["name"]: member["state"] for member in mesh.status(lab, B)["members"]}
    return bool(states[name] == "down")


def _timed(lab: Lab, *asked: str) -> dict[str, tuple[float, float]]:
    """Run the commands on b in turn. Return the median wall and CPU seconds of each."""
    env = 'eval "$(keel mesh etcd env)"; exec python3 - "$@"'
    argv = ["sh", "-c", env, "stopwatch", str(COMMANDS), *asked]
    found: dict[str, Any] = json.loads(
        lab.exec(B, argv, input=STOPWATCH.read_text(), timeout=300).stdout
    )
    return {command: middle(pairs) for command, pairs in found.items()}


def middle(pairs: Sequence[tuple[float, float]]) -> tuple[float, float]:
    """Return the medians of the wall seconds and of the CPU seconds."""
    wall, cpu = (statistics.median(column) for column in zip(*pairs, strict=True))
    return wall, cpu


def status_row(found: Mapping[str, tuple[float, float]], trip: float) -> Row:
    wall, cpu = found[STATUS]
    return Row(
        what=f"`{STATUS}`",
        keel=f"{wall:.2f} s ({cpu:.2f} s of CPU time + {(wall - cpu) / trip:.1f} round trips)",
        beside=f"`{BARE_STATUS}` {found[BARE_STATUS][0]:.2f} s",
        goal="two round trips and 0.2 s of CPU time",
    )


def round_trip(lab: Lab, source: Name) -> float:
    """The link's median round trip in seconds."""
    pings = ping(lab, source, lab.exec(A, ["hostname", "-I"]).stdout.split()[0], 40)
    return statistics.median(pings.times_ms) / 1000


def plain_join(lab: Lab, token: str) -> Row:
    """Time the join of a node that cannot run etcd, in round trips of the link."""
    lab.exec(C, ["sed", "-i", "s/cloud_advanced/cloud/", "/etc/keel/spec.yaml"])
    trip = round_trip(lab, C)
    begun = time.monotonic()
    mesh.join(lab, C, token)
    took = time.monotonic() - begun
    return Row(
        what="join without etcd",
        keel=f"{took:.2f} s, {took / trip:.1f} round trips of {trip:.3f} s",
        goal=rows.at_most([took / trip], JOIN_TRIPS, " round trips"),
    )


def promotions(lab: Lab, snapshot: str, token: str, rounds: int, out: Say) -> Row:
    """Time a fourth member from the first start of its etcd to its promotion, with little data.

    The reference is the part of that time in which the learner's etcd starts and catches up.
    """
    voting: list[float] = []
    serving: list[float] = []
    for number in range(rounds):
        lab.load(snapshot, seed=number + 1)
        seconds = add_fourth_member(lab, token)
        out(f"round {number + 1}: {format_timeline(seconds)}")
        voting.append(seconds["votes"])
        serving.append(seconds["serves"])
    return Row(
        what="time from a learner's start to its promotion (s)",
        keel=rows.listed(voting, 1),
        beside=f"the learner's etcd serves after {rows.listed(serving, 1)}",
        goal=rows.at_most(voting, LEARNER_SECONDS, " s"),
    )


def add_fourth_member(lab: Lab, token: str) -> dict[str, float]:
    """Join c and d. Return the seconds from the start of d's etcd to each of its milestones."""
    mesh.join(lab, C, token)
    etcdcluster.wait_for_voters(lab, EVERYONE)
    marker = lab.machine(D).disk / "upper" / MARKER
    mesh.join(lab, D, mesh.invite(lab, A))
    _moment(marker.exists, "the learner's first start")
    begun = marker.stat().st_mtime
    lab.wait(lambda: "votes" in milestones(etcd_journal(lab, D), begun), WRITE_SECONDS, "d to vote")
    etcdcluster.wait_for_voters(lab, (D,))
    return milestones(etcd_journal(lab, D), begun)


def _phase_is(lab: Lab, name: Name, phase: str) -> bool:
    return bool(mesh.status(lab, name)["etcd"]["phase"] == phase)


def _confirmed(log: Path) -> bool:
    try:
        found = json.loads(log.read_bytes())
    except FileNotFoundError:
        return False
    return any(one["confirmed"] for one in found["formations"])


def _moment(judge: Callable[[], bool], what: str) -> float:
    deadline = time.monotonic() + WRITE_SECONDS
    while not judge():
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out waiting for {what}")
        time.sleep(0.005)
    return time.time()
