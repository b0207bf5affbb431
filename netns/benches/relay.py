"""Compares the throughput and the CPU time of keel's mesh with Nebula's, direct and relayed.

Both meshes run on the same appliances and links, with the same MTU, and take turns. a is public,
and is Nebula's lighthouse and relay. b sends one TCP stream to c. Behind 1:1 NAT the pair is
direct, and behind NAT with random ports it is relayed. The link's counters confirm each path.
"""

from __future__ import annotations

import json
import os
from collections.abc import Sequence
from dataclasses import dataclass

from netns.benches import rows
from netns.benches.cuts import Say
from netns.benches.rows import Row
from netns.images import build
from netns.machines.lab import Lab, LabError
from netns.network.topology import Family, Mode, Name, Nat, names
from netns.scenario import STANDARD
from netns.steps import tunnels
from netns.steps.tunnels import DIRECT, UNTIL_REPLY

A, B, C = EVERYONE = names(3)
NEBULA = {name: f"10.42.0.{number}" for number, name in enumerate(EVERYONE, 1)}
IPERF_UNIT = "lab-iperf3.service"
IPERF_PORT = "5202"
FAST_SECONDS, SLOW_SECONDS = 8, 20
MEGABYTE = 1e6


@dataclass(frozen=True, slots=True, kw_only=True)
class Transfer:
    """One run of iperf3. The CPU times are those of whole appliances, in ms per MB received."""

    megabits: float
    ends_cpu: float
    relay_cpu: float


def measure(lab: Lab, rounds: int, out: Say) -> list[Row]:
    """Boot the lab once for each path. The lab must be down."""
    found = []
    for kind, path in ((Nat.ONE_TO_ONE, DIRECT), (Nat.RANDOM, A)):
        lab.down()
        lab.up(mode=Mode.CLOUD, family=Family.IPV4, base="nebula", nat={B: kind, C: kind})
        out(f"{lab.describe()}, nebula {build.installed_version(lab.state().layers[1:], 'nebula')}")
        found += compare(lab, path, rounds, out)
    return found


def compare(lab: Lab, path: str, rounds: int, out: Say) -> list[Row]:
    is_relayed = path != DIRECT
    label = "relayed" if is_relayed else "direct"
    keel = tunnels.join_through_first(lab, EVERYONE)
    keel.wait_for_path(B, C, path)
    start_nebula(lab, use_relay=is_relayed)
    start_iperf(lab)

    def turns(seconds: int) -> tuple[list[Transfer], list[Transfer]]:
        ours = []
        theirs = []
        for _ in range(rounds):
            ours.append(transfer(lab, keel.addresses[C], seconds, is_relayed=is_relayed))
            theirs.append(transfer(lab, NEBULA[C], seconds, is_relayed=is_relayed))
            speeds = f"keel {ours[-1].megabits:.2f}, Nebula {theirs[-1].megabits:.2f} Mbit/s"
            out(f"{label}: {speeds}, load {os.getloadavg()[0]:.1f}")
        return ours, theirs

    fast = turns(FAST_SECONDS)
    for name in EVERYONE:
        lab.set_link(name, STANDARD)
    slow = turns(SLOW_SECONDS)
    found = [
        _row(f"{label}: one TCP stream over the slow, lossy link (Mbit/s)", slow, "megabits", 2),
        _row(f"{label}: one TCP stream without delay or loss (Mbit/s)", fast, "megabits", 0),
        _row(f"{label}: CPU time of the sender and the receiver (ms/MB)", fast, "ends_cpu", 0),
    ]
    if is_relayed:
        found.append(_row(f"{label}: CPU time of the relay (ms/MB)", fast, "relay_cpu", 0))
    return found


def start_iperf(lab: Lab) -> None:
    lab.exec(C, ["systemd-run", "-q", "-u", IPERF_UNIT, "iperf3", "--server", "--port", IPERF_PORT])


def start_nebula(lab: Lab, *, use_relay: bool) -> None:
    """Sign the certificates on a, and start Debian's nebula@.service on every appliance."""
    lab.exec(A, ["sh", "-c", "cd /root && nebula-cert ca -name lab"])
    for name in EVERYONE:
        sign = f"cd /root && nebula-cert sign -name {name} -ip {NEBULA[name]}/24"
        lab.exec(A, ["sh", "-c", sign])
        files = {"ca": "ca.crt", "cert": f"{name}.crt", "key": f"{name}.key"}
        pki = {key: lab.exec(A, ["cat", f"/root/{file}"]).stdout for key, file in files.items()}
        settings = {"pki": pki, **nebula_settings(name, lab.address(A), use_relay=use_relay)}
        lab.put(name, "/etc/nebula/lab.yml", json.dumps(settings))
        lab.exec(name, ["systemctl", "start", "nebula@lab.service"])


def nebula_settings(name: Name, public: str, *, use_relay: bool) -> dict[str, object]:
    """Return Nebula's settings. The allow list keeps Nebula's packets out of keel's tunnel."""
    is_public = name == A
    servers = [] if is_public else [NEBULA[A]]
    anything = [{"port": "any", "proto": "any", "host": "any"}]
    return {
        "static_host_map": {server: [f"{public}:4242"] for server in servers},
        "lighthouse": {
            "am_lighthouse": is_public,
            "hosts": servers,
            "local_allow_list": {"interfaces": {"keel0": False}},
        },
        "listen": {"host": "0.0.0.0", "port": 4242},
        "punchy": {"punch": True, "respond": True},
        "relay": {"am_relay": is_public, "relays": servers, "use_relays": use_relay},
        "tun": {"mtu": 1280},
        "firewall": {"inbound": anything, "outbound": anything},
    }


def transfer(lab: Lab, address: str, seconds: int, *, is_relayed: bool) -> Transfer:
    """Send from b to an address of c. Raises LabError if the data took the other path."""
    # On a lossy link, the server may still be ending the previous transfer.
    lab.exec(C, ["systemctl", "restart", IPERF_UNIT])
    listeners = ["ss", "-Hltn", f"sport = :{IPERF_PORT}"]
    lab.wait(lambda: bool(lab.exec(C, listeners).stdout), 30, "iperf3 to listen")
    lab.exec(B, ["sh", "-c", UNTIL_REPLY, "ping", address, "56"])
    before = {name: lab.machine(name).cpu_seconds() for name in EVERYONE}
    before_bytes = lab.counters()[A, C].carried_bytes
    argv = ["iperf3", "--client", address, "--port", IPERF_PORT, "--time", str(seconds), "--json"]
    received = json.loads(lab.exec(B, argv).stdout)["end"]["sum_received"]
    used = {name: lab.machine(name).cpu_seconds() - before[name] for name in EVERYONE}
    from_relay = lab.counters()[A, C].carried_bytes - before_bytes
    if (from_relay > received["bytes"] / 2) != is_relayed:
        raise LabError(
            f"a sent {from_relay} bytes to c during a transfer of {received['bytes']} bytes to "
            f"{address}, so the transfer took the wrong path\nhint: run the benchmark again"
        )
    megabytes = received["bytes"] / MEGABYTE
    return Transfer(
        megabits=received["bits_per_second"] / 1e6,
        ends_cpu=1000 * (used[B] + used[C]) / megabytes,
        relay_cpu=1000 * used[A] / megabytes,
    )


def _row(what: str, sides: Sequence[Sequence[Transfer]], field: str, digits: int) -> Row:
    ours, theirs = (rows.listed([getattr(one, field) for one in side], digits) for side in sides)
    return Row(what=what, keel=ours, beside=f"Nebula: {theirs}")
