"""Two members behind NAT with random ports reach each other through the public member. That relay
can neither read nor forge what it carries."""

from __future__ import annotations

from pathlib import Path

from netns.inside import dishonest_relay
from netns.machines.lab import Lab
from netns.machines.process import SHORT_PATIENCE_SECONDS
from netns.network.topology import Family, Mode, Name, Nat, names
from netns.scenario import Report
from netns.steps import tunnels
from netns.steps.tunnels import Counter, Tunnels

A, B, C = EVERYONE = names(3)

NAME = "nat_relay"
LINK = "5ms,0ms,0%"
MODE = Mode.CLOUD
FAMILY = Family.IPV4
NAT = {B: Nat.RANDOM, C: Nat.RANDOM}

SECRET = "for-c-only"
GREETING = "for-a-also"
DATAGRAM_BYTES = 912
MESSAGE_BYTES = 32 + 48 + DATAGRAM_BYTES  # WireGuard, IPv6 and UDP. This size needs no padding.
CAPTURE = "/run/keel0.pcap"


def run(lab: Lab, report: Report) -> None:
    found = tunnels.join_through_first(lab, EVERYONE)
    found.expect_path(report, B, C, A)
    found.expect_all_pairs(report, EVERYONE)
    found.expect_status(report, B, C, A)
    for name in (B, C):  # A packet that is sent during an attempt at a direct path would be lost.
        tunnels.stop_keel(lab, name)
        found.set_endpoint(name, *relayed_peer(found, name))
    cannot_read(lab, report, found)
    cannot_forge(lab, report, found)


def relayed_peer(found: Tunnels, name: Name) -> tuple[Name, str]:
    """Return the other member behind NAT, and its endpoint through a."""
    peer = C if name == B else B
    return peer, f"{found.through(A, peer)}:{dishonest_relay.WIREGUARD_PORT}"


def send(lab: Lab, address: str, text: str) -> None:
    """Send one datagram from b."""
    script = f'printf %-{DATAGRAM_BYTES}s "$2" > "/dev/udp/$1/{dishonest_relay.PORT}"'
    lab.exec(B, ["bash", "-c", script, "send", address, text])


def cannot_read(lab: Lab, report: Report, found: Tunnels) -> None:
    """a captures its decrypted interface while b sends one text to c, and then another to a."""
    arrived = Counter(lab, C, "secret", f"udp dport {dishonest_relay.PORT}")
    argv = ["tcpdump", "-n", "-i", "keel0", "-U", "--immediate-mode", "-Z", "root", "-w", CAPTURE]
    lab.exec(A, ["systemd-run", "-q", "--unit=capture", *argv])
    lab.wait(lambda: is_captured(lab, found), SHORT_PATIENCE_SECONDS, "the capture to start")
    before = len(captured(lab))
    send(lab, found.addresses[C], SECRET)
    lab.wait(lambda: arrived.packets() == 1, SHORT_PATIENCE_SECONDS, "b's text to reach c")
    send(lab, found.addresses[A], GREETING * 2)
    lab.wait(lambda: GREETING.encode() * 2 in captured(lab), SHORT_PATIENCE_SECONDS, "the capture")
    lab.exec(A, ["systemctl", "stop", "capture"])
    seen = captured(lab)[before:]
    to_c = found.through(A, C).packed
    report.expect(to_c in seen, "a's capture has the packet that b sent to c, and b's text for a")
    report.expect(SECRET.encode() not in seen, "a's capture does not have b's text for c")


def is_captured(lab: Lab, found: Tunnels) -> bool:
    send(lab, found.addresses[A], GREETING)
    return GREETING.encode() in captured(lab)


def captured(lab: Lab) -> bytes:
    path = Path(f"/proc/{lab.machine(A).leader()}/root{CAPTURE}")
    return path.read_bytes() if path.exists() else b""


def cannot_forge(lab: Lab, report: Report, found: Tunnels) -> None:
    """b sends one datagram to c. a repeats it, changes it, and sends another in the name of b."""
    port = f"udp dport {dishonest_relay.PORT}"
    as_b = Counter(lab, C, "as_b", f"ip6 saddr {found.addresses[B]} {port}")
    as_a = Counter(lab, C, "as_a", f"ip6 saddr {found.addresses[A]} {port}")
    marked = dishonest_relay.MARKED_PORTS
    offered = Counter(lab, C, "offered", f"udp sport {min(marked)}-{max(marked)}")
    script = Path(dishonest_relay.__file__).read_text()
    arguments = [found.addresses[B], found.addresses[C], found.own_address(C), MESSAGE_BYTES]
    relay = lab.popen(A, ["python3", "-c", script, *map(str, arguments)])
    assert relay.stdout
    relay.stdout.readline()
    send(lab, found.addresses[C], SECRET)
    errors = relay.communicate(timeout=SHORT_PATIENCE_SECONDS)[1]
    report.expect(relay.returncode == 0, f"a has sent its forgeries{errors}")
    lab.wait(lambda: as_a.packets() == 1, SHORT_PATIENCE_SECONDS, "a's last datagram to reach c")
    forged = offered.packets()
    report.expect(forged == len(marked), f"{forged} of {len(marked)} forged messages reached c")
    report.expect(found.uses(C, B, A), "c still reaches b through a")
    accepted = as_b.packets()
    report.expect(accepted == 1, f"c accepted {accepted} datagram from b, and b has sent one")
