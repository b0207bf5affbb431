"""Connects an appliance to the mesh as a guest, by the commands of docs/guests.md."""

from __future__ import annotations

import re
from collections.abc import Sequence

from netns.images.sources import CHECKOUT
from netns.machines.lab import Lab
from netns.network.topology import Name
from netns.steps import bridges, manual

MANUAL = CHECKOUT / "docs/guests.md"
INTERFACE = "guest0"
NAME, ADDRESS = "phone", "10.78.0.2"
"""The guest of the manual's examples."""


def example(text: str) -> str:
    """Return the manual's only block that has this text."""
    blocks = re.findall(r"^```\w*\n(.*?)^```$", manual.read(MANUAL), re.MULTILINE | re.DOTALL)
    (block,) = (str(block) for block in blocks if text in block)
    return block


def type_example(lab: Lab, on: Name, text: str) -> str:
    """Type the commands of that block, confirm a question, and return the output."""
    return lab.exec(on, ["bash", "-ec", example(text)], input="y\n").stdout


def prepare(lab: Lab, member: Name, members: Sequence[Name]) -> None:
    """Give one of the members an interface for guests."""
    type_example(lab, member, "enable --now")
    network, listed = re.findall(r": \[?([\w./]+)", example("ipv4_range"))
    for name in members:
        bridges.configure(lab, name, network, [listed] if name == member else [])


def add(lab: Lab, member: Name, name: str = NAME, address: str = ADDRESS, host: str = "") -> None:
    script = example("wg pubkey").replace("PUBLIC_ADDRESS", host or lab.address(member))
    lab.exec(member, ["bash", "-ec", script.replace(NAME, name).replace(ADDRESS, address)])


def connect(lab: Lab, member: Name, guest: Name, name: str = NAME) -> None:
    """Move the file of the guest `name` to an appliance, and start its tunnel."""
    file = f"/etc/wireguard/{name}.conf"
    lab.put(guest, "/etc/wireguard/mesh.conf", lab.exec(member, ["cat", file]).stdout)
    lab.exec(member, ["rm", file])
    start_tunnel(lab, guest)


def start_tunnel(lab: Lab, guest: Name) -> None:
    # Without the kernel's WireGuard, wireguard-go stays behind, and would keep the pipes open.
    script = f"exec >/root/wg-quick.log 2>&1\n{example('wg-quick up')}"
    lab.exec(guest, ["bash", "-ec", script])


def copy_names(lab: Lab, member: Name, guest: Name) -> None:
    lab.exec(guest, ["tee", "--append", "/etc/hosts"], input=type_example(lab, member, "grep"))


def database_bridges() -> dict[str, str]:
    """Return the manual's value of postgresql_local_bridges."""
    return dict(re.findall(r"(\w+): ([\d./]+)", example("postgresql_local_bridges")))


def database_url() -> str:
    (url,) = re.findall(r"`(postgresql://\S+)`", manual.read(MANUAL))
    return str(url)
