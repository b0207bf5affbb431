"""The only reachable member has a host name as its endpoint, and gets another address. The other
members are behind NAT, so its packets from there do not reach them. They return without any command
once the name has the new address. The appliance d is the name server, and is not a member.

Then a runs dnsmasq for its LAN, whose clients must keep getting the LAN address of b."""

from __future__ import annotations

import json
from functools import partial

from netns.images import image
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Family, Mode, Name, Nat, names
from netns.scenario import Report, ping
from netns.scenarios.names import resolved, sync_until
from netns.steps import bridges, etcdcluster, mesh

A, B, C, D = names(4)

NAME = "names_dns"
LINK = "5ms,0ms,0%"
LAYERS = ("dnsmasq",)
MEMBERS = 4
MODE = Mode.CLOUD
FAMILY = Family.IPV4
NAT = {B: Nat.MASQUERADE, C: Nat.RANDOM}

HOST_NAME = "home.example.org"
UNIT = "keel-mesh-resolve.service"
RECORD = "/srv/address"
RETURN_SECONDS = 240.0
LAN_ADDRESS = "192.168.7.2"
SERVER = f"""\
import pathlib, socket

server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
server.bind(("", 53))
while True:
    query, client = server.recvfrom(512)
    question = query[12 : query.index(0, 12) + 5]
    address = socket.inet_aton(pathlib.Path("{RECORD}").read_text())
    record = bytes.fromhex("c00c 0001 0001 0000003c 0004") + address
    answers = [record] if question.endswith(bytes.fromhex("0001 0001")) else []
    header = query[:2] + bytes.fromhex(f"8180 0001 {{len(answers):04x}} 0000 0000")
    server.sendto(header + question + b"".join(answers), client)
"""
"""A name server that answers every question for an IPv4 address with the address in RECORD."""


def run(lab: Lab, report: Report) -> None:
    start_name_server(lab)
    setting = f's/endpoints: .*/endpoints: ["{HOST_NAME}:51820"]/'
    lab.exec(A, ["sed", "-i", setting, "/etc/keel/spec.yaml"])
    mesh.join_all(lab, (A, B, C))
    for name in (B, C):
        lab.wait(partial(has_current, lab, name), PATIENCE_SECONDS, f"{name} to resolve the name")
        report.note(f"{UNIT} on {name} has resolved {HOST_NAME}")
    overlay = etcdcluster.address(lab, A)

    lab.move(A, 77)
    for name in (B, C):
        replies = ping(lab, name, overlay, 20, interval=1).times_ms
        report.expect(not replies, f"{name} does not reach a while the name has the old address")

    lab.put(D, RECORD, lab.address(A))
    for name in (B, C):
        took = lab.wait(partial(reaches, lab, name, overlay), RETURN_SECONDS, f"{name} to reach a")
        report.note(f"{name} reaches a again after another {took:.0f} s")
    mesh.wait_until_whole(lab, (A, B, C))
    without_name_server(lab, report)
    dnsmasq(lab, report)


def start_name_server(lab: Lab) -> None:
    lab.put(D, RECORD, lab.address(A))
    lab.put(D, "/srv/names.py", SERVER)
    lab.exec(D, ["systemd-run", "--quiet", "--unit=names", "python3", "/srv/names.py"])
    for name in (A, B, C):
        lab.put(name, "/etc/resolv.conf", f"nameserver {lab.address(D)}\n")

    def answers() -> bool:
        return lab.exec(B, ["getent", "ahosts", HOST_NAME], check=False).returncode == 0

    lab.wait(answers, PATIENCE_SECONDS, "the name server to respond")


def has_current(lab: Lab, name: Name) -> bool:
    lookups = mesh.record(lab, name, "host-names.json").get("names", {})
    return bool(lookups == {f"{HOST_NAME}:51820": {"endpoints": [f"{lab.address(A)}:51820"]}})


def reaches(lab: Lab, name: Name, address: str) -> bool:
    return bool(ping(lab, name, address, 1).times_ms)


def without_name_server(lab: Lab, report: Report) -> None:
    logged = lab.journal(B, "--unit", UNIT)
    lab.exec(B, ["systemctl", "start", UNIT])
    report.expect(lab.journal(B, "--unit", UNIT) == logged, "an unchanged answer logs nothing")
    lab.exec(D, ["systemctl", "stop", "names"])
    lab.exec(B, ["systemctl", "start", UNIT])
    done = lab.exec(B, ["keel", "mesh", "resolve", "--json"], check=False)
    (result,) = json.loads(done.stdout)["names"]
    is_kept = result["endpoints"] == [f"{lab.address(A)}:51820"]
    report.expect(done.returncode == 4 and is_kept, f"a failed lookup keeps the address: {result}")


def dnsmasq(lab: Lab, report: Report) -> None:
    """d is the client. dnsmasq starts while the file still has the short names."""
    for name in (B, A):
        bridges.configure(lab, name, bridges.RANGE)
    in_mesh = {etcdcluster.address(lab, B), bridges.address(lab, B)}
    sync_until(lab, A, lambda: resolved(lab, A, B) == in_mesh, "a to know both addresses of b")
    lab.put(A, "/etc/dnsmasq.d/lan.conf", f"no-resolv\naddress=/b/{LAN_ADDRESS}\nlocal=/b/\n")
    lab.put_tree(A, image.layer("dnsmasq") / "repo", "/srv/dnsmasq")
    lab.exec(A, ["sh", "-ec", "dpkg -i /srv/dnsmasq/*.deb; systemctl start dnsmasq"])
    lab.put(D, "/etc/resolv.conf", f"nameserver {lab.address(A)}\n")
    report.note(f"at first, the client gets {resolved(lab, D, B)} for b")

    def has_short_name() -> bool:
        return "b.keel b" in lab.exec(A, ["cat", "/etc/hosts"]).stdout

    sync_until(lab, A, lambda: not has_short_name(), "a to leave out the short names")
    lab.exec(A, ["systemctl", "reload", "dnsmasq"])  # as docs/mesh.md says
    lab.wait(lambda: resolved(lab, D, B) == {LAN_ADDRESS}, PATIENCE_SECONDS, "b's LAN address")
    report.note("the client gets only the LAN address of b")
    report.expect(resolved(lab, A, "b.keel") == in_mesh, "a still knows b.keel")
    lab.exec(A, ["dpkg", "--remove", "dnsmasq"])
    sync_until(lab, A, has_short_name, "the short names to return without dnsmasq")
