"""Irregular bootstraps: two simultaneous joiners, an inviter that is not the signer, a member that
is off, a node without the overlay. Each ends in one cluster, and no join fails because of etcd."""

from concurrent.futures import ThreadPoolExecutor
from functools import partial

from netns import etcdcluster, mesh
from netns.lab import Lab, forget_snapshot
from netns.scenario import Report
from netns.topology import Name, names

NAME = "etcd_races"
LINK = "20ms,2ms,0%"
MEMBERS = 4

EVERYONE = names(4)
A, B, C, D = EVERYONE


def run(lab: Lab, report: Report) -> None:
    """Each part begins with two members; a holds the root."""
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
    """Two invites redeemed at one moment: three of the four form, the fourth comes in after."""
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
    """d joins without the overlay. With b off, c's join starts no cluster and the signer reports
    that it waits for b. Once b is back, the timers bootstrap."""
    lab.exec(D, ["sed", "-i", "s/cloud_advanced/cloud/", "/etc/keel/spec.yaml"])
    mesh.join(lab, D, mesh.invite(lab, A))
    found = mesh.status(lab, D)
    report.expect(not found["self"]["capable"], f"d joined without etcd: {found['etcd']['phase']}")
    lab.kill(B)
    mesh.join(lab, C, mesh.invite(lab, A))
    report.expect(True, "c joined while b was off")
    lab.wait(
        partial(_waits_for, lab, A, B),
        etcdcluster.BOOTSTRAP_SECONDS,
        "the signer to say that it waits for b",
    )
    report.note("the signer waits for b and says so")
    lab.start(B)
    parties = (A, B, C)
    etcdcluster.wait_for_voters(lab, parties)
    etcdcluster.expect_one_cluster(lab, report, parties, "back")


def signer_gone(lab: Lab, report: Report) -> None:
    """b invites the third while the signer is off: it joins and is told what is missing. The signer
    returns and bootstraps."""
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
