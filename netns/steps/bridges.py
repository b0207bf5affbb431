"""IPv4 in the mesh, and network namespaces that are connected as Docker connects a container."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name
from netns.scenario import Report
from netns.steps import etcdcluster

RANGE = "10.77.0.0/16"
SPEC = "/etc/keel/spec.yaml"
APPLY = ["keel", "spec", "apply"]
PORT, PUBLISHED_PORT = 8000, 8080
BODY = " " * 20_000  # Several packets, which are larger on a bridge than the mesh allows.
SERVER = Path(__file__).parents[1] / "inside/who_calls.py"
PUT = f"{etcdcluster.ENV}ETCDCTL_ENDPOINTS=$1 exec etcdctl --command-timeout=30s put ipv4 works"

ATTACH = """
name=$1 v4=172.30.$2 v6=fdcc:$2:
ip netns add $name
ip link add $name up type bridge
ip link add v$name up master $name type veth peer eth0 netns $name
ip -n $name link set lo up
ip -n $name link set eth0 up
ip address add $v4.1/24 dev $name
ip -n $name address add $v4.2/24 dev eth0
ip -n $name route add default via $v4.1
echo 1 > /proc/sys/net/ipv4/ip_forward
if [ $3 = ipv6 ]; then
    ip address add $v6:1/64 dev $name nodad
    ip -n $name address add $v6:2/64 dev eth0 nodad
    ip -n $name route add default via $v6:1
    echo 1 > /proc/sys/net/ipv6/conf/all/forwarding
fi
nft -f - <<END
table inet $name {
  chain published {
    type nat hook prerouting priority dstnat;
    fib daddr type local meta nfproto ipv4 tcp dport $4 dnat ip to $v4.2:$5
  }
  chain outgoing {
    type nat hook postrouting priority srcnat;
    iifname $name masquerade
  }
}
END
"""
MASQUERADE = """
table ip everything {
  chain outgoing { type nat hook postrouting priority srcnat; masquerade; }
}
"""
"""The rule of `iptables -t nat -A POSTROUTING -j MASQUERADE`."""


@dataclass(frozen=True, slots=True)
class Place:
    """An appliance, or the namespace behind one of its bridges."""

    appliance: Name
    bridge: str = ""

    def __str__(self) -> str:
        return f"{self.bridge} on {self.appliance}" if self.bridge else self.appliance

    def command(self, *argv: str) -> list[str]:
        return ["nsenter", f"--net=/run/netns/{self.bridge}", *argv] if self.bridge else [*argv]


def edit_spec(lab: Lab, name: Name, ipv4_range: str | None, bridges: Sequence[str] = ()) -> None:
    lines = lab.exec(name, ["cat", SPEC]).stdout.splitlines()
    lines = [line for line in lines if not line.startswith(("  ipv4_range:", "  bridges:"))]
    if "network:" not in lines:
        lines.append("network:")
    settings = f"  ipv4_range: {json.dumps(ipv4_range)}\n  bridges: {json.dumps(bridges)}"
    lines.insert(lines.index("network:") + 1, settings)
    lab.put(name, SPEC, "\n".join(lines) + "\n")


def configure(lab: Lab, name: Name, ipv4_range: str | None, bridges: Sequence[str] = ()) -> None:
    edit_spec(lab, name, ipv4_range, bridges)
    lab.exec(name, APPLY)


def address(lab: Lab, name: Name) -> str:
    """Return the IPv4 address that the member's interface has in the range, or ""."""
    shown = lab.exec(name, ["ip", "-o", "address", "show", "dev", "keel0", "to", RANGE]).stdout
    return shown.split()[3].partition("/")[0] if shown else ""


def ipv4_name(name: Name) -> str:
    """Return the manual's name for a port that has only IPv4."""
    return f"{name}.ipv4.keel"


def attach(lab: Lab, name: Name, bridge: str, number: int = 0, *, ipv6: bool = False) -> Place:
    """Create a bridge with one namespace, whose PORT is published at PUBLISHED_PORT + `number`."""
    words = (bridge, number, "ipv6" if ipv6 else "ipv4", PUBLISHED_PORT + number, PORT)
    lab.exec(name, ["sh", "-euc", ATTACH, "attach", *map(str, words)])
    return Place(name, bridge)


def serve(lab: Lab, place: Place, port: int = PORT) -> None:
    lab.put(place.appliance, f"/srv/{SERVER.name}", SERVER.read_text())
    server = place.command("python3", f"/srv/{SERVER.name}", str(port))
    lab.exec(place.appliance, ["systemd-run", "--quiet", *server])


def expect_reaches(
    lab: Lab, report: Report, source: Place, target: str, seen_as: str, port: int = PORT
) -> None:
    """Wait until data passes both ways, and check the address that the server has seen."""
    family = ["-6"] if ":" in seen_as else []
    curl = source.command("curl", *family, "-s", "-m", "20", "-d", "@-", f"http://{target}:{port}")
    answer = ""

    def answers() -> bool:
        nonlocal answer
        answer = lab.exec(source.appliance, curl, input=BODY, check=False).stdout
        return answer.endswith(BODY)

    lab.wait(answers, PATIENCE_SECONDS, f"{source} to reach {target}:{port}")
    seen = answer.strip()
    report.expect(seen == seen_as, f"{source} reaches {target}:{port} as {seen}")


def connects(lab: Lab, source: Place, target: str, port: int = PORT) -> bool:
    argv = source.command("timeout", "1.5", "bash", "-c", f": < /dev/tcp/{target}/{port}")
    return lab.exec(source.appliance, argv, check=False).returncode == 0


def wait_until_open(lab: Lab, source: Place, host: str, port: int) -> None:
    is_open = partial(connects, lab, source, host, port)
    lab.wait(is_open, PATIENCE_SECONDS, f"{source} to reach {host}:{port}")


def expect_refused(lab: Lab, report: Report, source: Place, target: str, port: int) -> None:
    """Expect that the connection is refused. A dropped packet would end in the timeout instead."""
    argv = source.command("timeout", "20", "bash", "-c", f": < /dev/tcp/{target}/{port}")
    done = lab.exec(source.appliance, argv, check=False)
    result = done.stderr.rpartition(": ")[2].strip() or f"exit status {done.returncode}"
    report.expect(result == "Connection refused", f"{source} to {target}:{port}: {result}")


def expect_writes(lab: Lab, report: Report, source: Place, host: str) -> None:
    url = f"https://{host}:2379"
    put = partial(lab.exec, source.appliance, source.command("sh", "-c", PUT, "put", url))
    lab.wait(lambda: not put(check=False).returncode, PATIENCE_SECONDS, f"{source} to use {url}")
    report.note(f"etcdctl writes from {source} to {url}")


def connect_container(lab: Lab, report: Report, on: Name, members: Sequence[Name]) -> Place:
    """Turn IPv4 on, and test a container without IPv6 against each member, in both directions."""
    container = attach(lab, on, "docker0")
    serve(lab, container)
    for name in members:
        serve(lab, Place(name))
        configure(lab, name, RANGE, [container.bridge] if name == on else [])
    for name in members:
        expect_reaches(lab, report, container, f"{name}.keel", address(lab, on))
        expect_writes(lab, report, container, f"{name}.keel")
        if name != on:
            seen_as = address(lab, name)
            expect_reaches(lab, report, Place(name), ipv4_name(on), seen_as, PUBLISHED_PORT)
    return container
