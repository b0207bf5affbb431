"""A cluster grows and shrinks over the bad link while a client writes.

The fourth node joins. keel adds it as a learner, and promotes it after keel's own checks.
The node is then removed from the mesh and from etcd, and its certificates are revoked. No
acknowledged write may be lost.

Finally the signer's disk, and then another voter's disk, is restored to its state before the join.
"""

import json
import time
from functools import partial

from netns.machines.lab import Lab, forget_snapshot
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import SHORT, STANDARD, Report
from netns.steps import etcdcluster, mesh
from netns.steps.disk_counters import age_disks
from netns.steps.writer import Writer

NAME = "etcd_life"
LINK = "125ms,12.5ms,1%"
MEMBERS = 4

EVERYONE = names(4)
A, B, C, D = EVERYONE
STOLEN = "/root/stolen.pem"


def run(lab: Lab, report: Report) -> None:
    snapshot = f"{lab.instance}-old"
    three_voters(lab, report)
    lab.save(snapshot)
    age_disks(lab, (A, C))
    try:
        stolen = live(lab, report)
        for name in EVERYONE:
            lab.set_link(name, SHORT)
        for name in (A, C):
            restore_disk(lab, report, name, snapshot, stolen)
    finally:
        forget_snapshot(snapshot)


def live(lab: Lab, report: Report) -> str:
    writer = Writer(lab, B)
    grow(lab, report, D)
    etcdcluster.expect_one_cluster(lab, report, EVERYONE, "grown")
    for name in EVERYONE:
        lab.wait(
            partial(voter_by_keel, lab, name), PATIENCE_SECONDS, f"{name}'s status to show a voter"
        )
    report.note("status shows the phase `voter` on every member")
    stolen = shrink(lab, report, D)
    etcdcluster.expect_one_cluster(lab, report, (A, B, C), "shrunk")
    writer.judge(report, (A, B, C))
    return stolen


def three_voters(lab: Lab, report: Report) -> None:
    """Bootstrap three voters over a fast link, then switch to the bad one."""
    for name in EVERYONE:
        lab.set_link(name, SHORT)
    mesh.create(lab, A)
    for name in (B, C):
        mesh.join(lab, name, mesh.invite(lab, A))
    etcdcluster.wait_for_voters(lab, (A, B, C))
    etcdcluster.rejoin_as_learner(lab, B)
    for name in EVERYONE:
        lab.set_link(name, STANDARD)
    report.note("three voters")


def grow(lab: Lab, report: Report, name: Name) -> None:
    """The signer invites the node, which becomes a learner and soon afterwards a voter."""
    token = mesh.invite(lab, A)
    output = lab.exec(name, mesh.JOIN, input=f"{token}\n").stdout
    begun = time.monotonic()
    listed = len(etcdcluster.cluster(lab, A).members) == 4
    # The signer may add the learner after the join has ended. The join must then say so. That wait
    # is normal, so it is a sentence on standard output, and no note on standard error.
    report.expect(listed or "etcd" in output, f"etcd lists {name}: {listed}; the join: {output!r}")
    etcdcluster.wait_for_voters(lab, (name,), PATIENCE_SECONDS)
    took = time.monotonic() - begun
    report.note(f"{name} votes {took:.1f} s after its join command ended")
    lab.wait(
        partial(is_promotion_logged, lab, name),
        PATIENCE_SECONDS,
        "the signer to log the promotion",
    )
    report.note(f"the signer's journal: {promotion_line(lab, name)}")


def shrink(lab: Lab, report: Report, name: Name) -> str:
    """Remove the member, then check that neither its tunnel nor its certificate works."""
    stolen = steal(lab, name)
    report.expect(
        accepts(lab, A, stolen), f"a's etcd accepts {name}'s certificate before the removal"
    )
    target = mesh.status(lab, A)["self"]["address"]
    result = lab.exec(A, ["keel", "mesh", "remove", name, "--json"], check=False)
    done = json.loads(result.stdout)
    report.expect(done["mesh_wide"], f"removed: {done['enforced']}, not yet: {done['not_yet']}")
    listed = len(etcdcluster.cluster(lab, A).members)
    # An election can delay the removal. The command then reports that, and the tend continues.
    is_accurate = listed == 3 or bool(done["not_yet"])
    report.expect(is_accurate, f"etcd lists {listed} members when the command ends")
    lab.wait(
        lambda: len(etcdcluster.cluster(lab, A).members) == 3, PATIENCE_SECONDS, "three members"
    )
    # Wait for every member, because a restored signer learns of the revocation from the others.
    for one in (A, B, C):
        refuses(lab, report, one, stolen)
    probe = lab.exec(name, ["ping", "-6", "-c", "2", "-W", "3", target], check=False)
    report.expect(probe.returncode != 0, f"{name} cannot reach a through the mesh")
    report.expect(not etcdcluster.put(lab, name, "from-outside", "1"), f"{name} cannot write")
    return stolen


