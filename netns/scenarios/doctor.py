"""Each cause that `keel mesh doctor` knows is caused, is its first finding, and is cleared again.
Where the hint has a command that fixes the cause, that command is typed. Only
`clock-unconfirmed` is not the first finding, because it is a consequence of silent members.

A healthy node gets no finding, before and after its join. `nat_kinds` has the causes behind NAT.
"""

from __future__ import annotations

import dataclasses
import re
import time
from pathlib import Path

from netns import clock, inside
from netns.images import image
from netns.machines.lab import Lab
from netns.network.topology import INTERFACE, Name, names
from netns.scenario import SHORT, Report
from netns.scenarios.names import SSH
from netns.steps import etcdcluster, hints, mesh, tunnels
from netns.steps.diagnosis import (
    DOCTOR,
    SETTLE_SECONDS,
    add_copies,
    examine,
    expect_doubt,
    expect_first,
    expect_none,
    expect_results,
)

NAME = "doctor"
LINK = "5ms,0ms,0%"
LAYERS = ("ufw", "bans")

A, B, C = EVERYONE = names(3)
SPEC = "/etc/keel/spec.yaml"
ETCD = "/var/lib/keel-etcd"
SLOW_DISK = (Path(inside.__file__).parent / "slow_disk.py").read_text()
VPN = "ip tuntap add vpn0 mode tun; ip link set vpn0 up; ip address add 10.8.0.2/32 dev vpn0"
FILTER = """\
table inet filter {
  chain input {
    type filter hook input priority filter; policy drop;
    ct state vmap { established : accept, related : accept, invalid : drop }
    iifname lo accept
    meta l4proto ipv6-icmp accept
    tcp dport 22 accept
  }
}
"""
ADMIT_MESH = "udp dport 51820 accept; iifname keel0 accept"
REDIRECT = """\
table inet other {
  chain nat { type nat hook output priority -100; oifname keel0 tcp dport 2379 redirect to :9; }
  chain output { type filter hook output priority filter; tcp dport 25 drop; }
}
"""
OUTSIDE_THE_FILTER = """\
table inet other {{
  chain outside {{ type filter hook {hook} priority filter; tcp sport 2379 drop; }}
}}
"""
FORWARD_ALL = """\
table ip home {{
  chain prerouting {{
    type nat hook prerouting priority dstnat;
    iifname {interface} udp dport 1-65535 dnat to 10.8.0.9
  }}
}}
"""
BLOCKLIST = """\
table inet blocklist {{
  set bad4 {{ type ipv4_addr; elements = {{ {0} }}; }}
  set bad6 {{ type ipv6_addr; elements = {{ {1} }}; }}
  chain input {{
    type filter hook input priority filter - 5;
    ip saddr @bad4 drop
    ip6 saddr @bad6 drop
  }}
}}
"""
JAILS = "/etc/fail2ban/jail.local"


def run(lab: Lab, report: Report) -> None:
    expect_none(lab, report, *EVERYONE)
    report.note(f"c# keel mesh doctor\n{lab.exec(C, DOCTOR).stdout}")
    hints.run_steps(lab, report, obstacles_to_a_join, other_etcd, slow_disk)
    mesh.join_all(lab, EVERYONE)
    etcdcluster.wait_for_voters(lab, EVERYONE)
    add_copies(lab, report, A)
    expect_none(lab, report, *EVERYONE)
    expect_results(lab, report, A, routes="ok", firewall="ok")
    report.note(f"a# keel mesh doctor\n{lab.exec(A, DOCTOR).stdout}")
    hints.run_steps(
        lab,
        report,
        *(vpn_takes_the_mesh, vpn_takes_the_endpoints, nftables, blocked_loopback),
        *(sshguard, fail2ban, redirected, other_hooks, forwarded_ports, blocklist, iptables, ufw),
        *(udp_is_blocked, narrow_path, units, full_disk, proxy, moved, failed_copy, wrong_clock),
        *(old_copy, unconfirmed_clock),
    )


def shell(lab: Lab, script: str, name: Name = C) -> str:
    return lab.exec(name, ["sh", "-euc", script]).stdout


