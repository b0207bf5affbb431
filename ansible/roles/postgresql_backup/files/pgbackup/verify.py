"""Reads every backup and all log in the repository, with `pgbackrest verify`.

Invariant: the repository is sound only if pgBackRest says so. Its exit status is 0 in any case.
"""

from __future__ import annotations

import re
import subprocess
from itertools import pairwise

from . import archive, host, policy, transfer
from .checks import OK, WARNING, Result
from .host import CONFIG, PROGRAM, Failure

FINDING = re.compile(r"INFO: (?:invalid (?:checksum|size|result)|file missing) '?([^\s:']+)")
BAD_BACKUP = re.compile(r"backup: (\S+), status: (?:invalid|manifest missing)")
OPTIONS = ("--verbose", "--output=text", "--log-level-console=info", transfer.NO_OWN_RETRY)


def examine() -> Result:
    """Raises Failure if the repository cannot be read."""
    if damaged := transfer.repeat(damaged_parts):
        # On a dead SFTP connection, pgBackRest reports files as missing.
        confirmed = set(transfer.repeat(damaged_parts))
        damaged = [part for part in damaged if part in confirmed]
    if damaged:
        more = f" and {len(damaged) - 1} more" if len(damaged) > 1 else ""
        return WARNING, (
            f"The repository has damage in {damaged[-1]}{more}, so some times cannot be restored. "
            f"Hint: check the storage, and run `{PROGRAM} backup --full` on the primary."
        )
    return OK, " ".join(["Every file in the repository is sound.", *transfer.repeat(gaps)])


def damaged_parts() -> list[str]:
    """Return the segments, and then the backups, that are damaged. The oldest are first."""
    before = host.catalog().backups
    found: dict[str, None] = {}
    is_sound, error = False, "It has named no file."
    argv = ("pgbackrest", f"--config={CONFIG}", "--stanza=keel", "verify", *OPTIONS)
    with host.spawn(*argv, errors=subprocess.STDOUT) as process:
        for line in process.stdout or ():
            if finding := FINDING.search(line):
                # On a dead connection, each further file would wait for the timeout.
                if not transfer.DAMAGE.search(line):
                    process.terminate()
                    raise Failure(host.first_error(line[finding.end() + 1 :]))
                found |= dict.fromkeys(re.findall("[0-9A-F]{24}", finding[1]))
            elif "ERROR: " in line or "No usable" in line:
                error = host.first_error(line)
            found |= dict.fromkeys(BAD_BACKUP.findall(line))
            is_sound |= line == "status: ok\n"
    if process.returncode != 0 or not (is_sound or found):
        raise Failure(f"`pgbackrest verify` has failed: {error}")
    if found and not set(before) <= set(host.catalog().backups):
        raise Failure("A backup has expired while it was read.")
    return list(found)


def gaps() -> list[str]:
    """pgBackRest does not look for missing log. An old gap has no cure, so it is only a remark."""
    histories = archive.read_histories()
    live = [one for one in host.catalog().backups if not policy.is_abandoned(one, histories, None)]
    ends = [new for old, new in pairwise(live) if not archive.connects(old, new, histories)]
    if not ends:
        return []
    return [f"The log has a gap before {', '.join(host.shown(one.stop + 1) for one in ends)}."]
