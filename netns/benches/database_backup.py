"""Times a full backup and a restore beside plain pgBackRest, which has the same configuration.

The tables and the link are those of the scenario postgresql_import, but with 1 GB of rows. The
server runs alone, because standbys take no part in either, and their copies would fill the lab's
memory.
"""

from __future__ import annotations

import json
import time
from collections.abc import Iterator

from netns.benches import rows
from netns.benches.cuts import Say
from netns.benches.rows import Row
from netns.images.sources import CHECKOUT
from netns.machines.lab import Lab
from netns.network.topology import Family, names
from netns.scenarios.postgresql_import import CONTENT, LOSSY, PLAIN, psql
from netns.steps.laptop import PLAY_SECONDS
from netns.steps.postgresql import AS_POSTGRES, CONFIG, DATA
from netns.steps.postgresql_backup import PROGRAM, SftpStore

A, STORE = names(2)
GOAL = 1.2
GIGABYTE = CONTENT.format(note="repeat(md5(random()::text), 7)", rows=480_000)
BIN = "/usr/lib/postgresql/17/bin"
LIBRARY = f"/usr/local/lib/{PROGRAM}"
# A web server stands in for Patroni, which a backup asks for its lock.
INSTALL = f"""
echo 17 >/usr/local/lib/keel-postgresql/version
mkdir -p /etc/keel
chmod -R a+rx /usr/local/lib
install /usr/local/lib/keel-postgresql/keel_postgresql/launcher /usr/local/sbin/{PROGRAM}
install -D /dev/null /srv/patroni/primary
install -m 644 /dev/stdin {CONFIG} <<YAML
name: a
restapi:
  connect_address: 127.0.0.1:8008
  authentication: &account {{username: a, password: a}}
postgresql:
  authentication: {{superuser: *account, replication: *account}}
YAML
systemd-run python3 -m http.server --bind 127.0.0.1 --directory /srv/patroni 8008
runuser -u postgres -- {BIN}/initdb --data-checksums --wal-segsize 1 {DATA} \\
    -c max_wal_size=256MB -c archive_mode=on -c archive_command=/bin/true
systemd-run --uid postgres --service-type notify {BIN}/postgres -D {DATA}
"""
ARCHIVE = f"""
reset role;
vacuum analyze;
alter system set archive_command = '{LIBRARY}/pgbackrest-push %p 4096';
select pg_reload_conf();
"""
SETTINGS = {
    "keep_days": 14,
    "queue_mb": 4096,
    "archive_seconds": 30,
    "test_days": 0,
    "verify_days": 0,
    "options": {},
    "is_new_database": True,
}
PLAIN_RESTORE = f"""
data=/var/lib/postgresql/plain
{PLAIN} restore --pg1-path $data --archive-mode off --spool-path $data.spool --lock-path $data.lock
{BIN}/pg_ctl start -t 600 -D $data -l $data.log -o --port=5433
until [ "$({BIN}/psql -p 5433 -Atc 'select pg_is_in_recovery()')" = f ]; do sleep 0.5; done
{BIN}/pg_ctl stop -D $data -m immediate
rm -r $data*
"""
RIVALS = {
    "restore": (f"{PROGRAM} restore latest; systemctl stop postgresql-copy", PLAIN_RESTORE),
    "full backup": (f"{PROGRAM} backup --full", f"{PLAIN} backup --type full"),
}


def measure(lab: Lab, rounds: int, out: Say) -> Iterator[Row]:
    def seconds(*argv: str) -> float:
        begun = time.monotonic()
        lab.exec(A, argv, timeout=PLAY_SECONDS)
        return round(time.monotonic() - begun, 1)

    set_up(lab)
    out(f"{lab.describe()}, link {LOSSY}")
    for work, (own, plain) in RIVALS.items():
        ours, theirs = [], []
        for _ in range(rounds):
            ours.append(seconds("sh", "-ec", own))
            theirs.append(seconds(*AS_POSTGRES, "sh", "-ec", plain))
            out(f"{work}: keel {ours[-1]} s, plain pgBackRest {theirs[-1]} s")
        yield Row(
            what=f"PostgreSQL: a {work} of 4,000 tables over SFTP (s)",
            keel=rows.listed(ours, 0),
            beside=f"plain pgBackRest: {rows.listed(theirs, 0)}",
            goal=rows.median_ratio(ours, theirs, GOAL),
        )


def set_up(lab: Lab) -> None:
    lab.up(members=2, base="vector", packages=False, family=Family.IPV4)
    lab.put_tree(A, CHECKOUT / "ansible/programs", "/usr/local/lib/keel-postgresql")
    lab.put_tree(A, CHECKOUT / "ansible/roles/postgresql_backup/files", LIBRARY)
    lab.exec(A, ["sh", "-ec", INSTALL])
    variables = SftpStore(lab, STORE).variables()
    request = {name.removeprefix("postgresql_backup_"): text for name, text in variables.items()}
    lab.exec(A, [PROGRAM, "configure"], input=json.dumps(request | SETTINGS))
    psql(lab, A, GIGABYTE + ARCHIVE, "postgres")
    lab.exec(A, [PROGRAM, "begin"], timeout=PLAY_SECONDS)
    lab.set_link(STORE, LOSSY)
