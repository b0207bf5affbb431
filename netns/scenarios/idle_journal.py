"""Three idle members write nothing to the journal, and neither does systemd about their passes.
A pass that changes something, waits or fails is logged.

On a slow link, etcd logs no ordinary request. It still logs an election, a slow disk and a refused
client."""

from collections.abc import Callable
from functools import partial

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import SHORT, STANDARD, Report
from netns.steps import batches, etcdcluster, request_log, slow_disk
from netns.steps.leaders import leader_of

NAME = "idle_journal"
LINK = "5ms,0ms,0%"
JOINED = True

A, B, C = EVERYONE = names(3)
SYNC = "keel-mesh-sync.service"
TEND = "keel-mesh-etcd.service"
FAST = "keel-mesh-etcd-fast.service"
ASK_WORKER = """
import socket, sys
with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as worker:
    worker.connect("/run/keel/passes.sock")
    worker.send(sys.argv[1].encode())
"""
STAMPS = {"sync": "/run/keel/clocks.json", "tend": "/run/keel/tended.json"}
"""For each request to the worker, a file that its pass rewrites."""
SLOW_SECONDS = 3.0
"""etcd still logs a read that takes longer, which may happen on a busy machine."""


def run(lab: Lab, report: Report) -> None:
    etcdcluster.wait_for_voters(lab, EVERYONE)
    # Each member logs this change once, and the line must not fall among the idle passes.
    batches.wait_until_allowed(lab, *EVERYONE)
    lab.wait(partial(has_settled, lab), PATIENCE_SECONDS, "the work after the bootstrap to end")
    idle_passes(lab, report)
    requests_on_a_slow_link(lab, report)
    faults_of_etcd(lab, report)
    tend_starts_etcd(lab, report)
    sync_misses_a_member(lab, report)
    unit_fails(lab, report)


def has_settled(lab: Lab) -> bool:
    """Run a sync and a tend on each member. True if no member has anything left to do."""
    outputs = set()
    for name in EVERYONE:
        lab.exec(name, ["keel", "mesh", "sync"], check=False)
        outputs.add(lab.exec(name, ["keel", "mesh", "etcd", "tend"], check=False).stdout)
    busy = ["keel-mesh-etcd-fast.timer", "keel-mesh-backup.service"]
    for name in EVERYONE:
        states = lab.exec(name, ["systemctl", "is-active", *busy], check=False).stdout
        if states.split() != ["inactive"] * len(busy):
            return False
    return outputs == {"Nothing to do.\n"}


def logged_during(lab: Lab, name: Name, action: Callable[[], object]) -> str:
    """Return what keel's units, and systemd about them, write to the journal during the action."""
    since = lab.exec(name, ["date", "+@%s.%6N"]).stdout.strip()
    action()
    lab.exec(name, ["journalctl", "--sync"])
    return lab.journal(name, "--quiet", "-u", "keel-*", "-o", "cat", "--since", since)


def start(lab: Lab, name: Name, unit: str) -> None:
    """Start a unit as its timer does, and wait for its end."""
    lab.exec(name, ["systemctl", "start", unit], check=False)


def run_all_passes(lab: Lab, name: Name) -> None:
    for request, stamp in STAMPS.items():
        run_in_worker(lab, name, request, stamp)
    for unit in (SYNC, TEND, FAST):
        lab.exec(name, ["systemctl", "start", unit])


def run_in_worker(lab: Lab, name: Name, request: str, stamp: str) -> None:
    before = lab.exec(name, ["cat", stamp]).stdout
    lab.exec(name, ["python3", "-c", ASK_WORKER, request])
    lab.wait(
        lambda: lab.exec(name, ["cat", stamp]).stdout != before,
        PATIENCE_SECONDS,
        f"the worker on {name} to run a {request}",
    )


def idle_passes(lab: Lab, report: Report) -> None:
    for name in EVERYONE:
        # A pass that meets another one reports that, so the timer must not start any meanwhile.
        lab.exec(name, ["systemctl", "stop", "keel-mesh-sync.timer", "keel-mesh-etcd.timer"])
        lab.exec(name, etcdcluster.without_passes("systemctl", "stop", "keel-passes.service"))
    for name in EVERYONE:
        logged = logged_during(lab, name, partial(run_all_passes, lab, name))
        report.expect(not logged, f"the idle passes on {name} log nothing: {logged!r}")
    steps = lab.exec(A, ["keel", "mesh", "etcd", "tend", "-v"]).stdout
    report.expect("\nBootstrap: " in steps, "-v shows the idle steps")


def requests_on_a_slow_link(lab: Lab, report: Report) -> None:
    leader = leader_of(lab, EVERYONE)
    follower = next(name for name in EVERYONE if name != leader)
    lab.set_link(follower, STANDARD)
    logged, took = request_log.logged_under_load(lab, follower, 15)
    lab.set_link(follower, SHORT)
    report.expect(min(took) > 0.1, f"each of {len(took)} requests has taken over 100 ms")
    words = ("paced/", "trace", "ReadIndex", "read index")
    about_requests = [line for line in logged.splitlines() if any(word in line for word in words)]
    slow = sum(seconds > SLOW_SECONDS for seconds in took)
    report.expect(
        len(about_requests) <= slow,
        f"etcd logs at most the {slow} requests that took over 3 s: {about_requests[:3]}",
    )


def faults_of_etcd(lab: Lab, report: Report) -> None:
    leader = leader_of(lab, EVERYONE)
    other = next(name for name in EVERYONE if name != leader)
    since = lab.exec(leader, ["date", "+@%s.%6N"]).stdout.strip()

    def expect_logged(text: str, what: str) -> None:
        read = partial(lab.journal, leader, "-u", "etcd", "-o", "cat", "--since", since)
        lab.wait(lambda: text in read(), PATIENCE_SECONDS, f"etcd to log {what}")
        report.note(f"etcd logs {what}")

    lab.exec(leader, ["curl", "--silent", "--insecure", "https://[::1]:2379/"], check=False)
    expect_logged("client didn't provide a certificate", "a refused client")
    with slow_disk.slow_syncs(lab, leader):
        etcdcluster.etcdctl(lab, leader, "put", "key", "slow")
        expect_logged("slow fdatasync", "a slow disk")
        expect_logged("failed to send out heartbeat on time", "the late heartbeats of that disk")
    lab.exec(other, ["keel", "mesh", "etcd", "leader", other])
    expect_logged("elected leader", "an election")


def tend_starts_etcd(lab: Lab, report: Report) -> None:
    lab.exec(B, ["systemctl", "stop", "etcd.service"])
    logged = logged_during(lab, B, partial(start, lab, B, TEND))
    report.expect("Local etcd: " in logged, f"a tend that starts etcd is logged: {logged!r}")


def sync_misses_a_member(lab: Lab, report: Report) -> None:
    lab.exec(C, ["systemctl", "stop", "keel-channel.socket", "keel-channel.service"])
    logged = logged_during(lab, A, partial(start, lab, A, SYNC))
    report.expect(f"keel: {C}: " in logged, f"a sync that misses {C} is logged: {logged!r}")


def unit_fails(lab: Lab, report: Report) -> None:
    lab.exec(A, ["rm", "/var/lib/keel/mesh/wireguard.key"])
    logged = logged_during(lab, A, partial(start, lab, A, SYNC))
    report.expect("keel: error: " in logged, f"keel's error is logged: {logged!r}")
    report.expect(f"Failed to start {SYNC}" in logged, "systemd logs the failure of the unit")
