"""After a rotation of etcd's root, two of three machines die, and the signer is one of them.

The survivor replaces both with a recovery key that is older than the root. The command is killed
while etcd is stopped for the reset, and is run again. The dead machines are then switched on
together, and must not reach the new cluster.

Then one of the new machines dies. The other one replaces it, although it is neither the inviter
nor the signer. Finally the signer is the last survivor, and has lost the root's key.
"""

from netns.machines.lab import Lab
from netns.network.topology import names
from netns.scenario import Report
from netns.steps import etcdcluster, mesh, replacing
from netns.steps.writer import Writer

NAME = "replace_majority"
LINK = "5ms,0ms,0%"
MEMBERS = 6

A, B, C, D, E, F = names(6)
DURING_THE_RESET = "Applying etcd's log"


def run(lab: Lab, report: Report) -> None:
    mesh.join_all(lab, (A, B, C))
    etcdcluster.rejoin_as_learner(lab, C)
    replacing.provide(lab, C, replacing.SURVIVING_PROGRAM)
    key = mesh.recovery_key(lab)
    etcdcluster.rotate(lab, A, "start", "--follow")
    found = etcdcluster.rotate(lab, A, "drop-old", "--follow")
    report.expect(found["phase"] == "idle", f"etcd has a new root: {found}")
    two_of_three_die(lab, report, key)
    invited_member_dies(lab, report, key)
    last_survivor_lacks_root_key(lab, report, key)


def two_of_three_die(lab: Lab, report: Report, key: str) -> None:
    certificates = replacing.certificates_that_die(lab, report, B, (A, B, C), signer=A)
    writer = Writer(lab, C)
    replacing.wait_for_a_write(lab, writer)

    lab.kill(A, B)
    replacing.bring_key(lab, C, key)
    replacing.interrupt(lab, C, [A, B], DURING_THE_RESET, report.note)
    tokens = replacing.replace(lab, C, [A, B], report.note)
    again = replacing.replace(lab, C, [A, B], report.note)
    report.expect(again == tokens, "the same command prints the same tokens again")
    mesh.join(lab, D, tokens[A])
    mesh.join(lab, E, tokens[B])
    report.note("d has joined as a, and e as b")

    machines = {A: D, B: E, C: C}
    expect_recovered(lab, report, machines, writer, certificates)
    replacing.expect_locked_out(lab, report, [A, B], machines)
    lab.kill(A, B)


def invited_member_dies(lab: Lab, report: Report, key: str) -> None:
    """c has invited the new b, which runs on e. The new a, on d, replaces that member."""
    certificates = replacing.certificates_that_die(lab, report, E, (C, D, E), signer=C)
    writer = Writer(lab, C)
    replacing.wait_for_a_write(lab, writer)

    lab.kill(E)
    replacing.bring_key(lab, D, key)
    tokens = replacing.replace(lab, D, [B], report.note)
    mesh.join(lab, F, tokens[B])
    report.note("f has joined as b")

    machines = {A: D, B: F, C: C}
    expect_recovered(lab, report, machines, writer, certificates)
    replacing.expect_locked_out(lab, report, [E], machines)


def last_survivor_lacks_root_key(lab: Lab, report: Report, key: str) -> None:
    writer = Writer(lab, C)
    replacing.wait_for_a_write(lab, writer)

    # The names alone would repeat the first command, which has replaced the earlier machines.
    addresses = [str(etcdcluster.address(lab, name)) for name in (D, F)]
    lab.kill(D, F)
    lab.exec(C, etcdcluster.without_passes("rm", "-r", "/var/lib/keel/etcd/roots"))
    replacing.bring_key(lab, C, key)
    replacing.replace(lab, C, [A, B], report.note, typed=addresses)

    replacing.wait_for_a_write(lab, writer)
    writer.judge(report, [C])
    replacing.expect_program_works(lab, report, C)


def expect_recovered(
    lab: Lab,
    report: Report,
    machines: replacing.Machines,
    writer: Writer,
    certificates: replacing.Certificates,
) -> None:
    appliances = list(machines.values())
    replacing.expect_whole(lab, report, machines)
    replacing.wait_for_a_write(lab, writer)
    report.note(f"longest pause in writing: {writer.longest_pause():.1f} s")
    writer.judge(report, appliances)
    replacing.expect_program_works(lab, report, C)
    replacing.expect_revoked(lab, report, appliances, certificates)
