"""Services on a need the mesh's names and addresses at boot, and have no drop-in.

Every boot rewrites /etc/hosts. The services also start without a network. The operator can log
in although keel hangs, or although its state is destroyed.
"""

from __future__ import annotations

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import names
from netns.scenario import Report
from netns.steps import bridges, engines, etcdcluster
from netns.steps.bridges import PUBLISHED_PORT, RANGE, Place
from netns.steps.web_clients import PROXIES, THROUGH_PROXY

A, B = EVERYONE = names(2)

NAME = "boot"
LINK = "5ms,0ms,0%"
MEMBERS = 2
IMAGE = "clients"
JOINED = True

UNITS = "/etc/systemd/system"
SERVICES = ("nginx", "haproxy", "exporter")
# This unit runs when Debian's cloud-init writes /etc/hosts: just before sysinit.target.
EARLY_UNIT = """
[Unit]
DefaultDependencies=no
After=local-fs.target
Before=sysinit.target
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=sh -ec '{script}'
[Install]
WantedBy=multi-user.target
"""
NEW_HOSTS = "echo 127.0.0.1 localhost > /etc/hosts.new; mv /etc/hosts.new /etc/hosts"
# Like Debian's prometheus-node-exporter, this unit does not even wait for network.target.
EXPORTER = """
[Service]
ExecStart=python3 -m http.server --bind {address} --directory /srv 9100
[Install]
WantedBy=multi-user.target
"""
ORDINARY_UNIT = """
[Unit]
Before={before}
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=true
[Install]
WantedBy={before}
"""
AFTER_NETWORK = "[Unit]\nWants=network-online.target\nAfter=network-online.target\n"
HANGING_KEEL = """#!/bin/sh
until [ -e /run/logged-in ]; do sleep 1; done
exec /usr/bin/keel.real "$@"
"""
LOG_IN = """
until ssh -o BatchMode=yes -o StrictHostKeyChecking=no -o ConnectTimeout=5 "$1" \\
    'test ! -e /run/nologin && touch /run/logged-in' 2>/dev/null; do sleep 1; done
"""
DESTROY_STATE = "find /var/lib/keel -type f -exec shred --iterations=1 --exact {} +"


def run(lab: Lab, report: Report) -> None:
    set_up(lab)
    reboot(lab, report)
    no_network(lab, report)
    ordinary_unit_first(lab, report)
    hanging_keel(lab, report)
    damaged_state(lab, report)


