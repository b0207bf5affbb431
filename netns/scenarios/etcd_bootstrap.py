"""The third join bootstraps one cluster over the bad link.

The scenario then checks the listening sockets, the owners of files and the journals. It also checks
that the programs of each unit work in the sandbox of that unit.
"""

import json
import re
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Failed, Report
from netns.steps import etcdcluster, mesh

NAME = "etcd_bootstrap"
LINK = "125ms,12.5ms,1%"

EVERYONE = names(3)
A, B, C = EVERYONE
COMMENT = "# ours: ask the network team before changing the port"
WIREGUARD = ("udp", "51820")
SSH = ("tcp", "22")
KEEL_UNITS = (
    "keel-mesh.service",
    "keel-channel.service",
    "keel-passes.service",
    "keel-mesh-sync.service",
    "keel-mesh-etcd.service",
    "keel-mesh-etcd-fast.service",
    "keel-mesh-alert.service",
    "keel-mesh-backup.service",
    "keel-window.service",
    "keel-wireguard@keel0.service",
)
CHANNEL = "keel-channel.service"
SANDBOXED = tuple(unit for unit in KEEL_UNITS if "wireguard" not in unit and unit != CHANNEL)
ONCE = (
    *("keel-mesh-alert", "keel-mesh-backup", "keel-window"),
    *("keel-mesh-etcd-fast", "keel-mesh-etcd", "keel-mesh-sync"),
)
OFF_THE_NETWORK = ("keel-mesh-alert.service", "keel-mesh-backup.service")
# The commands that the units run, one per line. Only some units run NETWORK_PROGRAMS.
PROGRAMS = """\
systemctl show --property=ActiveState -- etcd.service
systemctl start --no-block -- keel-mesh-sync.service
systemd-run --quiet --collect --pipe --wait -- true
"""
NETWORK_PROGRAMS = """\
timedatectl show --property=NTPSynchronized --value
wg show interfaces
wg show keel0 dump
ip -j -d address show up
ip -6 route replace fd00:4::/64 dev lo
ip -6 route delete fd00:4::/64 dev lo
ss -H -t -n -p state established
nft list table inet keel
etcd --version
systemctl daemon-reload
"""
# The commands that the channel runs. FORBIDDEN has those that its sandbox must refuse.
CHANNEL_PROGRAMS = """\
wg show interfaces
wg show keel0 dump
ip -j -d address show up
etcd --version
touch /var/lib/keel/probed /run/keel/probed
rm /var/lib/keel/probed /run/keel/probed
test -S /run/keel/passes.sock
"""
FORBIDDEN = """\
touch /etc/systemd/system/planted.service
touch /etc/keel/planted
touch /etc/etcd/keel/planted
touch /var/lib/keel-etcd/planted
touch /usr/local/sbin/planted
cat /etc/etcd/keel/member.pem
ls /var/lib/keel-etcd/data
chown etcd /var/lib/keel
tee /proc/sys/kernel/core_pattern
test -e /run/dbus/system_bus_socket
test -e /run/systemd/private
systemctl show --property=Version
systemctl start --no-block -- keel-mesh-sync.service
systemctl daemon-reload
systemd-run --quiet --collect --pipe --wait -- true
timedatectl show --property=NTPSynchronized --value
"""
LAX = "[Service]\nReadWritePaths=/etc/systemd/system\nTemporaryFileSystem=\n"
LAX_PATH = f"/etc/systemd/system/{CHANNEL}.d/lax.conf"
PROBE = """\
#!/bin/sh
while read -r line; do
    $line </dev/null >/dev/null 2>&1 || echo "failed: $line"
done </etc/probe
echo probed
"""
PROBE_PATH = "/usr/local/sbin/probe"
PROBE_OUTPUT = "/root/probe.out"
CHANGED = (
    *("ExecStart=", "ExecCondition=", "Type=", "Restart", "Requires="),
    *("SuccessExitStatus=", "RemainAfterExit="),
)
"""The settings that the probe's unit omits. ExecCondition= would skip the probe during a tend."""
BUSY = re.compile(" is held by process |another keel command is running")
"""Two passes collided on this node or on a peer. That is harmless, as the next pass retries."""
STARTING = "etcd is starting on a, b and c; this takes about ten seconds."
RUNNING = "etcd is running on this node."
INSTALLED = {"crl.der", "etcd.env", "member.pem", "server.pem", "trust.pem"}


