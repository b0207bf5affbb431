"""The steps that `make vm` runs in its virtual machine, on Debian's binary kernel.

They show that this kernel has the modules for keel's interface and rules, and that it enforces the
units' sandbox. `netns/check --kernel` tests keel's flows on the kernel's WireGuard.

Emulation is slow, so one mesh serves all steps. The first step that fails ends the run.
"""

from __future__ import annotations

import contextlib
import dataclasses
import json
import os
import re
import socket
import statistics
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from netns.benches import load
from netns.machines.anchor import CONTROL_GROUPS
from netns.machines.appliance import group_of
from netns.machines.lab import ExecFailed, Lab
from netns.machines.process import PATIENCE_SECONDS, output
from netns.network import sysctls
from netns.network.topology import Name, names
from netns.scenario import RTT_MS, STANDARD, Report, measure_link
from netns.steps import address_filters, bridges, etcdcluster, memory, mesh
from netns.steps.address_filters import IN_UNIT
from netns.steps.tunnels import DIRECT, Tunnels

APPLIANCE = Path("/appliance")
RESULTS = Path("/results")
PASSED = RESULTS / "passed"

A, B, C = EVERYONE = names(3)
PAUSE_SECONDS = 3.0
ATTEMPTS = 3
INCOMPLETE = 4  # keel's exit status
CHANNEL = "keel-channel.service"
SO_TIMESTAMP = 29  # Python's socket module lacks this name.
BBR_MODULE = Path("/sys/module/tcp_bbr")
SHOW_ROUTE = "[Service]\nExecStartPost=ip -6 route show dev keel0\n"


class SlowLab(Lab):
    """A lab that polls rarely, because an emulated poll takes seconds from the appliances."""

    def wait(self, predicate: Callable[[], bool], deadline: float, what: str) -> float:
        def poll() -> bool:
            holds = predicate()
            if not holds:
                time.sleep(PAUSE_SECONDS)
            return holds

        return super().wait(poll, deadline, what)

    def collect_failure(self, parent: Path | None = None) -> Path:
        """Save the journals and the kernel's log outside the guest, whose disk is discarded."""
        (RESULTS / "dmesg").write_text(output(["dmesg"]))
        return super().collect_failure(parent or RESULTS)


def main() -> None:
    report = Report("vm")
    with timestamping_socket(), SlowLab("vm") as lab:
        allow_limits(lab)
        lab.up(members=len(EVERYONE), link=STANDARD, layers=[APPLIANCE])
        try:
            for step in STEPS:
                title = step.__name__.replace("_", " ")
                report.note(f"-- {title} (load {os.getloadavg()[0]:.1f})")
                step(lab, report)
        except Exception:
            lab.collect_failure()
            raise
        report.note(f"-- passed: {lab.describe()}")
    PASSED.touch()


def timestamping_socket() -> socket.socket:
    """Return a socket that keeps the kernel's timestamps of packets enabled.

    Otherwise the kernel rewrites its own code whenever ping starts or ends, and an emulated guest
    can then panic. netns.commands.vm explains that fault at HOLD_HOOKS.
    """
    held = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    held.setsockopt(socket.SOL_SOCKET, SO_TIMESTAMP, 1)
    return held


def allow_limits(lab: Lab) -> None:
    """Give the appliances the cgroup controllers that systemd needs to enforce limits."""
    group = CONTROL_GROUPS / group_of(lab.instance)
    group.mkdir()
    for directory in (CONTROL_GROUPS, group):
        (directory / "cgroup.subtree_control").write_text("+memory +pids")


def backends(lab: Lab, report: Report) -> None:
    """The link is netem's, and delays the packets. Emulation adds to the delay."""
    described = lab.describe()
    report.expect("wireguard kernel, link netem" in described, described)
    pings = measure_link(lab, EVERYONE)
    report.expect(statistics.median(pings.times_ms) >= RTT_MS[0], f"link: {pings}")