def cause(lab: Lab, report: Report, code: str, script: str, undo: str) -> None:
    shell(lab, script)
    expect_first(lab, report, C, code)
    shell(lab, undo)
    expect_none(lab, report, C)


def obstacles_to_a_join(lab: Lab, report: Report) -> None:
    bind = "import socket, time; s = socket.socket(type=2); s.bind((str(), 51820)); time.sleep(600)"
    start = f"systemd-run --quiet --unit=squatter python3 -c '{bind}'"
    cause(lab, report, "port-taken", start, "systemctl stop squatter")
    timer = "keel-mesh-sync.timer"
    cause(lab, report, "unit-idle", f"systemctl mask {timer}", f"systemctl unmask {timer}")
    shell(lab, f"{VPN}; ip -6 route add default dev vpn0 table 52; ip -6 rule add table 52")
    expect_first(lab, report, C, "route-diverted").type("ip -6 rule add")
    expect_none(lab, report, C)
    lab.reboot(C)


def other_etcd(lab: Lab, report: Report) -> None:
    urls = "--listen-client-urls=http://0.0.0.0:2379 --advertise-client-urls=http://127.0.0.1:2379"
    start = f"systemd-run --quiet --unit=other etcd --data-dir=/srv/other {urls}"
    cause(lab, report, "etcd-port-taken", start, "systemctl stop other")
    copy = f"mkdir -p {ETCD}; cp -a /srv/other {ETCD}/data"
    cause(lab, report, "etcd-foreign", copy, f"rm -r {ETCD}/data")


def slow_disk(lab: Lab, report: Report) -> None:
    shell(lab, f"mkdir -p {ETCD}; [ -e /dev/fuse ] || mknod /dev/fuse c 10 229")
    server = lab.popen(C, ["python3", "-c", SLOW_DISK, ETCD])
    assert server.stdout
    report.expect(server.stdout.readline() == "mounted\n", "c has a slow disk for etcd")
    expect_first(lab, report, C, "disk-slow")
    shell(lab, f"umount {ETCD}")
    server.communicate()
    expect_none(lab, report, C)


def vpn_takes_the_mesh(lab: Lab, report: Report) -> None:
    """The rule is that of a VPN that routes all private IPv6 addresses."""
    shell(lab, f"{VPN}; ip -6 route add fc00::/7 dev vpn0 table 52; ip -6 rule add table 52")
    status_hint = hints.expect_raised(lab, report, C, "member-suspect").hint
    report.expect("a firewall on" not in status_hint, "status blames no other member's firewall")
    report.note(f"c# keel mesh doctor\n{lab.exec(C, DOCTOR).stdout}")
    expect_first(lab, report, C, "route-diverted").type("ip -6 rule add")
    expect_none(lab, report, C)
    lab.reboot(C)
    expect_none(lab, report, C)


def vpn_takes_the_endpoints(lab: Lab, report: Report) -> None:
    """The rules are those of wg-quick, for a VPN that carries no packets."""
    shell(lab, VPN)
    for ip in ("ip -4", "ip -6"):
        shell(lab, f"{ip} route add default dev vpn0 table 51820")
        shell(lab, f"{ip} rule add not fwmark 51820 table 51820")
    # The lab's underlay is one network, for which wg-quick's usual second rule would also apply.
    prefix = mesh.status(lab, C)["mesh"]["prefix"]
    shell(lab, f"ip -6 rule add to {prefix} table main; ip rule add to 245.0.0.0/8 table main")
    for _ in (A, B):  # After the first command, a can relay the packets for b.
        expect_first(lab, report, C, "route-to-endpoint").type("ip -")
    expect_none(lab, report, C)
    lab.reboot(C)
    expect_none(lab, report, C)


def nftables(lab: Lab, report: Report) -> None:
    lab.exec(C, ["nft", "-f", "-"], input=FILTER)
    for code in ("firewall-udp", "firewall-mesh"):
        expect_first(lab, report, C, code).type("nft insert")
    expect_none(lab, report, *EVERYONE)
    shell(lab, "keel mesh sync; nft flush ruleset")  # The next sync would load keel's rules.
    expect_first(lab, report, C, "firewall-unloaded").type("keel mesh up")
    expect_none(lab, report, C)


