"""Reads every backup and all log in the repository, with `pgbackrest verify`.

Invariants:
* The repository is sound only if pgBackRest says so. Its exit status is 0 for most damage.
  Seen in 2.55: https://github.com/pgbackrest/pgbackrest/issues/2502
* It is never sound while a backup is lost. pgBackRest 2.55 reads only the directories that exist,
  and takes the newest one for a running backup if that directory is empty.
"""

from __future__ import annotations

import re
from itertools import pairwise

from keel_postgresql.host import Failure, Host
from keel_postgresql.plugin import CRITICAL, WARNING, Problem

from . import archive, commands, losses, pgbackrest, policy, transfer
from .paths import PROGRAM
from .pgbackrest import Catalog
from .times import shown

FINDING = re.compile(r"INFO: (?:invalid (?:checksum|size|result)|file missing) '?([^\s:']+)")
DUPLICATE = re.compile(r"duplicate WAL '(\w+)'")
BAD_BACKUP = re.compile(r"backup: (\S+), status: (?:invalid|manifest missing)")
OPTIONS = ("--verbose", "--output=text", "--log-level-console=info", transfer.NO_OWN_RETRY)


def examine(host: Host) -> str:
    """Judge the files that exist, and note the lost backups. Raises Problem and Failure."""
    before = transfer.repeat(host, lambda: pgbackrest.catalog(host))
    if damaged := transfer.repeat(host, lambda: damaged_parts(host)):
        # On a dead SFTP connection, pgBackRest 2.55 reports files as missing.
        confirmed = set(transfer.repeat(host, lambda: damaged_parts(host)))
        damaged = [part for part in damaged if part in confirmed]
    losses.note(host, transfer.repeat(host, lambda: losses.survey(host, is_thorough=True)))
    lost = losses.noted(host)
    damaged = [part for part in damaged if part not in lost]
    if damaged:
        more = f" and {len(damaged) - 1} more" if len(damaged) > 1 else ""
        raise Problem(
            WARNING,
            f"The repository has damage in {damaged[-1]}{more}, so some times cannot be restored",
            f"check the storage, and run `{PROGRAM} backup --full` on the primary.",
        )
    transfer.repeat(host, lambda: require_newest_log(host, before))
    if lost:
        return "The backups that were not lost have no damage."
    remarks = transfer.repeat(host, lambda: gaps(host))
    return " ".join(["Every file in the repository is sound.", *remarks])


def damaged_parts(host: Host) -> list[str]:
    """Return the segments, and then the backups, that are damaged. The oldest are first."""
    before = pgbackrest.catalog(host)
    found: dict[str, None] = {}
    is_sound, error = False, "It has named no file."
    with host.stream(*pgbackrest.command(host), "verify", *OPTIONS, with_errors=True) as process:
        for raw in process.output:
            line = raw.decode(errors="replace")
            if finding := FINDING.search(line):
                # On a dead connection, each further file would wait for the timeout.
                if not transfer.DAMAGE.search(line):
                    raise Failure(commands.first_error(line[finding.end() + 1 :]))
                found |= dict.fromkeys(re.findall("[0-9A-F]{24}", finding[1]))
            elif "ERROR: " in line or "No usable" in line:
                error = commands.first_error(line)
            found |= dict.fromkeys(DUPLICATE.findall(line) + BAD_BACKUP.findall(line))
            is_sound |= line == "status: ok\n"
        status = process.finish().status
    if status != 0 and not found and transfer.DAMAGE.search(error):
        # pgBackRest 2.55 begins with the header of the oldest segment, and fails without naming it.
        found[before.first_segment] = None
    elif status != 0 or not (is_sound or found):
        raise Failure(f"`pgbackrest verify` has failed: {error}")
    if found and not set(before.backups) <= set(pgbackrest.catalog(host).backups):
        raise Failure("A backup has expired while it was read.")
    return list(found)


def require_newest_log(host: Host, before: Catalog) -> None:
    """Raise Problem if log is missing after the newest backup.

    The archiver sends several segments at once, so only those from `before` the verification count.
    """
    end, backups = before.last_segment, pgbackrest.catalog(host).backups
    if not end:
        return
    timeline = int(end[:8], 16)
    history = archive.read_histories(host).get(timeline, ())
    leading = [one for one in backups if policy.descends(timeline, history, one)]
    needed = policy.needed_files(leading[-1], end, history) if leading else ()
    is_archived = archive.lookup(host)
    if missing := next((name for name in needed if not is_archived(name)), None):
        raise Problem(
            CRITICAL,
            f"The archive lacks {missing}, so no restore reaches the newest commits",
            f"run `{PROGRAM} backup` on the primary, and then `{PROGRAM} verify` here.",
        )


def gaps(host: Host) -> list[str]:
    """pgBackRest 2.55 overlooks missing log. An old gap is permanent, so it is only a remark."""
    histories = archive.read_histories(host)
    live = [
        one
        for one in pgbackrest.catalog(host).backups
        if not policy.is_abandoned(one, histories, None)
    ]
    is_archived = archive.lookup(host)
    ends = [
        new for old, new in pairwise(live) if not archive.connects(old, new, histories, is_archived)
    ]
    if not ends:
        return []
    return [f"The log has a gap before {', '.join(shown(one.stop + 1) for one in ends)}."]
