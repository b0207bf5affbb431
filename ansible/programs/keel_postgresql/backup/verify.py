"""Reads every backup and all log in the repository, with `pgbackrest verify`.

Invariants:
* The repository is sound only if pgBackRest says so. Its exit status is 0 for most damage.
* It is never sound while a backup is lost. pgBackRest reads only the directories that exist, and
  takes the newest one for a running backup if that directory is empty.
"""

from __future__ import annotations

import re
from itertools import pairwise

from keel_postgresql.host import Failure, Host
from keel_postgresql.plugin import OK, WARNING

from . import archive, commands, losses, pgbackrest, policy, transfer
from .checks import Result
from .paths import PROGRAM
from .times import shown

FINDING = re.compile(r"INFO: (?:invalid (?:checksum|size|result)|file missing) '?([^\s:']+)")
DUPLICATE = re.compile(r"duplicate WAL '(\w+)'")
BAD_BACKUP = re.compile(r"backup: (\S+), status: (?:invalid|manifest missing)")
OPTIONS = ("--verbose", "--output=text", "--log-level-console=info", transfer.NO_OWN_RETRY)


def examine(host: Host) -> Result:
    """Judge the files that exist, and note the lost backups. Raises Failure."""
    if damaged := transfer.repeat(host, lambda: damaged_parts(host)):
        # On a dead SFTP connection, pgBackRest reports files as missing.
        confirmed = set(transfer.repeat(host, lambda: damaged_parts(host)))
        damaged = [part for part in damaged if part in confirmed]
    losses.note(host, transfer.repeat(host, lambda: losses.survey(host, is_thorough=True)))
    lost = losses.noted(host)
    damaged = [part for part in damaged if part not in lost]
    if damaged:
        more = f" and {len(damaged) - 1} more" if len(damaged) > 1 else ""
        return WARNING, (
            f"The repository has damage in {damaged[-1]}{more}, so some times cannot be restored. "
            f"Hint: check the storage, and run `{PROGRAM} backup --full` on the primary."
        )
    if lost:
        return OK, "The backups that were not lost have no damage."
    remarks = transfer.repeat(host, lambda: gaps(host))
    return OK, " ".join(["Every file in the repository is sound.", *remarks])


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
        # pgBackRest begins with the header of the oldest segment, and fails without naming it.
        found[before.first_segment] = None
    elif status != 0 or not (is_sound or found):
        raise Failure(f"`pgbackrest verify` has failed: {error}")
    if found and not set(before.backups) <= set(pgbackrest.catalog(host).backups):
        raise Failure("A backup has expired while it was read.")
    return list(found)


def gaps(host: Host) -> list[str]:
    """pgBackRest does not look for missing log. An old gap has no cure, so it is only a remark."""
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
