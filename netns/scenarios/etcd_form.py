"""Runs `keel mesh etcd form` over the bad link, in a mesh that has no etcd root.

Two operators run the command at the same time, first partitioned and then connected. A fourth
member is cut off during both attempts. Then a follower and the leader are cut off in turn. Finally
the fourth member returns.
"""

from __future__ import annotations

import json
import re
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, Quality, names
from netns.scenario import SHORT, STANDARD, Failed, Report
from netns.steps import etcdcluster, mesh

NAME = "etcd_form"
LINK = "125ms,12.5ms,1%"

MEMBERS = 4

ELECTIONS = range(3)
"""Attempts at a step that a leader election can spoil."""

ALL = names(4)
*EVERYONE, D = ALL
"""EVERYONE forms the cluster while D is cut off."""
A, B, C = EVERYONE
TEND_SECONDS = 310.0  # the period of the etcd timer
FORM = ["keel", "mesh", "etcd", "form"]
TIMERS = ("keel-mesh-sync.timer", "keel-mesh-etcd.timer")
PASSES = ("keel-mesh-sync.service", "keel-mesh-etcd.service")
NO_RELAY = """
table netdev no_relay {
  chain input {
    type filter hook ingress device "keel0" priority filter - 10;
    meta protocol ip drop
  }
}
"""
"""Keeps a member from relaying. Only relayed packets use IPv4 on the mesh's interface."""
VOLATILE = ["/proc", "/sys", "/run", "/dev", "/tmp", "/var/log", "/var/tmp", "/var/cache"]


def run(lab: Lab, report: Report) -> None:
    without_a_root(lab, report)
    dry_run(lab, report)
    lab.cut(D)
    two_apart(lab, report)
    two_at_once(lab, report)
    member_cut(lab, report)
    leader_cut(lab, report)
    comes_later(lab, report)


def without_a_root(lab: Lab, report: Report) -> None:
    """Create a mesh of nodes that cannot run etcd, then change their mode so that they can."""
    set_mode(lab, "cloud_advanced", "cloud")
    for name in ALL:
        lab.set_link(name, SHORT)
    mesh.create(lab, A)
    tokens = {name: mesh.invite(lab, A) for name in (B, C, D)}
    with ThreadPoolExecutor(3) as pool:
        list(pool.map(lambda name: mesh.join(lab, name, tokens[name]), tokens))
    mesh.wait_until_whole(lab, ALL)
    set_mode(lab, "cloud", "cloud_advanced")
    for name, whom in ((A, B), (C, B), (D, B)):
        lab.exec(name, ["keel", "mesh", "trust", "add", "--root", whom])
    together(lab, ["keel", "mesh", "sync"])
    together(lab, ["keel", "mesh", "sync"])
    for name in ALL:
        lab.set_link(name, STANDARD)
    held = [name for name in ALL if has(lab, name, "/var/lib/keel/etcd/roots")]
    report.expect(held == [], "four members can run etcd, and no member has a root")


def dry_run(lab: Lab, report: Report) -> None:
    """The dry run shows the plan, and changes no file on any node.

    The timers are stopped, because their passes may write.
    """
    together(lab, ["systemctl", "stop", *TIMERS])
    together(lab, ["systemctl", "start", *PASSES])  # this also waits for a running pass
    before = at_rest(lab)
    done = lab.exec(A, [*FORM, "--dry-run", "--json"], timeout=PATIENCE_SECONDS)
    planned = json.loads(done.stdout)
    actions = [step["action"] for step in planned["steps"]]
    wanted = [*["reserve"] * 4, "make-root", "grant-self", *["enrol"] * 3, "give-birth"]
    report.expect(actions == wanted, f"the dry run's plan: {', '.join(actions)}")
    measured(report, planned["checks"])
    changed = [line for name in ALL for line in sorted(before[name] ^ disk(lab, name))]
    compared = f"the dry run wrote nothing ({len(before[A])} files compared)"
    report.expect(changed == [], "; ".join([compared, *changed]))
    together(lab, ["systemctl", "start", *TIMERS])


