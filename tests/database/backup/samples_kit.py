"""Values that the tests of the backups share."""

from datetime import UTC, datetime

from keel_postgresql.backup.pgbackrest import Backup
from keel_postgresql.host import HOUR

NOW = 1_800_000_000
FAILOVER = "no recovery target specified"
RESTORE = "before 2027-01-15 07:00:00+00"
SECOND_TIMELINE = "000000020000000100000002"
PUSH = "/usr/local/lib/keel-postgresql-backup/pgbackrest-push %p 4096"
VARIABLES = {
    "repository": "sftp://me@[2001:db8::1]:23/srv/keel/",
    "passphrase": "a #=;'\"\\$b\n",
    "ssh_key": "private",
    "host_keys": "# store:23 SSH-2.0\nstore ssh-ed25519 AAAAC3",
    "s3_key": "id",
    "s3_secret": "hidden",
    "s3_region": "north",
    "keep_days": 14,
    "queue_mb": "4096",
    "archive_seconds": 30,
    "test_days": 7,
    "verify_days": 7,
    "options": {},
}


def backup(start=NOW - HOUR, label="1F"):
    return Backup(
        label=label,
        start=start,
        stop=start + 10,
        first_segment="000000010000000000000FFE",
        last_position="0/FFE00100",
        size=1,
    )


def at(moment):
    return datetime.fromtimestamp(moment, UTC)
