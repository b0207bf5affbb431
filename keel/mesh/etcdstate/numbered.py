"""Finds the numbered directories of a member's certificates. Only complete directories are used.

Every client of etcd imports this module, so it must not import cryptography.
"""

from pathlib import Path

from keel.ports import Host

REQUIRED_FILES = {
    "leaf": ("member.pem", "client.pem"),
    "intermediate": ("cert.pem",),
    "server": ("cert.pem",),
}


def newest_complete(host: Host, kind: str) -> int:
    """Return the highest number whose directory has all its files, or 0."""
    for number in range(newest(host, kind), 0, -1):
        directory = host.paths.etcd / kind / str(number)
        if all(host.files.exists(directory / name) for name in REQUIRED_FILES[kind]):
            return number
    return 0


def newest(host: Host, kind: str) -> int:
    names = host.files.names(host.paths.etcd / kind)
    return max((int(name) for name in names if name.isdigit()), default=0)


def outdated(host: Host, kept: int) -> tuple[Path, ...]:
    """Return the directories that are older than the newest `kept` directories of their kind."""
    return tuple(
        host.paths.etcd / kind / name
        for kind in REQUIRED_FILES
        for name in host.files.names(host.paths.etcd / kind)
        if name.isdigit() and int(name) <= newest_complete(host, kind) - kept
    )
