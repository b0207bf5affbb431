"""Chooses the major version of PostgreSQL, from what describe-versions has found. Pure.

Invariants:
* A cluster keeps its version, whatever its hosts' Debian releases offer.
* A new cluster never gets another version than a usable one that the inventory names, even if that
  value may be meant for another role. Only an import could correct such a choice.
"""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

Hosts = Mapping[str, Mapping[str, Sequence[int]]]

OLDEST = 17
"""The role uses settings and columns that earlier versions lack."""
MANUAL = '"The major version" in docs/postgresql-import.md'
OTHER_ROLE = (
    "If another role uses postgresql_major_version, set keel_postgresql_major_version to ''."
)


def choose_version(
    hosts: Hosts, wanted: object, packages: Sequence[str], is_own: bool
) -> dict[str, Any]:
    """Return `version`, a `warning`, and a `refusal` that is empty if all hosts can run it.

    `is_own` says that `wanted` is from keel_postgresql_major_version, and not from the short name.
    """
    objection = _objection(wanted, _all(hosts, "cluster"))
    if objection and is_own:
        return {
            "version": 0,
            "warning": "",
            "refusal": f"keel_postgresql_major_version {objection}",
        }
    named = [int(str(wanted))] if wanted and not objection else []
    # A source other than Debian offers a later default, and a mirror may lack the metapackage.
    candidates = _all(hosts, "cluster") + named + _all(hosts, "defaults") + _all(hosts, "available")
    version = next((one for one in candidates if one >= OLDEST), 0)
    is_chosen_by_short_name = bool(named) and not is_own and not _all(hosts, "cluster")
    warning = f"Warning: postgresql_major_version is ignored, because it {objection} {OTHER_ROLE}"
    refusal = next(_refusals(hosts, version, packages), "")
    return {
        "version": version,
        "warning": warning if objection else "",
        "refusal": f"{refusal} {OTHER_ROLE}" if refusal and is_chosen_by_short_name else refusal,
    }


def _objection(wanted: object, clusters: Sequence[int]) -> str:
    """Return why the cluster cannot have the inventory's version, or an empty text."""
    if not wanted:
        return ""
    if not re.fullmatch("[0-9]{2}", str(wanted)) or int(str(wanted)) < OLDEST:
        return f"must be a whole number of at least {OLDEST}. Hint: correct or remove the variable."
    if clusters and int(str(wanted)) not in clusters:
        return (
            f"cannot change the cluster's version, which is {clusters[0]}. "
            f"Hint: remove the variable, or move to a new cluster, as {MANUAL} shows."
        )
    return ""


def _all(hosts: Hosts, field: str) -> list[int]:
    return sorted({version for host in hosts.values() for version in host[field]})


def _refusals(hosts: Hosts, version: int, packages: Sequence[str]) -> Iterator[str]:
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
