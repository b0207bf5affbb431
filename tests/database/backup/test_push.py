"""When pgbackrest-push drops log. The script runs with stand-ins for `stat` and pgBackRest."""

import subprocess
from pathlib import Path

import pytest

SCRIPT = Path(__file__).parents[3] / "ansible/roles/postgresql_backup/files/pgbackrest-push"
LIMIT_MB = 64


def outcomes(root, *, waiting, free, is_healthy):
    """Return what becomes of the oldest segment in each of two attempts."""
    for name in ("bin", "etc", "state", "pg_wal/archive_status"):
        (root / name).mkdir(parents=True)
    (root / "etc/pgbackrest.conf").touch()
    for number in range(waiting):
        (root / f"pg_wal/archive_status/{number:024X}.ready").touch()
    programs = {
        "stat": f"echo '{free} * 1048576'",
        "pgbackrest": f"touch {root}/archived" if is_healthy else "exit 103",
    }
    for name, text in programs.items():
        (root / "bin" / name).write_text(f"#!/bin/sh\n{text}\n")
        (root / "bin" / name).chmod(0o755)
    script = SCRIPT.read_text().replace("/etc/keel-postgresql-backup", f"{root}/etc")
    script = script.replace("/var/lib/keel-postgresql-backup", f"{root}/state")
    argv = ["sh", "-c", script, SCRIPT.name, f"{root}/pg_wal/{0:024X}", str(LIMIT_MB)]

    def attempt():
        done = subprocess.run(argv, env={"PATH": f"{root}/bin:/usr/bin:/bin"}, check=False)
        if done.returncode != 0:
            return "waits"
        assert (root / "archived").exists() != (root / "state/gap").exists()
        return "archived" if (root / "archived").exists() else "dropped"

    return attempt(), attempt()


@pytest.mark.parametrize(
    ("waiting", "free", "is_healthy", "expected"),
    [
        pytest.param(1, 0, True, ("archived", "archived"), id="full disk"),
        pytest.param(1, 0, False, ("waits", "dropped"), id="full disk, failing repository"),
        pytest.param(40, 30, True, ("dropped", "dropped"), id="slow repository fills the disk"),
        pytest.param(40, 1000, False, ("waits", "waits"), id="failing repository"),
        pytest.param(LIMIT_MB + 1, 1000, False, ("dropped", "dropped"), id="beyond the limit"),
    ],
)
def test_log_is_dropped_only_if_it_cannot_wait(tmp_path, waiting, free, is_healthy, expected):
    assert outcomes(tmp_path, waiting=waiting, free=free, is_healthy=is_healthy) == expected