def set_up(lab: Lab) -> None:
    for name in EVERYONE:
        bridges.configure(lab, name, RANGE)
    lab.put(B, "/srv/server.py", bridges.SERVER.read_text())
    lab.exec(B, ["systemd-run", "--quiet", "python3", "/srv/server.py", str(PUBLISHED_PORT)])
    lab.exec(B, ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", "/root/.ssh/id_ed25519"])
    key = lab.exec(B, ["cat", "/root/.ssh/id_ed25519.pub"]).stdout
    lab.put(A, "/root/.ssh/authorized_keys", key)
    lab.put(A, "/etc/nginx/conf.d/myapp.conf", engines.example(lab, A, "proxy_pass"))
    listener = engines.example(lab, A, "listen myapp")
    lab.exec(A, ["tee", "--append", "/etc/haproxy/haproxy.cfg"], input=listener)
    lab.put(A, f"{UNITS}/exporter.service", EXPORTER.format(address=etcdcluster.address(lab, A)))
    lab.put(A, f"{UNITS}/new-hosts.service", EARLY_UNIT.format(script=NEW_HOSTS))
    lab.exec(A, ["systemctl", "enable", "new-hosts", *SERVICES])
    bridges.wait_until_open(lab, Place(A), bridges.ipv4_name(B), PUBLISHED_PORT)


def reboot(lab: Lab, report: Report) -> None:
    lab.reboot(A)
    expect_services(lab, report, "after a reboot")
    bridges.wait_until_open(lab, Place(B), "a.keel", 9100)
    for proxy, url in PROXIES.items():

        def is_served(url: str = url) -> bool:
            return lab.exec(A, [*THROUGH_PROXY, url], check=False).stdout == bridges.address(lab, A)

        lab.wait(is_served, PATIENCE_SECONDS, f"an answer of b through {proxy}")
        report.note(f"{proxy} serves b's port")


def no_network(lab: Lab, report: Report) -> None:
    lab.put(A, f"{UNITS}/unplug.service", EARLY_UNIT.format(script="ip link set wan0 down"))
    lab.exec(A, ["systemctl", "enable", "unplug"])
    lab.reboot(A)
    expect_services(lab, report, "without a network")
    lab.exec(A, ["systemctl", "disable", "unplug"])


def ordinary_unit_first(lab: Lab, report: Report) -> None:
    """The first unit stands for one that unlocks a disk, and the second for NetworkManager's."""
    drop_in = f"{UNITS}/keel-mesh.service.d/online.conf"
    for before, ordering in (("keel-mesh.service", ""), ("network-online.target", AFTER_NETWORK)):
        lab.put(A, f"{UNITS}/first.service", ORDINARY_UNIT.format(before=before))
        lab.put(A, drop_in, ordering)
        lab.exec(A, ["systemctl", "enable", "first"])
        lab.reboot(A)
        skipped = show(lab, "keel-mesh-wait", "ActiveState") == "inactive"
        said = lab.exec(A, ["journalctl", "--boot", "--unit=keel-mesh-wait"]).stdout
        report.expect(skipped, f"with an ordinary unit before {before}, the boot does not wait")
        report.expect("after an ordinary service" in said, "the journal gives the reason")
        report.expect(show(lab, "keel-mesh", "ActiveState") == "active", "keel has started")
        lab.exec(A, ["systemctl", "disable", "first"])
    lab.exec(A, ["rm", drop_in])


def hanging_keel(lab: Lab, report: Report) -> None:
    """keel continues only once the operator has logged in."""
    lab.exec(A, ["mv", "/usr/bin/keel", "/usr/bin/keel.real"])
    lab.put(A, "/usr/bin/keel", HANGING_KEEL, mode=0o755)
    boot_and_log_in(lab)
    waited = seconds_waited(lab)
    report.expect(waited >= 45, f"the operator logs in while keel hangs, after {waited:.0f} s")
    report.expect(show(lab, "nginx", "ActiveState") == "failed", "nginx has lacked b's name")
    report.expect(show(lab, "keel-mesh", "ActiveState") == "active", "a slow keel is not killed")
    lab.exec(A, ["systemctl", "start", "nginx"])
    lab.exec(A, ["mv", "/usr/bin/keel.real", "/usr/bin/keel"])


def damaged_state(lab: Lab, report: Report) -> None:
    lab.exec(A, ["systemctl", "stop", "keel-*"])
    lab.exec(A, ["sh", "-c", DESTROY_STATE])
    boot_and_log_in(lab)
    report.expect(show(lab, "keel-mesh", "ActiveState") == "failed", "keel fails without its state")
    waited = seconds_waited(lab)
    report.expect(waited < 45, f"the operator logs in, and the boot has waited for {waited:.0f} s")


def boot_and_log_in(lab: Lab) -> None:
    lab.kill(A)
    script = ["timeout", str(PATIENCE_SECONDS), "sh", "-c", LOG_IN, "log-in", lab.address(A)]
    with lab.popen(B, script) as login:
        lab.start(A)
    if login.returncode:
        raise TimeoutError("timed out waiting for a login on a")


def expect_services(lab: Lab, report: Report, when: str) -> None:
    bridges.wait_until_open(lab, Place(A), "a.keel", 9100)
    for unit in SERVICES:
        state = show(lab, unit, "ActiveState"), show(lab, unit, "NRestarts")
        report.expect(state == ("active", "0"), f"{when}, {unit} runs at its first attempt")
    cycles = lab.exec(A, ["journalctl", "--quiet", "--grep=ordering cycle"], check=False).stdout
    report.expect(not cycles, f"the boot has waited for {seconds_waited(lab):.1f} s {cycles}")


def seconds_waited(lab: Lab) -> float:
    start, end = (
        int(show(lab, "keel-mesh-wait", f"ExecMain{event}TimestampMonotonic"))
        for event in ("Start", "Exit")
    )
    return (end - start) / 1e6


def show(lab: Lab, unit: str, name: str) -> str:
    return lab.exec(A, ["systemctl", "show", "-P", name, unit]).stdout.strip()
