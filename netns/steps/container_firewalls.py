"""Gives a member with containers ufw or firewalld, with the manual's rules and no others."""

from __future__ import annotations

from collections.abc import Sequence

from netns.machines.lab import Lab
from netns.network.topology import Name
from netns.steps import engines, repository

LAYERS = ("ufw", "firewalld")
INSTALL_PAGE = engines.MANUAL.with_name("install.md")


def use_ufw(lab: Lab, name: Name, bridges: Sequence[str]) -> None:
    """firewalld stops, if the appliance has it."""
    lab.exec(name, ["systemctl", "disable", "--now", "firewalld"], check=False)
    repository.install(lab, name, "ufw")
    engines.type_example(lab, name, "ufw allow 51820/udp", INSTALL_PAGE)
    rules = engines.example(lab, name, "ufw route allow")
    for bridge in bridges:
        lab.exec(name, ["sh", "-ec", rules.replace("docker0", bridge)])
    lab.exec(name, ["ufw", "--force", "enable"])


def use_firewalld(lab: Lab, name: Name, bridges: Sequence[str]) -> None:
    """ufw stops, if the appliance has it. Docker notices firewalld only when Docker starts."""
    lab.exec(name, ["sh", "-c", "ufw disable"], check=False)
    repository.install(lab, name, "firewalld")
    lab.exec(name, ["systemctl", "enable", "--now", "firewalld"])
    engines.type_example(lab, name, "--add-port=51820/udp", INSTALL_PAGE)
    if "podman0" in bridges:
        engines.type_example(lab, name, "--add-interface=podman0")
    lab.exec(name, ["systemctl", "try-restart", "docker"])


def running(lab: Lab, name: Name) -> list[str]:
    """Return the firewalls that filter the appliance's packets."""
    tests = {"ufw": "ufw status | grep -qx 'Status: active'", "firewalld": "firewall-cmd --state"}
    return [
        firewall
        for firewall, test in tests.items()
        if lab.exec(name, ["sh", "-c", test], check=False).returncode == 0
    ]
