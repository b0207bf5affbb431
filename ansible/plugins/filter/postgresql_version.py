"""Chooses the major version of PostgreSQL, from what describe-versions has found. Pure.

Invariant: a cluster keeps its version, whatever its hosts' Debian releases offer.
"""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

Hosts = Mapping[str, Mapping[str, Sequence[int]]]

OLDEST = 17
"""The role uses settings and columns that earlier versions lack."""
MANUAL = '"The major version" in docs/postgresql-import.md'


def choose_version(hosts: Hosts, wanted: object, packages: Sequence[str]) -> dict[str, Any]:
    """Return `version`, and a `refusal` that is empty if all hosts can run that version."""
    if wanted and not (re.fullmatch("[0-9]{2}", str(wanted)) and int(str(wanted)) >= OLDEST):
        refusal = f"postgresql_major_version must be a whole number of at least {OLDEST}."
        return {"version": 0, "refusal": refusal}
    named = [int(str(wanted))] if wanted else []
    # A source other than Debian offers a later default, and a mirror may lack the metapackage.
    candidates = _all(hosts, "cluster") + named + _all(hosts, "defaults") + _all(hosts, "available")
    version = next((one for one in candidates if one >= OLDEST), 0)
    return {"version": version, "refusal": next(_refusals(hosts, version, named, packages), "")}


def _all(hosts: Hosts, field: str) -> list[int]:
    return sorted({version for host in hosts.values() for version in host[field]})


def _refusals(
    hosts: Hosts, version: int, named: Sequence[int], packages: Sequence[str]
) -> Iterator[str]:
    if not version:
        yield (
            f"apt offers no PostgreSQL {OLDEST} or later on any host. "
            "Hint: run `apt-get update` on the hosts, and correct its errors."
        )
    if len(_all(hosts, "cluster")) > 1:
        old = ", ".join(name for name, host in hosts.items() if version in host["cluster"])
        yield (
            f"The hosts have clusters of several versions, with PostgreSQL {version} on {old}. "
            f"Hint: give each cluster its own hosts and inventory, as {MANUAL} shows."
        )
    if named and named != [version]:
        yield (
            f"The cluster has PostgreSQL {version}, and postgresql_major_version cannot change "
            f"that. Hint: remove the variable, or move to a new cluster, as {MANUAL} shows."
        )
    if lacking := [name for name, host in hosts.items() if version not in host["available"]]:
        yield (
            f"The cluster needs PostgreSQL {version}, and apt does not offer postgresql-{version} "
            f"on {', '.join(lacking)}. Hint: run `apt-get update` there, and correct its errors. "
            f"If that Debian release lacks the package, read {MANUAL}."
        )
    for package in packages:
        fitting = re.sub(r"^(postgresql(?:-[a-z]\w*)*)-\d+", rf"\1-{version}", package)
        if fitting != package:
            yield (
                f"The cluster has PostgreSQL {version}, and {package} is for another version. "
                f"Hint: write {fitting} in postgresql_packages."
            )


class FilterModule:
    def filters(self) -> dict[str, Callable[..., Any]]:
        return {"postgresql_choose_version": choose_version}