def measured(report: Report, checks: list[dict[str, Any]]) -> None:
    """The preflight checks cover every path in both directions and every machine."""
    paths = {one["where"]: one["value"] for one in checks if one["what"] == "round-trip"}
    wanted = {f"{one} -> {other}" for one in ALL for other in ALL if one != other}
    near = [int(value.split()[0]) for value in paths.values() if value.endswith(" ms")]
    report.expect(
        set(paths) == wanted and len(near) == len(wanted) and all(200 < ms < 1000 for ms in near),
        f"round trips measured by the members: {sorted(near)} ms",
    )
    bad = [f"{one['what']} {one['where']} {one['value']}" for one in checks if one["remedy"]]
    values = {(one["what"], one["where"]): one["value"] for one in checks}
    report.note(f"disk {values['disk-sync', C]}, etcd {values['etcd-version', C]}; no-go: {bad}")
    busy = ("loss", "disk-sync", "round-trip")  # these checks may fail on a busy machine
    machines = [text for text in bad if not text.startswith(busy)]
    report.expect(machines == [], "the checks of machines, versions, clocks and MTU pass")


def two_apart(lab: Lab, report: Report) -> None:
    """a and b run `form` at once. They reach c, but not each other. Both must be refused."""
    lab.exec(C, ["nft", "-f", "-"], input=NO_RELAY)
    for pair in ((A, B), (B, A)):
        lab.set_direction(*pair, Quality(cut=True))
    with ThreadPoolExecutor(2) as pool:
        results = dict(zip((A, B), pool.map(partial(form, lab), (A, B)), strict=True))
    for name, (code, document) in results.items():
        refused = (code, document.get("rule")) == (3, "form-silent")
        report.expect(refused, f"{name}, cut off from the other: {document.get('summary')}")
        hint = str(document.get("remedy"))
        # Without the two silent members, too few would remain for a cluster.
        report.expect(
            f"{D} as up" in hint and "--without" not in hint, f"the hint on {name}: {hint}"
        )
    held = [name for name in EVERYONE if has(lab, name, "/var/lib/keel/etcd/roots")]
    report.expect(held == [], "still no member has a root")
    for pair in ((A, B), (B, A)):
        lab.set_direction(*pair, STANDARD)
    lab.exec(C, ["nft", "delete", "table", "netdev", "no_relay"])
    for name in EVERYONE:
        lab.wait(
            partial(sees_the_others, lab, name),
            PATIENCE_SECONDS,
            f"{name} to see the other two up again",
        )


def sees_the_others(lab: Lab, name: Name) -> bool:
    up = [one["name"] for one in mesh.status(lab, name)["members"] if one["state"] == "up"]
    return {*up, name} == {*EVERYONE}


def two_at_once(lab: Lab, report: Report) -> None:
    """a and b run `form --without d` at once. One wins. The other is refused and has no root."""
    without_d = partial(form, lab, without=(D,))
    with ThreadPoolExecutor(2) as pool:
        results = dict(zip((A, B), pool.map(without_d, (A, B)), strict=True))
    for name, (code, document) in results.items():
        report.note(f"{name}: exit {code}: {document.get('rule') or document.get('changed')}")
    report.expect(
        sorted(code for code, _ in results.values()) == [0, 3], "exactly one run succeeds"
    )
    etcdcluster.wait_for_voters(lab, EVERYONE)
    etcdcluster.expect_one_cluster(lab, report, EVERYONE, "formed")
    held = [name for name in EVERYONE if has(lab, name, "/var/lib/keel/etcd/roots/g1/root.key")]
    winner = next(name for name, (code, _) in results.items() if code == 0)
    report.expect(held == [winner], f"only {winner} holds a root")
    again = partial(has_nothing_to_do, lab, report, winner)
    lab.wait(again, PATIENCE_SECONDS, f"{winner} to have nothing left to do")