def run(lab: Lab, report: Report) -> None:
    for name in EVERYONE:
        lab.exec(name, ["sed", "-i", f"1i {COMMENT}", "/etc/keel/spec.yaml"])
    bootstrap(lab, report)
    quiet(lab, report)
    with ThreadPoolExecutor(3) as pool:
        for part in [pool.submit(each, lab, report) for each in (units, sandboxes, two_tends)]:
            part.result()
    with ThreadPoolExecutor(len(EVERYONE)) as pool:
        list(pool.map(partial(inspect_member, lab, report), EVERYONE))


def inspect_member(lab: Lab, report: Report, name: Name) -> None:
    listeners(lab, report, name)
    modes(lab, report, name)
    exposure(lab, report, name)
    spec = lab.exec(name, ["cat", "/etc/keel/spec.yaml"]).stdout
    kept = spec.startswith(COMMENT) and "  etcd: enabled\n" in spec
    report.expect(kept, f"{name}: overlays.etcd is enabled and the comment is kept")


def bootstrap(lab: Lab, report: Report) -> None:
    mesh.create(lab, A)
    mesh.join(lab, B, mesh.invite(lab, A))
    before = mesh.status(lab, B)["etcd"]["phase"]
    report.expect(before != "voter", f"two members and no cluster: b is {before}")
    third_join(lab, report)
    took = etcdcluster.wait_for_write(lab, C, "first", "by c", etcdcluster.BOOTSTRAP_SECONDS)
    report.note(f"first write committed {took:.1f} s after the join command ended")
    etcdcluster.wait_for_voters(lab, EVERYONE)
    found = etcdcluster.expect_one_cluster(lab, report, EVERYONE, "bootstrap")
    for name in EVERYONE:
        lab.wait(
            partial(shows_cluster_id, lab, name, found.identity),
            etcdcluster.BOOTSTRAP_SECONDS,
            f"{name}'s status to show the cluster's ID",
        )
    report.note(f"keel computed the same cluster ID as etcd: {found.identity}")
    lab.wait(
        partial(lists_voters, lab), etcdcluster.BOOTSTRAP_SECONDS, "a's status to list three voters"
    )
    report.note("status --json lists three voters")


def third_join(lab: Lab, report: Report) -> None:
    """The join reports that etcd is starting, unless the first election has already ended."""
    output = lab.exec(C, mesh.JOIN, input=f"{mesh.invite(lab, A)}\n").stdout
    stage = json.loads(lab.exec(C, ["cat", "/var/lib/keel/etcd/cluster.json"]).stdout)["stage"]
    sentences = (STARTING, RUNNING) if stage == "formed" else (STARTING,)
    expected = [f"Joined the mesh as c.\n{sentence}\n" for sentence in sentences]
    report.expect(output in expected, f"the third join prints {output!r}; c's stage is {stage}")


def lists_voters(lab: Lab) -> bool:
    return [one["role"] for one in mesh.status(lab, A)["etcd"]["members"]] == ["voter"] * 3


def shows_cluster_id(lab: Lab, name: Name, identity: str) -> bool:
    return bool(mesh.status(lab, name)["etcd"]["cluster_id"] == identity)


def quiet(lab: Lab, report: Report) -> None:
    """No journal has a warning or an error, and no unit failed."""
    for name in EVERYONE:
        loud = lab.journal(name, "--priority", "warning", "--quiet", "-o", "cat").splitlines()
        keels = lab.journal(name, "-u", "keel-*", "-o", "cat").splitlines()
        errors = [
            line for line in keels if line.startswith("keel: error") and not BUSY.search(line)
        ]
        failed = lab.exec(name, ["systemctl", "--failed", "--plain", "--no-legend"]).stdout
        fine = not (loud or errors or failed)
        report.expect(fine, f"{name}'s journal: no warning and no error {loud} {errors}{failed}")