def blocked_loopback(lab: Lab, report: Report) -> None:
    """The firewall admits the mesh, but lacks the usual rule for the loopback interface."""
    rules = FILTER.replace("iifname lo accept", ADMIT_MESH)
    lab.exec(C, ["nft", "-f", "-"], input=rules)
    expect_first(lab, report, C, "firewall-loopback").type("nft insert")
    expect_none(lab, report, C)
    shell(lab, "nft delete table inet filter")


def install_bans(lab: Lab, packages: str) -> None:
    lab.put_tree(C, image.layer("bans") / "repo", "/srv/bans")
    shell(lab, f"cd /srv/bans; DEBIAN_FRONTEND=noninteractive dpkg -i {packages}")


def expect_ban(lab: Lab, report: Report, program: str) -> hints.Raised:
    """A script on a logs in to c under a wrong name, until c bans the mesh address of a."""
    address = etcdcluster.address(lab, A)

    def is_banned() -> bool:
        lab.exec(A, ["timeout", "5", *SSH, "backups@c.keel", "true"], check=False)
        return address in shell(lab, "nft list ruleset")

    lab.wait(is_banned, SETTLE_SECONDS, f"{program} to ban a")
    found = expect_first(lab, report, C, "firewall-mesh")
    is_right = found.hint.startswith(f"{program} has banned {address}") and "nft" not in found.hint
    report.expect(is_right, f"the hint names {program}, and neither a rule nor a file of nftables")
    return found


def sshguard(lab: Lab, report: Report) -> None:
    """c also has a firewall of its own, which admits the mesh."""
    lab.exec(C, ["nft", "-f", "-"], input=FILTER.replace("tcp dport 22 accept", ADMIT_MESH))
    install_bans(lab, "sshguard_*.deb")
    shell(lab, "systemctl start sshguard")
    expect_ban(lab, report, "sshguard").type("printf")
    expect_none(lab, report, C)
    shell(lab, "systemctl is-active sshguard; systemctl disable --now sshguard")
    shell(lab, "nft delete table inet filter")


def fail2ban(lab: Lab, report: Report) -> None:
    """The jail closes all TCP ports, as the jail `recidive` does."""
    jail = "[sshd]\nmaxretry = 2\nbanaction = nftables[type=allports]\n"
    lab.put(C, JAILS, jail)
    install_bans(lab, "fail2ban_*.deb python3-systemd_*.deb")
    shell(lab, "systemctl start fail2ban")
    found = expect_ban(lab, report, "fail2ban")
    address = etcdcluster.address(lab, A)
    lab.put(C, JAILS, f"[DEFAULT]\nignoreip = {address}\n{jail}")
    found.type("fail2ban-client")
    expect_none(lab, report, C)
    report.expect(address in shell(lab, "fail2ban-client get sshd ignoreip"), "a is allowed")
    shell(lab, "systemctl disable --now fail2ban")


def redirected(lab: Lab, report: Report) -> None:
    """A NAT rule takes the packets away. The chain that filters them is innocent."""
    lab.exec(C, ["nft", "-f", "-"], input=REDIRECT)
    (check,) = (one for one in examine(lab, C)["checks"] if one["name"] == "firewall")
    is_right = check["result"] == "unknown" and "found no rule" in check["detail"]
    report.expect(is_right, f"the firewall is not blamed: {check}")
    shell(lab, "nft delete table inet other")


def other_hooks(lab: Lab, report: Report) -> None:
    """The replies of etcd's client port are lost before the hook input, or after output."""
    for hook in ("prerouting", "postrouting"):
        lab.exec(C, ["nft", "-f", "-"], input=OUTSIDE_THE_FILTER.format(hook=hook))
        expect_results(lab, report, C, firewall="unknown")
        shell(lab, "nft delete table inet other")
        expect_results(lab, report, C, firewall="ok")


