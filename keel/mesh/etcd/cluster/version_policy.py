"""Decides which versions of etcd can be members of the same cluster. Pure.

A series is the first two numbers of a version, such as 3.5. The cluster operates at the oldest
series that any member runs. An etcd of an even older series does not start in that cluster.
"""

from collections.abc import Collection

from msgspec import Struct

from keel.mesh.etcd.local.series import BESIDE, Version, version_text
from keel.values.types import parse_version

MISMATCH = "which cannot join this cluster"
"""Every text of `mismatch` contains these words. The signer sends only the text to the waiting
node, whose status recognizes by these words that the operator must act."""


def can_join(installed: str, running: Collection[str]) -> bool:
    """Whether an etcd of version `installed` can join members that run these versions."""
    new = parse_version(installed)
    members = [parse_version(version) for version in running]
    if new[:2] < min(members)[:2]:
        return False
    return all(_run_together(new, member) for member in members)


def mismatch(name: str, installed: str, running: Collection[str]) -> tuple[str, str]:
    """Return why the node `name` cannot join, and what to install on that node."""
    versions = sorted(set(running), key=parse_version)
    series = version_text(parse_version(versions[0])[:2])
    packages = f"'etcd-server={series}.*' 'etcd-client={series}.*'"
    has = f"etcd {installed}" if installed else "an unknown version of etcd"
    return (
        f"{name} has {has}, {MISMATCH} (the cluster runs {', '.join(versions)})",
        f"run `apt-get install {packages}` on {name} to install etcd {versions[0]} or a later"
        f" {series}",
    )


def _run_together(one: Version, other: Version) -> bool:
    """Whether both versions can be in one cluster. BESIDE has each series' oldest partner."""
    older, newer = sorted((one, other))
    return older[:2] == newer[:2] or (newer[:2] in BESIDE and older >= BESIDE[newer[:2]])


class Versions(Struct, frozen=True, kw_only=True):
    """Package versions with Debian's revision. `available` is set only if apt has a newer one."""

    running: str
    installed: str
    available: str | None = None
