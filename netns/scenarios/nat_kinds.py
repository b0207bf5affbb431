"""One public member and two members behind NAT, for each kind of NAT. No spec names an endpoint.

Each mesh gets three voters, and carries full-size packets between all pairs. Status shows the paths
and the same fault tolerance on every member. Where the pair behind NAT is direct, etcd survives the
loss of the public member. Where it is not, that is the doctor's first finding, until a second
public member joins. The doctor also names the kinds of NAT.

Last, the pair has global IPv6 addresses behind routers that admit only replies. The public member
dies, and one prefix changes. The hints then replace only the dead member, without a reset."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from functools import partial

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Family, Name, Nat, names
from netns.scenario import SHORT, STANDARD, Report
from netns.steps import diagnosis, etcdcluster, mesh, replacing, tunnels
from netns.steps.lost_relay import Disaster, Terminal
from netns.steps.tunnels import DIRECT

A, B, C = EVERYONE = names(3)
D = names(4)[-1]

NAME = "nat_kinds"
LINK = "125ms,12.5ms,1%"
FAMILY = Family.IPV4
NAT = {B: Nat.MASQUERADE, C: Nat.MASQUERADE}


def run(lab: Lab, report: Report) -> None:
    behind_nat(lab, report, DIRECT)
    boot_again(lab, {B: Nat.ONE_TO_ONE, C: Nat.ONE_TO_ONE})
    behind_nat(lab, report, DIRECT)
    boot_again(lab, {B: Nat.RANDOM, C: Nat.MASQUERADE}, members=4)
    behind_nat(lab, report, A)
    ask_doctor(lab, report)
    behind_firewalls(lab, report)


def boot_again(lab: Lab, nat: dict[Name, Nat], *, members: int = 3) -> None:
    lab.down()
    lab.up(members=members, link=STANDARD, family=FAMILY, nat=nat)


def behind_nat(lab: Lab, report: Report, path: str) -> None:
    """`path` is the path between b and c that their kinds of NAT allow."""
    kinds = lab.state().nat
    report.note(f"b and c are behind NAT of the kinds {kinds[B]} and {kinds[C]}")
    found = tunnels.join_through_first(lab, EVERYONE)
    found.expect_all_pairs(report, EVERYONE)
    etcdcluster.wait_for_voters(lab, EVERYONE)
    etcdcluster.expect_one_cluster(lab, report, (B, A, C), "before")
    found.expect_path(report, B, C, path)
    found.expect_status(report, B, C, path)
    for name in (B, C):
        found.expect_status(report, A, name, DIRECT)
    expect_tolerance(lab, report, 1 if path == DIRECT else 0)
    if path == DIRECT:
        lab.kill(A)
        took = etcdcluster.wait_for_write(lab, B, "after", "without a", PATIENCE_SECONDS)
        read = etcdcluster.get(lab, C, "after")
        report.expect(read == "without a", f"a is off, and c reads b's write after {took:.0f} s")


def ask_doctor(lab: Lab, report: Report) -> None:
    diagnosis.add_copies(lab, report, A)
    diagnosis.expect_first(lab, report, B, "path-relayed")
    expect_kinds(lab, report, {A: "none", B: "changes-port", C: "keeps-port"})
    mesh.join(lab, D, mesh.invite(lab, A))
    etcdcluster.wait_for_voters(lab, (*EVERYONE, D))
    diagnosis.expect_none(lab, report, *EVERYONE, D)
    expect_kinds(lab, report, {B: "varies", C: "keeps-port", D: "none"})
    report.note(f"b# keel mesh doctor\n{lab.exec(B, diagnosis.DOCTOR).stdout}")


def expect_kinds(lab: Lab, report: Report, kinds: dict[Name, str]) -> None:
    def has_kind(name: Name) -> bool:
        return bool(diagnosis.examine(lab, name)["nat"]["kind"] == kinds[name])

    for name, kind in kinds.items():
        lab.wait(partial(has_kind, name), PATIENCE_SECONDS, f"{name} to report the NAT {kind}")
        report.note(f"{name}: the kind of NAT is {kind}")


class NewPrefix(Disaster):
    """The direct path between b and c outlasts a, but not c's prefix."""

    def lose_relay(self) -> None:
        found = tunnels.Tunnels(self.lab, EVERYONE)
        found.expect_status(self.report, B, C, DIRECT)
        for name in (B, C):  # The sync stores the last path.
            self.lab.exec(name, ["systemctl", "start", "keel-mesh-sync.service"])
        endpoint = found.endpoint(B, C)
        self.report.expect(self.lab.address(C) in endpoint, f"b sends to c at {endpoint}")
        super().lose_relay()
        replacing.wait_for_a_write(self.lab, self.writers[0])
        self.lab.move(C, 77)
        self.report.note(f"c has the new address {self.lab.address(C)}")


def behind_firewalls(lab: Lab, report: Report) -> None:
    lab.down()
    lab.up(members=4, link=SHORT, family=Family.IPV6, nat={B: Nat.FIREWALL, C: Nat.FIREWALL})
    report.note("b and c have global IPv6 addresses behind routers that admit only replies")
    disaster = NewPrefix(lab, report, (B, C))
    for name, other in ((B, C), (C, B)):
        what = f"{name} to call a down, and {other} unreachable"
        lab.wait(partial(blames_only_a, lab, name, other), PATIENCE_SECONDS, what)
        report.note(f"{name} calls a down, and {other} unreachable")
    replace = Terminal(lab, report, B, disaster.hinted_command(B))
    disaster.reconnect(replace, D, C)
    report.expect("Replaced a." in replace.finish(), "the waiting command has finished")
    disaster.expect_recovered(D)


def blames_only_a(lab: Lab, name: Name, other: Name) -> bool:
    down = (one for one in mesh.status(lab, name)["members"] if one["state"] == "down")
    return {one["name"]: one["unreachable"] for one in down} == {A: False, other: True}


def expect_tolerance(lab: Lab, report: Report, wanted: int) -> None:
    """Wait until all members are healthy. Then all of them must report this fault tolerance."""
    shown: list[mesh.Status] = []

    def is_healthy() -> bool:
        with ThreadPoolExecutor(len(EVERYONE)) as pool:
            shown[:] = pool.map(partial(mesh.status, lab), EVERYONE)
        voters = [member for status in shown for member in status["etcd"]["members"]]
        is_whole = all(mesh.is_whole(status, EVERYONE) for status in shown)
        return (
            is_whole and len(voters) == len(EVERYONE) ** 2 and all(one["healthy"] for one in voters)
        )

    lab.wait(is_healthy, PATIENCE_SECONDS, "all members to see three healthy voters")
    tolerances = [status["etcd"]["fault_tolerance"] for status in shown]
    report.expect(set(tolerances) == {wanted}, f"a, b and c report the tolerances {tolerances}")
    report.note(f"b# keel mesh status\n{lab.exec(B, ['keel', 'mesh', 'status']).stdout}")
