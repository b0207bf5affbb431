"""Observes the paths between members with wg and ping, independently of keel's status."""

from __future__ import annotations

import json
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from ipaddress import IPv4Address, IPv4Network
from itertools import combinations

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name
from netns.scenario import Report
from netns.steps import etcdcluster, mesh

RELAYED = IPv4Network("245.0.0.0/8")
"""The address 245.0.0.0 + (R << 12) + N means "member N through member R"."""
NUMBER_BITS = 12
FULL_SIZE = 1232  # The payload of a ping that fills the packaged MTU of 1280.
DIRECT = "direct"
UNTIL_REPLY = 'until ping -q -n -c 1 -i 0.25 -w 60 -M do -s "$2" "$1"; do sleep 0.25; done'
"""A shell loop that pings the address $1 with $2 bytes until the first reply."""


class Tunnels:
    """The tunnels between members. Create the object while all of these members are running."""

    def __init__(self, lab: Lab, names: Sequence[Name]) -> None:
        self.lab = lab
        self.keys = {name: self._show(name, "public-key").strip() for name in names}
        self.addresses = {name: etcdcluster.address(lab, name) for name in names}

    def endpoint(self, name: Name, peer: Name) -> str:
        """Return the endpoint to which a member sends a peer's packets, or "" without one."""
        endpoints = dict(line.split() for line in self._show(name, "endpoints").splitlines())
        return endpoints.get(self.keys[peer], "").replace("(none)", "")

    def set_endpoint(self, name: Name, peer: Name, endpoint: str) -> None:
        self.lab.exec(name, ["wg", "set", "keel0", "peer", self.keys[peer], "endpoint", endpoint])

    def own_address(self, name: Name) -> IPv4Address | None:
        """Return the member's address in the relay range, if it has one."""
        shown = self.lab.exec(name, ["ip", "-j", "-4", "address", "show", "dev", "keel0"]).stdout
        found = [one["local"] for device in json.loads(shown) for one in device["addr_info"]]
        return next((one for one in map(IPv4Address, found) if one in RELAYED), None)

    def through(self, relay: Name, member: Name) -> IPv4Address:
        """Return the address of a member through a relay."""
        return RELAYED[self._number(relay) << NUMBER_BITS | self._number(member)]

    def path(self, name: Name, peer: Name) -> str:
        """Return DIRECT, the name of the relay, or "" if the member has no usable endpoint."""
        host = self.endpoint(name, peer).rpartition(":")[0]
        if not host:
            return ""
        if host.startswith("[") or IPv4Address(host) not in RELAYED:
            return DIRECT
        number = (int(IPv4Address(host)) - int(RELAYED[0])) >> NUMBER_BITS
        running = filter(self.lab.running, self.keys)
        return next((one for one in running if self._number(one) == number), "")

    def carries(self, source: Name, target: Name) -> bool:
        """Return whether a full-size ping gets a reply within three seconds."""
        argv = ["ping", "-n", "-c", "1", "-i", "0.5", "-w", "3", "-M", "do", "-s", str(FULL_SIZE)]
        return self.lab.exec(source, [*argv, self.addresses[target]], check=False).returncode == 0

    def uses(self, one: Name, other: Name, path: str) -> bool:
        """Return whether both members have this path to each other, before and after a ping.

        A member that searches for a path sets endpoints that lead nowhere, so the ping is needed.
        """

        def is_set() -> bool:
            return self.path(one, other) == path and self.path(other, one) == path

        return is_set() and self.carries(one, other) and is_set()

    def wait_for_path(self, one: Name, other: Name, path: str) -> float:
        """Wait until a pair uses this path, and return the seconds waited. Raises TimeoutError."""
        what = f"{one} and {other} to reach each other {_described(path)}"
        return self.lab.wait(partial(self.uses, one, other, path), PATIENCE_SECONDS, what)

    def expect_path(self, report: Report, one: Name, other: Name, path: str) -> None:
        took = self.wait_for_path(one, other, path)
        report.note(f"{one} and {other} reach each other {_described(path)} after {took:.0f} s")

    def expect_all_pairs(self, report: Report, names: Sequence[Name]) -> None:
        """Wait until full-size packets pass between all pairs. Raises TimeoutError."""

        def wait(pair: tuple[Name, Name]) -> float:
            what = f"full-size packets between {' and '.join(pair)}"
            return self.lab.wait(partial(self.carries, *pair), PATIENCE_SECONDS, what)

        pairs = list(combinations(names, 2))
        with ThreadPoolExecutor(len(pairs)) as pool:
            took = max(pool.map(wait, pairs))
        report.note(f"full-size packets pass between {', '.join(names)} after {took:.0f} s")

    def expect_status(self, report: Report, one: Name, other: Name, path: str) -> None:
        """Wait until the status of each of the two members shows this path to the other."""
        for name, peer in ((one, other), (other, one)):
            is_shown = partial(_status_shows, self.lab, name, peer, path)
            what = f"status on {name} to show that {peer} is reached {_described(path)}"
            self.lab.wait(is_shown, PATIENCE_SECONDS, what)
        report.note(f"status on {one} and {other} shows that they meet {_described(path)}")

    def _number(self, name: Name) -> int:
        own = self.own_address(name)
        return int(own) - int(RELAYED[0]) if own else 0

    def _show(self, name: Name, what: str) -> str:
        return self.lab.exec(name, ["wg", "show", "keel0", what]).stdout


def join_through_first(lab: Lab, names: Sequence[Name]) -> Tunnels:
    """Create a mesh on the first appliance, and join the others, without waiting for any path."""
    first, *others = names
    mesh.create(lab, first)
    for name in others:
        mesh.join(lab, name, mesh.invite(lab, first))
    return Tunnels(lab, names)


def stop_keel(lab: Lab, name: Name) -> None:
    """Stop the services with which keel learns news and changes paths. The tunnel stays up."""
    sync = ("keel-mesh-sync.timer", "keel-mesh-sync.service")
    lab.exec(name, ["systemctl", "stop", *sync, "keel-channel.socket", "keel-channel.service"])


class Counter:
    """Counts the packets that arrive on a member's keel0 and match an nftables expression.

    The packets are counted before keel's own rules change or drop them.
    """

    def __init__(self, lab: Lab, name: Name, label: str, match: str) -> None:
        self._read = partial(
            lab.exec, name, ["nft", "-j", "list", "counter", "inet", label, "seen"]
        )
        rules = f"""
            table inet {label} {{
              counter seen {{}}
              chain arrivals {{
                type filter hook prerouting priority raw - 10;
                iifname "keel0" {match} counter name seen
              }}
            }}
        """
        lab.exec(name, ["nft", "-f", "-"], input=rules)

    def packets(self) -> int:
        return int(json.loads(self._read().stdout)["nftables"][-1]["counter"]["packets"])


def _status_shows(lab: Lab, name: Name, peer: Name, path: str) -> bool:
    shown = {one["name"]: one for one in mesh.status(lab, name)["members"]}
    if peer not in shown:
        return False
    wanted = ("up", "direct", None) if path == DIRECT else ("up", "relayed", path)
    return (shown[peer]["state"], shown[peer]["path"], shown[peer]["relay"]) == wanted


def _described(path: str) -> str:
    return "directly" if path == DIRECT else f"through {path}"