def forwarded_ports(lab: Lab, report: Report) -> None:
    """c forwards all UDP ports to a home server. The members' open connections keep working."""
    shell(lab, VPN)
    lab.exec(C, ["nft", "-f", "-"], input=FORWARD_ALL.format(interface=INTERFACE))
    report.expect(not first_packet_arrives(lab), "a new peer's packet does not reach WireGuard")
    expect_doubt(lab, report, C, "ip home prerouting").type("nft insert")
    report.expect(first_packet_arrives(lab), "a new peer's packet reaches WireGuard")
    expect_results(lab, report, C, firewall="ok")
    shell(lab, "nft delete table ip home; ip link delete vpn0")


def first_packet_arrives(lab: Lab) -> bool:
    """Send from a new port of a to WireGuard's port on c, and count after c's firewall."""
    chain = "type filter hook input priority 1000; udp dport 51820 udp length 12 counter;"
    shell(lab, f"nft 'table ip probe {{ chain input {{ {chain} }}; }}'")
    lab.exec(A, ["bash", "-c", f"printf keel >/dev/udp/{lab.address(C)}/51820; sleep 1"])
    return "packets 0 " not in shell(lab, "nft list table ip probe; nft delete table ip probe")


def blocklist(lab: Lab, report: Report) -> None:
    """c drops the addresses of b, so the pair moves to a.

    Only some runs of the doctor count one of b's probes, and then have a finding.
    """
    found = tunnels.Tunnels(lab, EVERYONE)
    lab.exec(C, ["nft", "-f", "-"], input=BLOCKLIST.format(*lab.machine(B).node.hosts))
    found.wait_for_path(B, C, A)
    hint = ""
    for _ in range(4):
        shown = examine(lab, C)
        (check,) = (one for one in shown["checks"] if one["name"] == "firewall")
        hint = check["doubt"] or " ".join(one["remedy"] for one in shown["findings"])
        is_named = check["result"] != "ok" and "inet blocklist input" in hint
        report.expect(is_named, f"the firewall is not ok: {check['result']}: {hint}")
    hints.Raised(lab=lab, report=report, name=C, code="firewall", hint=hint).type("nft insert")
    found.wait_for_path(B, C, tunnels.DIRECT)
    expect_results(lab, report, C, firewall="ok")
    shell(lab, "nft delete table inet blocklist")


def install_ufw(lab: Lab) -> None:
    """Install ufw and iptables on c. ufw stays disabled."""
    lab.put_tree(C, image.layer("ufw") / "repo", "/srv/ufw")
    shell(lab, "DEBIAN_FRONTEND=noninteractive dpkg -i /srv/ufw/*.deb")


def iptables(lab: Lab, report: Report) -> None:
    install_ufw(lab)
    shell(lab, "ip6tables -A INPUT -p tcp -m multiport --dports 2380,4780 -j DROP")
    expect_first(lab, report, C, "firewall-mesh").type("ip6tables")
    expect_none(lab, report, *EVERYONE)
    shell(lab, "ip6tables -F INPUT")


def ufw(lab: Lab, report: Report) -> None:
    install_ufw(lab)
    shell(lab, "ufw --force enable")
    for code in ("firewall-udp", "firewall-mesh"):
        expect_first(lab, report, C, code).type("ufw allow")
    expect_none(lab, report, *EVERYONE)


def udp_is_blocked(lab: Lab, report: Report) -> None:
    lab.cut(C)
    expect_first(lab, report, C, "udp-silent")
    lab.heal(C)
    expect_none(lab, report, *EVERYONE)


def narrow_path(lab: Lab, report: Report) -> None:
    for other in (A, B):
        lab.set_direction(C, other, dataclasses.replace(SHORT, mtu=1300))
    expect_first(lab, report, C, "path-mtu")
    lab.set_link(C, SHORT)
    expect_none(lab, report, C)


def units(lab: Lab, report: Report) -> None:
    shell(lab, "systemctl disable --now keel-mesh-sync.timer")
    expect_first(lab, report, C, "unit-idle").type("keel spec apply")
    expect_none(lab, report, C)


def full_disk(lab: Lab, report: Report) -> None:
    """etcd's data moves to a small file system."""
    move = f"cp -a {ETCD} /srv/etcd; mount -t tmpfs -o size=600m tmpfs {ETCD}"
    script = f"systemctl stop etcd; {move}; cp -a /srv/etcd/. {ETCD}; systemctl start etcd"
    lab.exec(C, etcdcluster.without_passes("sh", "-euc", script))
    expect_first(lab, report, C, "disk-space").type("df")
    shell(lab, f"mount -o remount,size=2g {ETCD}")
    expect_none(lab, report, C)