def kernel_defaults(_lab: Lab, report: Report) -> None:
    """The settings that the lab gives to appliances on any kernel are this kernel's defaults."""
    for key, value in (sysctls.KERNEL | {sysctls.CONGESTION_CONTROL: "cubic"}).items():
        found = " ".join(output(["sysctl", "-n", key]).split())
        report.expect(found == value, f"{key} is {found}")


def bbr_module(lab: Lab, report: Report) -> None:
    """The kernel loads BBR for a command, for the unit of the boot, and for the sync.

    The mesh has only one member, because a connection would keep the module loaded.
    """
    report.expect(not BBR_MODULE.exists(), "tcp_bbr is not loaded before the mesh exists")
    keel_mesh(lab, report, A, "create")
    report.expect(BBR_MODULE.exists(), "`keel mesh create` has loaded tcp_bbr")
    mesh.take_key(lab, A)

    lab.put(A, "/etc/systemd/system/keel-mesh.service.d/route.conf", SHOW_ROUTE)
    lab.kill(A)
    output(["rmmod", BBR_MODULE.name])
    lab.start(A)
    shown = lab.journal(A, "--unit", "keel-mesh.service")
    report.expect("congctl bbr" in shown, "keel-mesh.service has loaded tcp_bbr at the boot")

    output(["rmmod", BBR_MODULE.name])
    lab.exec(A, ["systemctl", "restart", "keel-mesh-sync.service"])
    report.expect(BBR_MODULE.exists(), "keel-mesh-sync.service has loaded tcp_bbr")


def joins(lab: Lab, report: Report) -> None:
    """Two machines join the first."""
    for name in (B, C):
        token = keel_mesh(lab, report, A, "invite")
        keel_mesh(lab, report, name, "join", "--token-file", "-", input=token)


def interfaces(lab: Lab, report: Report) -> None:
    """keel has chosen the kernel's WireGuard."""
    for name in EVERYONE:
        (link,) = json.loads(lab.exec(name, ["ip", "-j", "-d", "link", "show", "keel0"]).stdout)
        kind = link["linkinfo"]["info_kind"]
        report.expect(kind == "wireguard", f"{name}: keel0 is an interface of the type {kind}")


def three_voters(lab: Lab, report: Report) -> None:
    """The members form an etcd cluster, whose connections use BBR."""
    etcdcluster.wait_for_voters(lab, EVERYONE)
    etcdcluster.expect_one_cluster(lab, report, EVERYONE, "first")
    for name in EVERYONE:
        used = load.algorithms(lab, name)
        report.expect(used == "bbr", f"{name}: etcd's connections to its peers use {used}")


def relayed_pair(lab: Lab, report: Report) -> None:
    """b and c lose their direct path, and use a as a relay until the path is repaired."""
    tunnels = Tunnels(lab, EVERYONE)
    tunnels.expect_path(report, B, C, DIRECT)
    with no_path(lab, B, C):
        tunnels.expect_path(report, B, C, A)
        packets = relayed_packets(lab, A)
        report.expect(packets > 0, f"a's nftables rule has relayed {packets} packets")
        tunnels.expect_status(report, B, C, A)
        containers(lab, report)
    tunnels.expect_path(report, B, C, DIRECT)


def containers(lab: Lab, report: Report) -> None:
    """A container on c reaches every member and its etcd over IPv4, and its own etcd over IPv6.

    The connections to etcd pass the address filters of the proxy and of etcd.
    """
    first = bridges.connect_container(lab, report, C, EVERYONE)
    second = bridges.attach(lab, C, "other0", 1, ipv6=True)
    bridges.configure(lab, C, bridges.RANGE, [first.bridge, second.bridge])
    bridges.expect_writes(lab, report, second, f"[{etcdcluster.address(lab, C)}]")


