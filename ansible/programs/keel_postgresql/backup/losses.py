"""Finds the backups that have disappeared from the repository before their time.

Expiry removes a backup from pgBackRest's list before it deletes the directory. So a listed backup
without a directory is lost. pgBackRest drops such a backup from the list at the next backup, which
therefore gets the labels as an annotation.

Invariants:
* The evidence is in the repository, so every host finds the same losses.
* The dropped labels and their annotation are stored by one write of pgBackRest.
* A backup counts as lost only after two listings, because a stall can cut a listing short.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from keel_postgresql.host import Host

from . import pgbackrest, policy, state
from .pgbackrest import BACKUPS, Backup, Catalog

RECORD = "losses.json"


@dataclass(frozen=True, kw_only=True)
class Survey:
    catalog: Catalog
    """It has only the backups that are not missing."""
    missing: list[str]
    """The labels that pgBackRest still lists, although their files or their base are gone."""


def survey(host: Host, *, is_thorough: bool = False) -> Survey:
    """Read the repository's backups. Raises Failure.

    A thorough survey also finds emptied directories, at the cost of one listing for each backup.
    Any other survey looks only into the directories that this host has noted as lost.
    """
    catalog = pgbackrest.catalog(host)
    gone = absent(host, catalog.backups, is_thorough=is_thorough)
    if gone:
        gone &= absent(host, catalog.backups, is_thorough=is_thorough)
        catalog = pgbackrest.catalog(host)  # Another host may have expired those backups.
    missing = [one.label for one in catalog.backups if gone & {one.label, *one.bases}]
    left = [one for one in catalog.backups if one.label not in missing]
    return Survey(catalog=replace(catalog, backups=left), missing=missing)


def absent(host: Host, backups: Sequence[Backup], *, is_thorough: bool) -> set[str]:
    labels = {one.label for one in backups}
    present = labels & pgbackrest.names_in(host, BACKUPS) if labels else set()
    suspects = present if is_thorough else present.intersection(noted(host))
    emptied = {label for label in suspects if not pgbackrest.has_manifest(host, label)}
    return (labels - present) | emptied


def note(host: Host, found: Survey) -> None:
    """Store the labels that the check reports."""
    backups = found.catalog.backups
    dropped = {label for one in backups for label in one.dropped} - {one.label for one in backups}
    days = pgbackrest.days_to_keep(host)
    needed = {label for label in dropped if policy.is_needed(label, backups, days, host.time())}
    state.store(host, RECORD, {"labels": sorted({*found.missing, *needed})})


def noted(host: Host) -> list[str]:
    """Return the labels of the lost backups, as this host has last seen them."""
    return list(state.load(host, RECORD).get("labels", ()))
