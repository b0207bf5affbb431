"""Says when a guest is needed, and which scenarios cannot run there."""

from __future__ import annotations

from collections.abc import Iterable
from fnmatch import fnmatch

from netns.machines import probe
from netns.machines.probe import Backend, Choice, WireGuard

ARCHITECTURE = "x86_64"
TOO_LARGE = "Ansible and PostgreSQL need more than the guest's single processor"
DOWNLOADS = "the scenario downloads programs, and the guest has no network"
ENGINES = "the guest's kernel is not configured for Docker and podman"
TIME = "User-Mode Linux has no time namespaces"
OBSTACLES = {
    "ansible_*": TOO_LARGE,
    "postgresql*": TOO_LARGE,
    "applications": DOWNLOADS,
    "other_systems": DOWNLOADS,
    "container_engines": ENGINES,
    "guest": ENGINES,
    "apt_repository": "the guest lacks the tools that sign a repository",
    "power_cut": "the guest's kernel has no XFS",
    "mesh_clock": TIME,
    "warnings_etcd": TIME,
}


def needs_guest(facts: probe.Facts) -> bool:
    """Return whether a machine lacks the kernel's WireGuard or netem."""
    return probe.decide(facts) != Choice(link=Backend.NETEM, wireguard=WireGuard.KERNEL)


def obstacle(scenario: str) -> str:
    """Return why the scenario cannot run in the guest, or "" if it can."""
    return next((why for pattern, why in OBSTACLES.items() if fnmatch(scenario, pattern)), "")


def refusal(scenarios: Iterable[str], architecture: str) -> str:
    """Return why these scenarios cannot all run in guests, with a hint, or "" if they can."""
    if architecture != ARCHITECTURE:
        return (
            f"User-Mode Linux needs {ARCHITECTURE}, and this machine is {architecture}\n"
            "hint: leave out --kernel, or use Debian 13, whose kernel needs no guest"
        )
    obstacles = {name: obstacle(name) for name in scenarios}
    refused = [name for name, why in obstacles.items() if why]
    if not refused:
        return ""
    lines = [f"{name} cannot run in the guest: {obstacles[name]}" for name in refused]
    lines.append(f"hint: use this machine's kernel: netns/check {' '.join(refused)}")
    if others := [name for name in obstacles if name not in refused]:
        lines.append(f"hint: run the others in the guest: netns/check --kernel {' '.join(others)}")
    return "\n".join(lines)
