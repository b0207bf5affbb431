"""When pgbackrest-push drops log. The script runs with stand-ins for `stat` and pgBackRest."""

import subprocess
from pathlib import Path

import pytest

SCRIPT = Path(__file__).parents[3] / "ansible/roles/postgresql_backup/files/pgbackrest-push"
LIMIT_MB = 64
# The stand-ins for pgBackRest. The file `free` has the megabytes that `stat` reports.
WORKS = "touch archived"
FAILS = "exit 103"
DISK_FILLS = 'echo 0 >free; echo "$@" | grep -q -e --no-archive-async || exit 82; '


def outcomes(root, *, waiting, free, pgbackrest):
    """Return what becomes of the oldest segment in each of two attempts."""
    for name in ("bin", "etc", "state", "pg_wal/archive_status"):
        (root / name).mkdir(parents=True)
    (root / "etc/pgbackrest.conf").touch()
    for number in range(waiting):
        (root / f"pg_wal/archive_status/{number:024X}.ready").touch()
    (root / "free").write_text(str(free))
    programs = {"stat": 'echo "$(cat free) * 1048576"', "pgbackrest": pgbackrest}
    for name, text in programs.items():
        (root / "bin" / name).write_text(f"#!/bin/sh\n{text}\n")
        (root / "bin" / name).chmod(0o755)
    script = SCRIPT.read_text().replace("/etc/keel-postgresql-backup", f"{root}/etc")
    script = script.replace("/var/lib/keel-postgresql-backup", f"{root}/state")
    argv = ["sh", "-c", script, SCRIPT.name, f"{root}/pg_wal/{0:024X}", str(LIMIT_MB)]

    def attempt():
        done = subprocess.run(
            argv, cwd=root, env={"PATH": f"{root}/bin:/usr/bin:/bin"}, check=False
        )
        if done.returncode != 0:
            return "waits"
        assert (root / "archived").exists() != (root / "state/gap").exists()
        return "archived" if (root / "archived").exists() else "dropped"

    return attempt(), attempt()


@pytest.mark.parametrize(
    ("waiting", "free", "pgbackrest", "expected"),
    [
        pytest.param(1, 0, WORKS, ("archived", "archived"), id="full disk"),
        pytest.param(1, 0, FAILS, ("waits", "dropped"), id="full disk, failing repository"),
        pytest.param(1, 9, DISK_FILLS + WORKS, ("archived", "archived"), id="disk fills meanwhile"),
        pytest.param(1, 9, DISK_FILLS + FAILS, ("waits", "dropped"), id="both fail meanwhile"),
        pytest.param(40, 30, WORKS, ("dropped", "dropped"), id="slow repository fills the disk"),
        pytest.param(40, 1000, FAILS, ("waits", "waits"), id="failing repository"),
        pytest.param(LIMIT_MB + 1, 1000, FAILS, ("dropped", "dropped"), id="beyond the limit"),
    ],
)
def test_log_is_dropped_only_if_it_cannot_wait(tmp_path, waiting, free, pgbackrest, expected):
    assert outcomes(tmp_path, waiting=waiting, free=free, pgbackrest=pgbackrest) == expected
