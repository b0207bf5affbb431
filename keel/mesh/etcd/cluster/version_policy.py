"""Which versions of etcd can be members of one cluster. Pure.

A series is the first two numbers of a version, such as 3.5. The cluster works at the oldest series
that any member runs, and an etcd of an older series than that does not start.
"""

from collections.abc import Collection

from keel.types import parse_version

Version = tuple[int, ...]

BESIDE: dict[Version, Version] = {(3, 5): (3, 5, 0), (3, 6): (3, 5, 26)}
"""For each series, the oldest release that may run beside it."""
MISMATCH = "which cannot join this cluster"
"""Part of every text of `mismatch`. The signer sends only the text to the node that waits, whose
status recognizes by these words that the operator has to act."""


def version_text(version: Version) -> str:
    return ".".join(str(number) for number in version)


def can_join(installed: str, running: Collection[str]) -> bool:
    """Whether an etcd of version `installed` can join members that run these versions."""
    new, members = parse_version(installed), [parse_version(version) for version in running]
    if new[:2] < min(members)[:2]:
        return False
    return all(_run_together(new, member) for member in members)


def mismatch(name: str, installed: str, running: Collection[str]) -> tuple[str, str]:
    """Why the node `name` cannot join, and what to install there."""
    versions = sorted(set(running), key=parse_version)
    series = version_text(parse_version(versions[0])[:2])
    packages = f"'etcd-server={series}.*' 'etcd-client={series}.*'"
    return (
        f"{name} has etcd {installed or '<none>'}, {MISMATCH} (it runs {', '.join(versions)})",
        f"install etcd {versions[0]} or a later {series} on {name}: `apt-get install {packages}`",
    )


def _run_together(one: Version, other: Version) -> bool:
    older, newer = sorted((one, other))
    return older[:2] == newer[:2] or (newer[:2] in BESIDE and older >= BESIDE[newer[:2]])
