"""Compares the throughput and the CPU time of keel's mesh with plain wireguard-go's and Nebula's.

All tunnels run on the same appliances and links, with the same MTU, and take turns. a is public,
and is Nebula's lighthouse and relay. b sends one TCP stream to c, with BBR in every tunnel. Behind
1:1 NAT the pair is direct, and behind NAT with random ports it is relayed. The link's counters
confirm each path. Plain wireguard-go has no relay.
"""

from __future__ import annotations

import json
import os
import statistics
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from netns.benches import rows
from netns.benches.cuts import Say
from netns.benches.rows import Row
from netns.images import build
from netns.machines.lab import Lab, LabError
from netns.network.topology import Family, Mode, Name, Nat, names
from netns.scenario import STANDARD
from netns.steps import batches, tunnels
from netns.steps.tunnels import DIRECT, UNTIL_REPLY

A, B, C = EVERYONE = names(3)
NEBULA = {name: f"10.42.0.{number}" for number, name in enumerate(EVERYONE, 1)}
PLAIN = {B: "fd99::2", C: "fd99::3"}
PLAIN_PORT = 51821
START_PLAIN = f"""
systemd-run -q -u lab-plain wireguard-go -f plain0
until wg show plain0 >/dev/null 2>&1; do sleep 0.1; done
wg genkey | wg set plain0 listen-port {PLAIN_PORT} private-key /dev/stdin
ip link set plain0 mtu 1280 up
ip address add "$1/64" dev plain0 nodad
wg show plain0 public-key
"""
IPERF_UNIT = "lab-iperf3.service"
IPERF_PORT = "5202"
FAST_SECONDS, SLOW_SECONDS = 4, 20
SLOW_ROUNDS = 12
"""These rounds outlast the first five minutes, in which a relayed pair probes for a direct path."""
DIRECT_GOAL, RELAYED_GOAL = ("wireguard-go", 0.9), ("Nebula", 1.0)
"""The reference, and the lowest ratio of keel's rate to its rate."""
MEGABYTE = 1e6


@dataclass(frozen=True, slots=True, kw_only=True)
class Transfer:
    """One run of iperf3. The CPU times are those of whole appliances, in ms per MB received."""

    megabits: float
    ends_cpu: float
    relay_cpu: float


Results = Mapping[str, Sequence[Transfer]]
"""The transfers through each tunnel, in the order in which they ran."""


def measure(lab: Lab, rounds: int, out: Say) -> list[Row]:
    """Boot the lab once for each path."""
    return [*compare(lab, DIRECT, rounds, out), *compare(lab, A, rounds, out)]


def measure_slow(lab: Lab, out: Say) -> Row:
    """Repeat the relayed transfer over the slow link, to see how far a single transfer falls."""
    addresses = start_tunnels(lab, A, out)
    slow = slow_turns(lab, addresses, SLOW_ROUNDS, out, is_relayed=True)
    row = _row("relayed: one BBR stream over the slow, lossy link (Mbit/s)", slow, "megabits", 2)
    return replace(row, goal=lowest_verdict(slow))


def start_tunnels(lab: Lab, path: str, out: Say) -> dict[str, str]:
    """Boot the lab so that b reaches c on this path. Return c's address in each tunnel."""
    is_relayed = path != DIRECT
    kind = Nat.RANDOM if is_relayed else Nat.ONE_TO_ONE
    lab.down()
    lab.up(mode=Mode.CLOUD, family=Family.IPV4, base="nebula", nat={B: kind, C: kind})
    out(f"{lab.describe()}, nebula {build.installed_version(lab.state().layers[1:], 'nebula')}")
    keel = tunnels.join_through_first(lab, EVERYONE)
    keel.wait_for_path(B, C, path)
    start_nebula(lab, use_relay=is_relayed)
    start_iperf(lab)
    addresses = {"keel": keel.addresses[C], "Nebula": NEBULA[C]}
    if not is_relayed:
        start_plain(lab)
        addresses["wireguard-go"] = PLAIN[C]
    batches.wait_until_allowed(lab, *EVERYONE)
    return addresses


def turns(
    lab: Lab,
    order: Sequence[tuple[str, str]],
    seconds: int,
    rounds: int,
    out: Say,
    *,
    is_relayed: bool,
) -> Results:
    """In each round, send through each tunnel of `order` to its address."""
    results: dict[str, list[Transfer]] = {tunnel: [] for tunnel, _ in order}
    label = "relayed" if is_relayed else "direct"
    for _ in range(rounds):
        speeds = []
        for tunnel, address in order:
            done = transfer(lab, address, seconds, is_relayed=is_relayed)
            results[tunnel].append(done)
            speeds.append(f"{tunnel} {done.megabits:.1f}")
        out(f"{label}: {', '.join(speeds)} Mbit/s, load {os.getloadavg()[0]:.1f}")
    return results


def slow_turns(
    lab: Lab, addresses: Mapping[str, str], rounds: int, out: Say, *, is_relayed: bool
) -> Results:
    for name in EVERYONE:
        lab.set_link(name, STANDARD)
    order = [(tunnel, addresses[tunnel]) for tunnel in ("keel", "Nebula")]
    return turns(lab, order, SLOW_SECONDS, rounds, out, is_relayed=is_relayed)