def units(lab: Lab, report: Report) -> None:
    """Start each one-shot unit on a."""
    for unit in ONCE:
        lab.wait(partial(runs, lab, unit), PATIENCE_SECONDS, f"{unit} to run")
        report.note(f"a: {unit} ran")


def runs(lab: Lab, unit: str) -> bool:
    """Start the unit. Return False if a pass held its lock. Raises ExecFailed if it fails."""
    lab.exec(A, ["systemctl", "start", unit])
    return lab.exec(A, ["systemctl", "show", "-P", "Result", unit]).stdout.strip() == "success"


def two_tends(lab: Lab, report: Report) -> None:
    """A tend on c waits for the lock, which is released only once the tend says that it waits."""
    script = """
        exec 9>>/run/keel/tend.lock; flock 9
        keel mesh etcd tend >/root/tend.log 2>&1 9>&- &
        until grep -qs 'Waiting for another' /root/tend.log; do kill -0 $!; sleep 0.2; done
        flock --unlock 9; wait $!
    """
    done = lab.exec(C, ["sh", "-euc", script], check=False)
    report.expect(done.returncode == 0, "c: a second tend waits for the first one")


def sandboxes(lab: Lab, report: Report) -> None:
    """On b, the programs that each unit calls work in its sandbox, and the channel's sandbox
    refuses the forbidden ones."""
    lab.put(B, PROBE_PATH, PROBE, mode=0o755)
    for unit in SANDBOXED:
        programs = PROGRAMS + ("" if unit in OFF_THE_NETWORK else NETWORK_PROGRAMS)
        failed = inside(lab, unit, programs)
        count = len(programs.splitlines())
        report.expect(not failed, f"b: {count} programs work inside {unit} {failed or ''}")
    tunnel = lab.exec(B, ["systemctl", "show", "-P", "MainPID", KEEL_UNITS[-1]]).stdout.strip()
    forbidden = FORBIDDEN + (f"ls /proc/{tunnel}/root/run/dbus\n" if tunnel != "0" else "")
    failed = inside(lab, CHANNEL, CHANNEL_PROGRAMS)
    count = len(CHANNEL_PROGRAMS.splitlines())
    report.expect(not failed, f"b: {count} programs work inside {CHANNEL} {failed or ''}")
    allowed = set(forbidden.splitlines()) - set(inside(lab, CHANNEL, forbidden))
    count = len(forbidden.splitlines())
    report.expect(not allowed, f"b: {count} other programs fail inside {CHANNEL} {allowed or ''}")
    lab.exec(B, ["mkdir", "-p", LAX_PATH.removesuffix("/lax.conf")])
    lab.put(B, LAX_PATH, LAX)
    allowed = set(FORBIDDEN.splitlines()) - set(inside(lab, CHANNEL, FORBIDDEN))
    lab.exec(B, ["rm", "-f", LAX_PATH, "/etc/systemd/system/planted.service"])
    lab.exec(B, ["systemctl", "daemon-reload"])
    seen = "touch /etc/systemd/system/planted.service" in allowed
    report.expect(seen, f"the probe detects a drop-in that weakens the sandbox: {sorted(allowed)}")


def inside(lab: Lab, unit: str, programs: str) -> list[str]:
    """Run the programs in a unit's sandbox on b, and return those that fail."""
    lab.exec(B, ["systemctl", "daemon-reload"])
    lab.put(B, "/etc/probe", programs)
    text = lab.exec(B, ["systemctl", "cat", unit]).stdout
    lab.put(B, f"/etc/systemd/system/probe-{unit}", probing(text))
    lab.exec(B, ["systemctl", "daemon-reload"])
    lab.put(B, PROBE_OUTPUT, "")
    lab.exec(B, ["systemctl", "start", f"probe-{unit}"], check=False)
    output = lab.exec(B, ["cat", PROBE_OUTPUT]).stdout.splitlines()
    if "probed" not in output:
        status = lab.exec(B, ["systemctl", "status", f"probe-{unit}"], check=False).stdout
        raise Failed(f"b: the probe did not finish inside {unit}: {output}\n{status}")
    return [line.removeprefix("failed: ") for line in output if line.startswith("failed: ")]


