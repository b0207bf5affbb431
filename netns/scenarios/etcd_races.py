"""Bootstraps in unusual conditions.

The cases are two simultaneous joins, an inviter that is not the signer, a member that is offline,
and a node that cannot run etcd. Each case must end in one cluster, and etcd must not fail a join.
"""

from concurrent.futures import ThreadPoolExecutor
from functools import partial

from netns.machines.lab import Lab, forget_snapshot
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import etcdcluster, mesh

NAME = "etcd_races"
LINK = "20ms,2ms,0%"
MEMBERS = 4

EVERYONE = names(4)
A, B, C, D = EVERYONE


def run(lab: Lab, report: Report) -> None:
    """Each part begins with two members, and a is the signer."""
    snapshot = f"{lab.instance}-pair"
    mesh.create(lab, A)
    mesh.join(lab, B, mesh.invite(lab, A))
    lab.save(snapshot)
    try:
        at_once(lab, report)
        lab.load(snapshot)
        party_off(lab, report)
        lab.load(snapshot)
        signer_gone(lab, report)
    finally:
        forget_snapshot(snapshot)


def at_once(lab: Lab, report: Report) -> None:
    """Two nodes join at once. Three members form the cluster, and the fourth is added later."""
    tokens = {name: mesh.invite(lab, A) for name in (C, D)}
    with ThreadPoolExecutor(2) as pool:
        list(pool.map(lambda name: mesh.join(lab, name, tokens[name]), tokens))
    report.note("c and d have joined at once")
    lab.wait(
        lambda: len(voters(lab)) >= 3, etcdcluster.BOOTSTRAP_SECONDS, "three of four to be voters"
    )
    first = voters(lab)
    report.note(f"{', '.join(first)} bootstrapped")
    etcdcluster.wait_for_voters(lab, EVERYONE)
    etcdcluster.expect_one_cluster(lab, report, EVERYONE, "race")
    mesh.wait_until_whole(lab, EVERYONE)


def party_off(lab: Lab, report: Report) -> None:
    """d joins, but cannot run etcd. Then c joins while b is offline, which starts no cluster.

    The signer reports that it is waiting for b. When b returns, the timers start the cluster.
    """
    lab.exec(D, ["sed", "-i", "s/cloud_advanced/cloud/", "/etc/keel/spec.yaml"])
    mesh.join(lab, D, mesh.invite(lab, A))
    found = mesh.status(lab, D)
    report.expect(not found["self"]["capable"], f"d joined without etcd: {found['etcd']['phase']}")
    lab.kill(B)
    mesh.join(lab, C, mesh.invite(lab, A))
    report.note("c joined while b was off")
    lab.wait(
        partial(_waits_for, lab, A, B),
        etcdcluster.BOOTSTRAP_SECONDS,
        "the signer to report the wait for b",
    )
    report.note("the signer reports that it is waiting for b")
    lab.start(B)
    parties = (A, B, C)
    etcdcluster.wait_for_voters(lab, parties)
    etcdcluster.expect_one_cluster(lab, report, parties, "back")


def signer_gone(lab: Lab, report: Report) -> None:
    """b invites c while the signer is offline. The join succeeds, and reports the wait.

    When the signer returns, it starts the cluster.
    """
    lab.kill(A)
    argv = ["keel", "mesh", "join", "--token-file", "-"]
    token = mesh.invite(lab, B)
    done = lab.exec(C, argv, input=f"{token}\n")
    notes = [line for line in done.stderr.splitlines() if line.startswith("keel: etcd:")]
    names_signer = any("is waiting for a: " in note for note in notes)
    report.expect(names_signer, f"c's join reports: {notes}")
    lab.start(A)
    lab.wait(
        partial(granted, lab), etcdcluster.BOOTSTRAP_SECONDS, "c to be granted its certificate"
    )
    report.note("c has its certificate from the signer")
    etcdcluster.wait_for_voters(lab, (A, B, C))
    etcdcluster.expect_one_cluster(lab, report, (A, B, C), "elsewhere")


def voters(lab: Lab) -> list[Name]:
    return [name for name in EVERYONE if etcdcluster.is_voter(lab, name)]


def granted(lab: Lab) -> bool:
    """Whether c has its certificate after a tend pass."""
    lab.exec(C, ["keel", "mesh", "etcd", "tend"], check=False)
    return bool(mesh.status(lab, C)["etcd"]["phase"] != "waiting")


def _waits_for(lab: Lab, name: Name, whom: Name) -> bool:
    """Whether a tend pass on the member reports that it waits for `whom`."""
    output = lab.exec(name, ["keel", "mesh", "etcd", "tend"], check=False).stdout
    return f"is waiting for {whom}: " in output