def compare(lab: Lab, path: str, rounds: int, out: Say) -> list[Row]:
    is_relayed = path != DIRECT
    label = "relayed" if is_relayed else "direct"
    addresses = start_tunnels(lab, path, out)
    order = [*addresses.items(), *reversed(addresses.items())]  # This order cancels a drift.
    fast = turns(lab, order, FAST_SECONDS, rounds, out, is_relayed=is_relayed)
    slow = slow_turns(lab, addresses, rounds, out, is_relayed=is_relayed)
    rate = _row(f"{label}: one BBR stream without delay or loss (Mbit/s)", fast, "megabits", 0)
    found = [
        _row(f"{label}: one BBR stream over the slow, lossy link (Mbit/s)", slow, "megabits", 2),
        replace(rate, goal=verdict(fast, *(RELAYED_GOAL if is_relayed else DIRECT_GOAL))),
        _row(f"{label}: CPU time of the sender and the receiver (ms/MB)", fast, "ends_cpu", 1),
    ]
    if is_relayed:
        found.append(_row(f"{label}: CPU time of the relay (ms/MB)", fast, "relay_cpu", 1))
    return found


def start_iperf(lab: Lab) -> None:
    lab.exec(C, ["systemd-run", "-q", "-u", IPERF_UNIT, "iperf3", "--server", "--port", IPERF_PORT])


def start_plain(lab: Lab) -> None:
    """Connect b and c by a wireguard-go that keel does not configure."""
    keys = {
        name: lab.exec(name, ["sh", "-euc", START_PLAIN, "sh", address]).stdout.strip()
        for name, address in PLAIN.items()
    }
    for name, peer in ((B, C), (C, B)):
        settings = ["endpoint", f"{lab.address(peer)}:{PLAIN_PORT}", "allowed-ips", PLAIN[peer]]
        lab.exec(name, ["wg", "set", "plain0", "peer", keys[peer], *settings])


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
    """Return Nebula's settings. The allow list keeps Nebula's packets out of the other tunnels."""
    is_public = name == A
    servers = [] if is_public else [NEBULA[A]]
    anything = [{"port": "any", "proto": "any", "host": "any"}]
    return {
        "static_host_map": {server: [f"{public}:4242"] for server in servers},
        "lighthouse": {
            "am_lighthouse": is_public,
            "hosts": servers,
            "local_allow_list": {"interfaces": {"keel0": False, "plain0": False}},
        },
        "listen": {"host": "0.0.0.0", "port": 4242},
        "punchy": {"punch": True, "respond": True},
        "relay": {"am_relay": is_public, "relays": servers, "use_relays": use_relay},
        "tun": {"mtu": 1280},
        "firewall": {"inbound": anything, "outbound": anything},
    }


def restart_iperf(lab: Lab) -> None:
    """On a lossy link, the server may still be ending the previous transfer."""
    lab.exec(C, ["systemctl", "restart", IPERF_UNIT])
    listeners = ["ss", "-Hltn", f"sport = :{IPERF_PORT}"]
    lab.wait(lambda: bool(lab.exec(C, listeners).stdout), 30, "iperf3 to listen")


def transfer(
    lab: Lab, address: str, seconds: int, algorithm: str = "bbr", *, is_relayed: bool
) -> Transfer:
    """Send from b to an address of c. Raises LabError if the data took the other path."""
    restart_iperf(lab)
    lab.exec(B, ["sh", "-c", UNTIL_REPLY, "ping", address, "56"])
    before = {name: lab.machine(name).cpu_seconds() for name in EVERYONE}
    before_bytes = lab.counters()[A, C].carried_bytes
    argv = ["iperf3", "--client", address, "--port", IPERF_PORT, "--time", str(seconds), "--json"]
    argv += ["--congestion", algorithm]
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


def verdict(results: Results, reference: str, goal: float) -> str:
    """Compare each of keel's rates with the reference's rate in the same half of a round."""
    pairs = zip(results["keel"], results[reference], strict=True)
    ratio = statistics.median(ours.megabits / theirs.megabits for ours, theirs in pairs)
    outcome = "met" if ratio >= goal else "**not met**"
    return f"at least {goal:g} x {reference} in the median ({ratio:.2f}): {outcome}"


def lowest_verdict(results: Results) -> str:
    """Compare keel's slowest transfer with the median of Nebula's transfers."""
    limit = statistics.median(one.megabits for one in results["Nebula"]) / 2
    lowest = min(one.megabits for one in results["keel"])
    outcome = "met" if lowest >= limit else "**not met**"
    return f"none below half of Nebula's median ({lowest:.2f} against {limit:.2f}): {outcome}"


def _row(what: str, results: Results, field: str, digits: int) -> Row:
    cells = {}
    for tunnel, transfers in results.items():
        cells[tunnel] = rows.summary([getattr(one, field) for one in transfers], digits)
    ours = cells.pop("keel")
    beside = "; ".join(f"{tunnel}: {cell}" for tunnel, cell in cells.items())
    return Row(what=what, keel=ours, beside=beside)