def address_filter(lab: Lab, report: Report) -> None:
    address_filters.expect_only_the_mesh(lab, report, A, CHANNEL, target=B)


def memory_limit(lab: Lab, report: Report) -> None:
    """No unit has run out of memory so far, and a process that exceeds MemoryMax= is killed."""
    report.expect("oom-kill" not in output(["dmesg"]), "the kernel has killed no process so far")
    limit = memory.limits()[CHANNEL]
    show = ["systemctl", "show", "--value", "--property=MemoryPeak", CHANNEL]
    peak = int(lab.exec(A, show).stdout) >> 20
    report.note(f"{CHANNEL}: peak {peak} MB, MemoryMax={limit}M")
    allocate = ["python3", "-c", f"b'x' * ({limit} << 20)"]
    lab.exec(A, allocate)
    lab.exec(A, [*IN_UNIT, CHANNEL, *allocate], check=False)
    killed = re.search(rf"oom_memcg=\S+/{CHANNEL},", output(["dmesg"]))
    report.expect(bool(killed), f"the kernel killed a process that took {limit} MB in {CHANNEL}")
    expect_all_up(lab, report, B)


def no_timeouts(lab: Lab, report: Report) -> None:
    """keel was slow, but systemd has killed no unit after a timeout."""
    for name in EVERYONE:
        lines = lab.journal(name).splitlines()
        for line in lines:
            if ": alert: " in line:
                report.note(line.partition("; hint: ")[0])
        killed = [line for line in lines if "Failed with result 'timeout'" in line]
        report.expect(not killed, f"{name}: units that timed out: {killed or 'none'}")


STEPS = (
    backends,
    kernel_defaults,
    bbr_module,
    joins,
    interfaces,
    three_voters,
    relayed_pair,
    address_filter,
    memory_limit,
    no_timeouts,
)


def keel_mesh(lab: Lab, report: Report, name: Name, *words: str, input: str = "") -> str:
    """Run `keel mesh`, report its duration, and return its output. Raises ExecFailed.

    An incomplete command is run again, as its hint says. On a busy machine an emulated member can
    take longer to respond than keel waits.
    """
    argv = ["keel", "mesh", *words]
    for _ in range(ATTEMPTS):
        begun = time.monotonic()
        done = lab.exec(name, argv, input=input, check=False)
        report.note(f"{name}: `keel mesh {words[0]}` took {time.monotonic() - begun:.0f} s")
        if done.returncode == 0:
            return done.stdout
        if done.returncode != INCOMPLETE:
            break
        report.note(f"{name}: the command is incomplete:\n{done.stderr}")
    raise ExecFailed(name, argv, done)


def expect_all_up(lab: Lab, report: Report, name: Name) -> None:
    """Wait until the status on one member shows all members as up. Report each attempt."""

    def is_whole() -> bool:
        status = mesh.status(lab, name)
        states = ", ".join(f"{one['name']} is {one['state']}" for one in status["members"])
        codes = ", ".join(warning["code"] for warning in status["warnings"])
        report.note(f"status on {name}: {states}; warnings: {codes or 'none'}")
        return mesh.is_whole(status, EVERYONE)

    lab.wait(is_whole, PATIENCE_SECONDS, f"{name} to show all members as up")


@contextlib.contextmanager
def no_path(lab: Lab, one: Name, other: Name) -> Iterator[None]:
    """Drop all packets between two appliances."""
    directions = ((one, other), (other, one))
    for source, target in directions:
        lab.set_direction(source, target, dataclasses.replace(STANDARD, cut=True))
    yield
    for source, target in directions:
        lab.set_direction(source, target, STANDARD)


def relayed_packets(lab: Lab, name: Name) -> int:
    """Return the counter of the rule with which a member relays."""
    chain = lab.exec(name, ["nft", "list", "chain", "netdev", "keel", "relay"]).stdout
    return int(chain.partition("counter packets ")[2].split()[0])


if __name__ == "__main__":
    main()
