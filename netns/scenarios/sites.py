"""A second machine joins at home, and keel advises against its vote. After that advice is followed,
the machine uses etcd as a client, and the loss of the home stops no writes."""

from __future__ import annotations

import re
import subprocess

from netns.machines.appliance import within
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import INTERFACE, Family, Name, Nat, names
from netns.scenario import Report
from netns.steps import etcdcluster, mesh
from netns.steps.writer import Writer

A, B, C, D = EVERYONE = names(4)
VOTERS = (A, B, C)

NAME = "sites"
MEMBERS = 4
LINK = "5ms,0ms,0%"
FAMILY = Family.IPV4
NAT = {C: Nat.MASQUERADE, D: Nat.MASQUERADE}
MIXED = (D,)

LOSS = "etcd stops if the site of c and d is lost"
SPEC_WITH_SITE = "installation: {mode: cloud}\nnode: {name: d, site: home}\n"
FILES = "/etc/keel/credentials/app"
WRITE_AS_ROOT = 'eval "$(keel mesh etcd env)" && etcdctl put root "$1"'
WRITE_AS_PROGRAM = (
    f'eval "$(keel mesh etcd env | grep ENDPOINTS)" && cd {FILES} && runuser -u nobody --'
    ' etcdctl --cacert ca.pem --cert cert.pem --key key.pem put app "$1"'
)


def run(lab: Lab, report: Report) -> None:
    plug_in_at_home(lab)
    mesh.join_all(lab, VOTERS)
    etcdcluster.wait_for_voters(lab, VOTERS)
    report.expect("site" not in output(lab, A, "keel mesh status"), "three sites need no advice")
    follow(lab, report, join_as_voter(lab, report))
    name_site(lab, report)
    use_etcd(lab, report)
    lose_home(lab, report)


def plug_in_at_home(lab: Lab) -> None:
    """Move d's cable from its own router to a second port of c's router."""
    own, home = lab.machine(D).node, lab.machine(C).node
    for line in (
        f"ip -n {D} link delete {INTERFACE}",
        f"ip link add {INTERFACE} netns {D} type veth peer name lan1 netns {home.namespace}",
        f"ip -n {home.namespace} address add {own.gateway}/24 dev lan1",
        f"ip -n {home.namespace} link set lan1 up",
        f"ip -n {D} address add {own.private}/24 dev {INTERFACE}",
        f"ip -n {D} link set {INTERFACE} up",
        f"ip -n {D} route add default via {own.gateway}",
    ):
        subprocess.run(within(lab.state().anchor_pid, line.split()), check=True)


def output(lab: Lab, name: Name, line: str, token: str = "") -> str:
    """Return all that a command prints, as one line."""
    done = lab.exec(name, line.split(), input=token)
    return " ".join(f"{done.stdout} {done.stderr}".split())


def join_as_voter(lab: Lab, report: Report) -> str:
    """The inviter is c, which hears d from a private address."""
    printed = output(lab, D, "keel mesh join --token-file -", mesh.invite(lab, C))
    report.expect(LOSS in printed and "a guess" in printed, f"the join warns: {printed}")
    etcdcluster.wait_for_voters(lab, EVERYONE)
    mesh.wait_until_whole(lab, EVERYONE)
    for name, line in ((A, "keel mesh status"), (D, "keel mesh status"), (B, "keel mesh doctor")):
        report.expect(LOSS in output(lab, name, line), f"`{line}` on {name} names the site")
    return printed


def follow(lab: Lab, report: Report, hint: str) -> None:
    """The options stand in for the operator's answers on a terminal."""
    options = {"leave": ["--yes"], "invite": [], "join": ["--token-file", "-"]}
    printed = ""
    for line, name in re.findall(r"`(keel [^`]+)` on (\w+)", hint):
        argv = line.split()
        printed = lab.exec(name, [*argv, *options[argv[2]]], input=printed).stdout
    report.expect("does not vote" in printed, "d has joined again, without etcd")
    mesh.wait_until_whole(lab, EVERYONE)
    lab.wait(lambda: mesh.status(lab, A)["etcd"]["voters"] == 3, PATIENCE_SECONDS, "three voters")
    for name in (A, D):
        report.expect(LOSS not in output(lab, name, "keel mesh status"), f"no advice on {name}")


def name_site(lab: Lab, report: Report) -> None:
    def is_known() -> bool:
        sites = mesh.status(lab, A)["sites"]
        return any(site["name"] == "home" and D in site["members"] for site in sites)

    lab.put(D, "/etc/keel/spec.yaml", SPEC_WITH_SITE)
    output(lab, D, "keel spec apply")
    lab.wait(is_known, PATIENCE_SECONDS, "a to know the site of d")
    lab.wait(lambda: not mesh.status(lab, A)["warnings"], PATIENCE_SECONDS, "a to have no warning")
    report.expect("d joined" in output(lab, D, "keel mesh log"), "d reads the members' logs")


def writes(lab: Lab, value: str) -> bool:
    return all(
        lab.exec(D, ["sh", "-c", script, "write", value], check=False).returncode == 0
        for script in (WRITE_AS_ROOT, WRITE_AS_PROGRAM)
    )


def use_etcd(lab: Lab, report: Report) -> None:
    """Without the package for etcd, systemd must still run the passes that renew certificates."""
    lab.exec(D, ["dpkg", "--remove", "keel-overlay-etcd"])
    output(lab, D, "keel mesh etcd credentials app --owner nobody")
    report.expect(writes(lab, "first"), "etcdctl and a program on d write through the voters")
    old = output(lab, D, f"cat {FILES}/ca.pem")
    output(lab, A, f"keel mesh etcd replace-ca-now --confirm {A}")
    lab.wait(
        lambda: output(lab, D, f"cat {FILES}/ca.pem") != old and writes(lab, "second"),
        PATIENCE_SECONDS,
        "d to follow the new root",
    )
    report.expect(etcdcluster.get(lab, B, "app") == "second", "both write under a new root")
    lab.wait(lambda: not mesh.status(lab, A)["rotation"], PATIENCE_SECONDS, "the last restart")


def lose_home(lab: Lab, report: Report) -> None:
    writer = Writer(lab, A)
    lab.wait(lambda: bool(writer.acked()), PATIENCE_SECONDS, "the first write")
    lab.cut(C)
    before = len(writer.acked())
    lab.wait(lambda: len(writer.acked()) > before + 20, PATIENCE_SECONDS, "writes without the home")
    lab.wait(
        lambda: mesh.status(lab, A)["verdict"]["members_up"] == 2,
        PATIENCE_SECONDS,
        "a to miss both c and d",
    )
    lab.heal(C)
    mesh.wait_until_whole(lab, EVERYONE)
    writer.judge(report, VOTERS)
    report.expect(writes(lab, "third"), "d writes again after the home has returned")