def proxy(lab: Lab, report: Report) -> None:
    """The proxy is a closed port on c itself."""
    variable = "http_proxy=http://127.0.0.1:9"
    lab.put(C, "/etc/environment", f"{variable}\n")
    export = expect_first(lab, report, C, "proxy-set").command("export no_proxy")
    request = "curl --silent --output /dev/null --max-time 20 http://a.keel:4780/"
    fails = lab.exec(C, ["sh", "-c", f"export {variable}; {request}"], check=False).returncode
    report.expect(fails != 0, "curl does not reach a.keel through the proxy")
    exempt = lab.exec(C, ["sh", "-ec", f"export {variable}; {export}; {request}; echo $no_proxy"])
    lab.put(C, "/etc/environment", f"{variable}\nno_proxy={exempt.stdout}")
    expect_none(lab, report, C)


def moved(lab: Lab, report: Report) -> None:
    lab.move(C, 33)
    finding = expect_first(lab, report, C, "endpoint-differs")
    spec = shell(lab, f"cat {SPEC}")
    lab.put(C, SPEC, re.sub(r"([.:])3(\]?:51820)", r"\g<1>33\2", spec))
    finding.type("keel spec apply")
    expect_none(lab, report, C)


def failed_copy(lab: Lab, report: Report) -> None:
    script = shell(lab, "cat /root/copy.sh", A)
    lab.put(A, "/root/copy.sh", "#!/bin/sh\nexit 7\n", mode=0o755)
    lab.exec(A, ["keel", "mesh", "etcd", "backup", "now"], check=False)
    finding = expect_first(lab, report, A, "snapshot-not-copied")
    lab.put(A, "/root/copy.sh", script, mode=0o755)
    finding.type("keel mesh etcd backup copy")
    lab.exec(A, ["keel", "mesh", "etcd", "tend"], check=False)
    expect_none(lab, report, A)


def wrong_clock(lab: Lab, report: Report) -> None:
    expect_first(lab, report, C, "clock-wrong", clock.shifted(list(DOCTOR), "+10m"))
    expect_first(lab, report, C, "clock-off", clock.shifted(list(DOCTOR), "+2m"))


def old_copy(lab: Lab, report: Report) -> None:
    """Three days pass on all members, and the command that copies the snapshot hangs."""
    lab.put(A, "/root/copy.sh", "#!/bin/sh\nsleep 3000\n", mode=0o755)
    for name in EVERYONE:
        clock.shift(lab, name, "+3d")
        lab.exec(name, ["systemctl", "try-restart", "keel-channel", "keel-passes"])
    for name in EVERYONE:
        lab.exec(name, ["systemctl", "start", "keel-mesh-sync"])
    expect_first(lab, report, A, "copy-old", clock.shifted(list(DOCTOR), "+3d"))


def unconfirmed_clock(lab: Lab, report: Report) -> None:
    """c was off for days, and boots without NTP and without a network.

    This step must be the last, because c stays cut off.
    """
    # An appliance shares this machine's uptime. The offset must exceed that uptime.
    offset = f"+{5 + int(time.clock_gettime(time.CLOCK_BOOTTIME) / 86400)}d"
    doctor = clock.shifted(list(DOCTOR), offset)
    shell(lab, "systemctl mask systemd-timedated")
    clock.shift(lab, C, offset)
    lab.cut(C)
    lab.reboot(C)
    expect_first(lab, report, C, "udp-silent", doctor)

    def remedies() -> dict[str, str]:
        return {one["code"]: one["remedy"] for one in examine(lab, C, doctor)["findings"]}

    hint = remedies().get("clock-unconfirmed", "")
    report.expect("`keel mesh doctor --accept-clock`" in hint, f"c: clock-unconfirmed: {hint}")
    lab.exec(C, [*doctor, "--accept-clock"])
    report.expect("clock-unconfirmed" not in remedies(), "--accept-clock clears the finding")