def probing(unit: str) -> str:
    """Return a unit that has the same sandbox, and runs the probe once."""
    kept = [line for line in unit.splitlines() if not line.startswith(CHANGED)]
    at = kept.index("[Service]") + 1
    # The output goes to a file, because the journal may receive a line after the unit has ended.
    probe = ["Type=oneshot", f"ExecStart={PROBE_PATH}", f"StandardOutput=append:{PROBE_OUTPUT}"]
    return "\n".join([*kept[:at], *probe, *kept[at:], ""])


def listeners(lab: Lab, report: Report, name: Name) -> None:
    own = mesh.status(lab, name)["self"]["address"]
    sockets = []
    for line in lab.exec(name, ["ss", "-Htulnp"]).stdout.splitlines():
        kind, _, _, _, local, *_ = line.split()
        address, _, port = local.rpartition(":")
        process = re.search(r'\(\("([^"]+)"', line)  # The kernel's WireGuard has no process.
        sockets.append((kind, address.strip("[]"), port, process[1] if process else "?"))
    etcd = {(address, port) for _, address, port, process in sockets if process == "etcd"}
    wanted = {(own, "2379"), ("::1", "2379"), (own, "2380"), ("::1", "2381")}
    report.expect(etcd == wanted, f"{name}: etcd listens on its /128 and ::1 and nowhere else")
    other = {
        (kind, address, port)
        for kind, address, port, process in sockets
        if process != "etcd" and (kind, port) not in (WIREGUARD, SSH)
    }
    report.expect(
        other == {("tcp", own, "4780")},
        f"{name}: only etcd, WireGuard, SSH and the channel listen",
    )


def modes(lab: Lab, report: Report, name: Name) -> None:
    """Check modes and owners under the tend lock, as a pass sets an owner after creating a file."""
    places = ["/var/lib/keel", "/etc/etcd/keel", "/var/lib/keel-etcd"]
    find = etcdcluster.without_passes("find", *places, "-printf", "%y %m %u %p\n")
    wrong = []
    seen = set()
    # find exits with status 1 if a file disappears during the search.
    for line in lab.exec(name, find, check=False).stdout.splitlines():
        kind, mode, owner, path = line.split(maxsplit=3)
        seen.add(path)
        belongs_to_etcd = path.startswith(("/etc/etcd/keel", "/var/lib/keel-etcd"))
        if path == "/var/lib/keel-etcd/marker.json":
            belongs_to_etcd = False
        private = "700" if kind == "d" else "600"
        if (mode, owner) != (private, "etcd" if belongs_to_etcd else "root"):
            wrong.append(line)
    fine = not wrong and seen.issuperset(places)
    report.expect(fine, f"{name}: modes and owners{': ' if wrong else ''}{wrong or ''}")
    listing = etcdcluster.without_passes("ls", "-A", "/etc/etcd/keel")
    installed = set(lab.exec(name, listing).stdout.split())
    report.expect(
        installed == INSTALLED, f"{name}: /etc/etcd/keel contains {', '.join(sorted(installed))}"
    )


def exposure(lab: Lab, report: Report, name: Name) -> None:
    etcd = exposure_of(lab, name, "etcd.service")
    report.expect(etcd <= 2.0, f"{name}: exposure of etcd.service: {etcd}")
    worst = max((exposure_of(lab, name, unit), unit) for unit in KEEL_UNITS)
    report.expect(worst[0] <= 3.0, f"{name}: exposure of keel's units at most {worst}")


def exposure_of(lab: Lab, name: Name, unit: str) -> float:
    text = lab.exec(name, ["systemd-analyze", "security", "--no-pager", unit]).stdout
    found = re.search(r"Overall exposure level for .*: ([\d.]+)", text)
    return float(found[1]) if found else 10.0