def has_nothing_to_do(lab: Lab, report: Report, name: Name) -> bool:
    """Whether `form` has nothing left to do.

    The command is never refused, although d is still offline. It may record a change just before
    the tend does.
    """
    code, document = form(lab, name)
    report.expect(code == 0, f"another run of `form`: {document.get('changed', document)}")
    return bool(document["changed"] == [])


def member_cut(lab: Lab, report: Report) -> None:
    """A follower that is cut off serves no linearizable read, and returns without an election."""
    for _ in ELECTIONS:
        if member_cut_once(lab, report):
            return
    raise Failed("in every attempt, the leader or the term changed after the follower returned")


def member_cut_once(lab: Lab, report: Report) -> bool:
    """Whether leader and term are unchanged after the cut. A busy machine can cause an unrelated
    election, and then the attempt proves nothing."""
    leader = leader_of(lab)
    cut, other = [name for name in EVERYONE if name != leader]
    term = term_at(lab, leader)
    lab.cut(cut)
    lab.wait(
        lambda: not etcdcluster.is_voter(lab, cut), PATIENCE_SECONDS, f"{cut} to see no leader"
    )
    with ThreadPoolExecutor(3) as pool:
        read = pool.submit(etcdcluster.etcdctl, lab, cut, "get", "formed", check=False)
        status = pool.submit(mesh.status, lab, cut)
        wrote = (lab, other, "cut", f"while {cut} was cut", PATIENCE_SECONDS)
        pool.submit(etcdcluster.wait_for_write, *wrote).result()
        report.note(f"the other members accept a write while {cut} is cut off")
        report.expect(read.result().returncode != 0, f"{cut} serves no linearizable read")
        expect_no_leader(report, cut, status.result())
    lab.heal(cut)
    took = lab.wait(
        partial(reads, lab, cut, "cut", f"while {cut} was cut"),
        PATIENCE_SECONDS,
        f"{cut} to catch up",
    )
    report.note(f"{cut} has caught up {took:.1f} s after its link returned")
    after = (leader_of(lab), term_at(lab, cut))
    report.note(f"leader and term: {leader}, {term}; afterwards {after}")
    return after == (leader, term)


def leader_cut(lab: Lab, report: Report) -> None:
    """The majority elects a new leader. The old leader steps down, and returns as a follower."""
    old = leader_of(lab)
    others = [name for name in EVERYONE if name != old]
    lab.cut(old)
    with ThreadPoolExecutor(1) as pool:
        read = pool.submit(etcdcluster.etcdctl, lab, old, "get", "formed", check=False)
        took = etcdcluster.wait_for_write(lab, others[0], "elected", "by two", PATIENCE_SECONDS)
        report.note(f"the leader {old} is cut off, and writes resume after {took:.1f} s")
        report.expect(read.result().returncode != 0, f"{old} serves no linearizable read")
    elected = leader_of(lab, others)
    term = term_at(lab, elected)
    lab.heal(old)
    lab.wait(partial(reads, lab, old, "elected", "by two"), PATIENCE_SECONDS, f"{old} to catch up")
    back = state_at(lab, old)
    # On a busy machine, the old leader may win a later election.
    deposed = not leads(back) or int(back["raftTerm"]) > term
    report.expect(deposed, f"{old} is back and has stepped down; {elected} was elected")


def comes_later(lab: Lab, report: Report) -> None:
    """d's link is repaired, and the timers add d to the cluster without a command."""
    before = etcdcluster.cluster(lab, A).identity
    knows_cluster = has(lab, D, "/var/lib/keel/etcd/cluster.json")
    report.expect(not knows_cluster, "d was left out, and knows of no cluster")
    lab.heal(D)
    begun = time.monotonic()
    # etcd adds no member just after c's return, and the signer then waits for its next tend.
    etcdcluster.wait_for_voters(lab, (D,), TEND_SECONDS + PATIENCE_SECONDS)
    report.note(f"d votes {time.monotonic() - begun:.0f} s after its link is back")
    after = etcdcluster.expect_one_cluster(lab, report, ALL, "later")
    report.expect(after.identity == before, "d is in the cluster that a, b and c formed")


