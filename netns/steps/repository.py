"""Provides an apt repository on a running appliance, for tests of a real installation."""

from __future__ import annotations

from netns.images import build, image
from netns.machines.lab import Lab
from netns.network.topology import Name

DIRECTORY = "/srv/packages"
APT_SECONDS = 600
"""An installation can take 150 s on a loaded machine."""


def offer(lab: Lab, name: Name, *layers: str, base: str = "appliance") -> None:
    """Make the checkout's packages, etcd and all dependencies installable with apt, offline.

    The packages of the image's `layers` are offered too. This replaces the appliance's
    /etc/apt/sources.list.
    """
    sources = {"debian": image.layer(base) / "repo"}
    sources |= {layer: image.layer(layer) / "repo" for layer in layers}
    built = build.packages()
    if built:
        sources["keel"] = built
    lines = []
    for part, directory in sources.items():
        lab.put_tree(name, directory, f"{DIRECTORY}/{part}")
        lines.append(f"deb [trusted=yes] file:{DIRECTORY}/{part} ./\n")
    lab.put(name, "/etc/apt/sources.list", "".join(lines))
    lab.exec(name, ["apt-get", "update", "-q"], timeout=APT_SECONDS)


def install(lab: Lab, name: Name, *packages: str) -> None:
    """Install packages on the running appliance, including their maintainer scripts."""
    argv = ["env", "DEBIAN_FRONTEND=noninteractive", "apt-get", "install", "-q", "-y"]
    lab.exec(name, [*argv, "--no-install-recommends", *packages], timeout=APT_SECONDS)