def restore_disk(lab: Lab, report: Report, name: Name, snapshot: str, stolen: str) -> None:
    """Restore a member's disk from before d joined.

    The member's etcd does not start, the revocations still hold, and `recover` makes the
    node a member again.
    """
    left = (A, B, C)
    before = etcdcluster.cluster(lab, B)
    crl = crl_number(lab, B)
    lab.put_back(name, snapshot)
    etcdcluster.wait_for_write(lab, B, f"without-{name}", "old disk", PATIENCE_SECONDS)
    lab.start(name)
    lab.wait(
        lambda: "restored" in codes(lab, name),
        PATIENCE_SECONDS,
        f"{name}'s status to show `restored`",
    )
    active = lab.exec(name, ["systemctl", "show", "-P", "SubState", "etcd.service"]).stdout.strip()
    report.expect(active != "running", f"{name} warns of a restored disk, and its etcd is {active}")
    report.expect(
        etcdcluster.cluster(lab, B) == before, "the other members serve, with the same member list"
    )
    recovers = partial(recovered, lab, report, name)
    lab.wait(recovers, PATIENCE_SECONDS, f"{name} to be replaced")
    etcdcluster.wait_for_voters(lab, left, PATIENCE_SECONDS)
    after = etcdcluster.expect_one_cluster(lab, report, left, f"put-back-{name}")
    same = len(set(before.members) & set(after.members))
    report.expect(
        (after.identity, same) == (before.identity, 2), f"the same cluster, {name} has a new ID"
    )
    report.expect(
        etcdcluster.get(lab, name, f"without-{name}") == "old disk", f"{name} has the missed write"
    )
    lab.wait(
        lambda: crl_number(lab, name) >= crl, PATIENCE_SECONDS, f"{name} to have the current CRL"
    )
    for one in left:
        refuses(lab, report, one, stolen)
    lab.wait(
        lambda: "restored" not in codes(lab, name), PATIENCE_SECONDS, f"{name}'s warning to clear"
    )


RECOVER = ["keel", "mesh", "etcd", "recover", "--json"]


def recovered(lab: Lab, report: Report, name: Name) -> bool:
    """Run `recover`, and return whether it succeeded.

    On a busy machine the other members may briefly seem offline. Only that refusal is retried.
    """
    done = lab.exec(name, RECOVER, check=False)
    document = json.loads(done.stdout)
    if document.get("rule") == "replace-no-quorum":
        report.note(f"{name}: {document.get('summary')}")
        return False
    report.expect(done.returncode == 0, f"{name}: {' '.join(RECOVER)}: {document}")
    return True


def codes(lab: Lab, name: Name) -> list[str]:
    return [str(one["code"]) for one in mesh.status(lab, name)["warnings"]]


def crl_number(lab: Lab, name: Name) -> int:
    return int(mesh.status(lab, name)["etcd"]["crl"]["number"])


def steal(lab: Lab, name: Name) -> str:
    """The member's client certificate and key."""
    return lab.exec(name, ["sh", "-c", "cat /var/lib/keel/etcd/leaf/*/client.pem"]).stdout


def refuses(lab: Lab, report: Report, name: Name, stolen: str) -> None:
    """Wait until the member's etcd accepts its own certificate and rejects the revoked one."""
    took = lab.wait(
        lambda: accepts(lab, name, steal(lab, name)) and not accepts(lab, name, stolen),
        PATIENCE_SECONDS,
        f"{name}'s etcd to reject the revoked certificate",
    )
    report.note(f"{name}'s etcd rejects d's certificate after {took:.0f} s")


def accepts(lab: Lab, name: Name, stolen: str) -> bool:
    """Whether the member's etcd accepts the certificate."""
    lab.put(name, STOLEN, stolen, mode=0o600)
    words = (
        f"curl --silent --fail --max-time 20 --cacert /etc/etcd/keel/trust.pem --cert {STOLEN}"
        f" --key {STOLEN} --data '{{}}' 'https://[::1]:2379/v3/maintenance/status'"
    )
    return lab.exec(name, ["sh", "-c", words], check=False).returncode == 0


def promotion_line(lab: Lab, name: Name) -> str:
    """The signer's journal line about the learner's promotion."""
    output = lab.journal(A, "-u", "keel-*", "-o", "cat")
    found = [line for line in output.splitlines() if f"promoted {name} to a voter" in line]
    return found[-1] if found else ""


def is_promotion_logged(lab: Lab, name: Name) -> bool:
    return bool(promotion_line(lab, name))


def voter_by_keel(lab: Lab, name: Name) -> bool:
    return bool(mesh.status(lab, name)["etcd"]["phase"] == "voter")
