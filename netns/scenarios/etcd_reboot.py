"""Enables disabled units, and reboots the leader.

b has joined as a learner. `keel spec apply` enables the units, and status shows that at once. In
the reboot, etcd transfers the leadership before the tunnel stops. The member then returns to the
cluster. All voters lose their power, and three or two of them boot together. Finally, a voter
starts while one and then both of the other voters are off.
"""

from netns.machines.lab import Lab
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import etcdcluster, mesh, reboots
from netns.steps.leaders import leader_of

NAME = "etcd_reboot"
LINK = "125ms,0ms,0%"  # on a fast link the transfer could win a race against the tunnel's stop
JOINED = True

EVERYONE = names(3)
ENABLED = (
    "keel-mesh.service",
    "keel-channel.socket",
    "keel-mesh-sync.timer",
    "keel-mesh-etcd.timer",
)
TUNNEL = "keel-wireguard@keel0.service"


def run(lab: Lab, report: Report) -> None:
    etcdcluster.wait_for_voters(lab, EVERYONE)
    etcdcluster.rejoin_as_learner(lab, EVERYONE[1])
    enable_units(lab, report)
    reboot_leader(lab, report)
    cut_power(lab, report)
    start_beside_dead(lab, report)


def enable_units(lab: Lab, report: Report) -> None:
    """The units run and are not enabled, as on a member that was restored from a backup."""
    name = leader_of(lab, EVERYONE)
    lab.exec(name, ["systemctl", "disable", *ENABLED])
    report.expect(len(idle_units(lab, name)) == len(ENABLED), "status reports the disabled units")
    lab.exec(name, ["keel", "spec", "apply"])
    idle = idle_units(lab, name)
    report.expect(not idle, f"after one `keel spec apply` status reports no idle unit: {idle}")
    output = lab.exec(name, ["keel", "diff"], check=False).stdout
    report.expect("unit." not in output, f"`keel diff` reports no unit: {output!r}")


def idle_units(lab: Lab, name: Name) -> list[str]:
    warnings = mesh.status(lab, name)["warnings"]
    return [warning["text"] for warning in warnings if warning["code"] == "unit-idle"]


def reboot_leader(lab: Lab, report: Report) -> None:
    leader = leader_of(lab, EVERYONE)
    transfers = finished_transfers(lab, leader)
    pause = reboots.reboot(lab, leader, [name for name in EVERYONE if name != leader])
    report.note(f"writes paused for {pause.seconds:.2f} s, and {pause.failed} failed")
    report.expect(finished_transfers(lab, leader) > transfers, "etcd transferred the leadership")
    if lab.backends()["wireguard"] != "kernel":  # the kernel's interface stays until the end
        journal = lab.journal(leader, "-o", "cat")
        in_order = 0 <= journal.rfind("Stopped etcd.service") < journal.rfind(f"Stopping {TUNNEL}")
        report.expect(in_order, "systemd stopped the tunnel after etcd had stopped")
    etcdcluster.wait_for_voters(lab, EVERYONE)
    etcdcluster.expect_one_cluster(lab, report, EVERYONE, "after the reboot")


def cut_power(lab: Lab, report: Report) -> None:
    """The logs differ in their ends, because a client writes until the power fails."""
    for returning in (EVERYONE, EVERYONE[:2]):
        client = reboots.start_client(lab, EVERYONE[0])
        seconds = reboots.power_cut(lab, returning)
        client.communicate()
        report.note(f"{', '.join(returning)} serve {seconds:.1f} s after they have booted together")
        journals = (lab.journal(name, "-u", "etcd", "-o", "cat") for name in returning)
        is_refused = any("cannot start etcd" in journal for journal in journals)
        report.expect(not is_refused, "the start guard refused no start")
    lab.start(*EVERYONE)
    etcdcluster.wait_for_voters(lab, EVERYONE)


def start_beside_dead(lab: Lab, report: Report) -> None:
    survivor, name, dead = EVERYONE
    reboots.write_past_snapshot(lab, survivor)
    lab.kill(dead)
    seconds = reboots.restore_quorum(lab, name, survivor)
    report.note(f"with {dead} off, the first write came {seconds:.1f} s after the boot of {name}")
    journal = lab.journal(name, "-u", "etcd", "-o", "cat")
    report.expect("Failed to synchronize" not in journal, "the start guard exchanged rosters")
    failed = [line for line in journal.splitlines() if "failed hash kv request" in line]
    is_refused = any("connection refused" in line for line in failed)
    report.expect(is_refused, f"etcd's own check did not wait for {dead}")
    lab.exec(name, ["systemctl", "stop", "etcd"])
    lab.kill(survivor)  # The guard now waits for a reply.
    lab.exec(name, ["systemctl", "start", "--no-block", "etcd"])
    output = lab.exec(name, ["keel", "mesh", "etcd", "status"], check=False).stdout
    is_named = "keel is checking whether etcd may start" in " ".join(output.split())
    report.expect(is_named, "the status says that the start guard is running")


def finished_transfers(lab: Lab, name: Name) -> int:
    return lab.journal(name, "-u", "etcd", "-o", "cat").count("leadership transfer finished")
