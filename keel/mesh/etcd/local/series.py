"""The series of etcd that keel supports. A series is the first two numbers of a version. Pure.

Invariant: no upgrade and no new member uses another series. A member that already runs another
series is not stopped, and can recover its data.
"""

from keel.results.errors import Refused
from keel.values.types import parse_version

Version = tuple[int, ...]

BESIDE: dict[Version, Version] = {(3, 5): (3, 5, 0), (3, 6): (3, 5, 26)}
"""For each supported series, the oldest release that may run in the same cluster."""
FIRST_PINNED = (3, 6)
"""keel's preferences for apt forbid this series and all later ones, unless a version is named."""


def version_text(version: Version) -> str:
    return ".".join(str(number) for number in version)


def refusal(installed: str | None) -> Refused | None:
    """Return why this etcd must not start as a new member. An unknown version is not refused."""
    series = parse_version(installed or "")[:2]
    if not series or series in BESIDE:
        return None
    remedy = (
        f"install etcd-server and etcd-client {' or '.join(map(version_text, BESIDE))}."
        " `apt-cache madison etcd-server` lists the versions that apt offers"
    )
    return Refused(
        "etcd-unknown-series",
        f"this node has etcd {installed}, and this version of keel does not support etcd"
        f" {version_text(series)}",
        f"upgrade keel, or {remedy}" if series > max(BESIDE) else remedy,
    )


def refuse_unsupported(installed: str | None) -> None:
    if (refused := refusal(installed)) is not None:
        raise refused