def expect_no_leader(report: Report, name: Name, found: mesh.Status) -> None:
    """Status on a member that is cut off shows no leader and the last known voters."""
    etcd = found["etcd"]
    codes = {one["code"] for one in found["warnings"]}
    report.expect(
        (etcd["phase"], etcd["leader"], etcd["voters"], etcd["quorum"], etcd["fault_tolerance"])
        == ("voter", None, 3, 2, 0)
        and "etcd-no-quorum" in codes,
        f"status on {name}: three voters, no leader, {', '.join(sorted(codes))}",
    )


def form(lab: Lab, name: Name, *, without: Sequence[Name] = ()) -> tuple[int, dict[str, Any]]:
    """Run `form`, and return its exit status and its JSON document."""
    argv = [*FORM, "--json", *(word for one in without for word in ("--without", one))]
    done = lab.exec(name, argv, timeout=PATIENCE_SECONDS, check=False)
    return done.returncode, json.loads(done.stdout)


def at_rest(lab: Lab) -> dict[Name, set[str]]:
    """Return the disks' contents once they stop changing, as a pass may still be running."""
    seen: list[dict[Name, set[str]]] = [{}]

    def same_again() -> bool:
        seen.append({name: disk(lab, name) for name in ALL})
        return seen[-1] == seen[-2]

    lab.wait(same_again, PATIENCE_SECONDS, "the disks to stop changing")
    return seen[-1]


def disk(lab: Lab, name: Name) -> set[str]:
    """Every non-volatile file with mode, owner, size and, where keel or etcd may write, its
    hash."""
    skip = " -o ".join(f"-path {path}" for path in VOLATILE)
    script = (
        f"find / -xdev \\( {skip} \\) -prune -o -type f -printf '%m %u %s %p\\n';"
        " find /etc /var/lib -type f -exec sha256sum {} +"
    )
    lines = lab.exec(name, ["sh", "-c", script]).stdout.splitlines()
    # systemd stores the timers' timestamps in these directories, and each sync stores the time.
    times = r"/var/lib/(systemd/|private/|keel/mesh/\.?clock\.json)"
    return {line for line in lines if not re.search(times, line)}


def set_mode(lab: Lab, old: str, new: str) -> None:
    for name in ALL:
        lab.exec(name, ["sed", "-i", f"s/mode: {old}\\b/mode: {new}/", "/etc/keel/spec.yaml"])


def together(lab: Lab, argv: list[str]) -> None:
    with ThreadPoolExecutor(len(ALL)) as pool:
        list(pool.map(lambda name: lab.exec(name, argv, check=False), ALL))


def has(lab: Lab, name: Name, path: str) -> bool:
    return lab.exec(name, ["test", "-e", path], check=False).returncode == 0


def reads(lab: Lab, name: Name, key: str, value: str) -> bool:
    """Whether a linearizable read through this member has the value."""
    done = etcdcluster.etcdctl(lab, name, "get", key, "--print-value-only", check=False)
    return done.stdout.strip() == value


def state_at(lab: Lab, name: Name) -> dict[str, Any]:
    found: dict[str, Any] = etcdcluster.query(lab, name, "endpoint", "status")[0]["Status"]
    return found


def term_at(lab: Lab, name: Name) -> int:
    return int(state_at(lab, name)["raftTerm"])


def leader_of(lab: Lab, among: Sequence[Name] = EVERYONE) -> Name:
    """Wait until a member reports itself as leader, and return it."""
    found: list[Name] = []

    def one_leads() -> bool:
        found[:] = [name for name in among if leads(state_at(lab, name))]
        return bool(found)

    lab.wait(one_leads, PATIENCE_SECONDS, f"one of {', '.join(among)} to lead")
    return found[0]


def leads(state: dict[str, Any]) -> bool:
    return bool(state.get("leader")) and state["leader"] == state["header"]["member_id"]
