"""Where the backups' own files are on a host. The role's shell scripts name the same paths."""

from __future__ import annotations

from pathlib import Path

from keel_postgresql.host import Host

PROGRAM = "keel-postgresql-backup"
CONFIG_NAME = "pgbackrest.conf"


def program(host: Host) -> Path:
    return host.layout.path(f"/usr/local/sbin/{PROGRAM}")


def replay_script(host: Host) -> Path:
    return host.layout.path(f"/usr/local/lib/{PROGRAM}/pgbackrest-replay")


def etc(host: Host) -> Path:
    return host.layout.path(f"/etc/{PROGRAM}")


def config(host: Host) -> Path:
    return etc(host) / CONFIG_NAME


def checks(host: Host) -> Path:
    return host.layout.path("/etc/keel/checks.d")


def state(host: Host) -> Path:
    return host.layout.path(f"/var/lib/{PROGRAM}")


def gap(host: Host) -> Path:
    """This file is touched whenever log is dropped, or found missing in the repository."""
    return state(host) / "gap"


def failed(host: Host) -> Path:
    """This file has pgBackRest's error while archiving fails."""
    return state(host) / "failed"


def scratch(host: Host) -> Path:
    """This directory is in memory, and only root can write to it."""
    return host.layout.path("/run")


def copy(host: Host, name: str) -> Path:
    """A restored copy is beside the cluster's data, so that one rename can move it there."""
    return host.layout.data.with_name(name)
