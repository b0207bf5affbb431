"""Steps that the tests on whole hosts share."""

from keel_postgresql.backup import checks
from keel_postgresql.backup.times import shown
from keel_postgresql.host import DAY
from tests.database.fakes.wal_server import Data

PASSWORDS = {"superuser": "one", "replication": "two"}


def timer(*hosts):
    for host in hosts:
        host.do("backup", "--if-due")


def pass_days(days, primary, *standbys):
    """Each day has a commit, and then the timer's backup."""
    for _ in range(days):
        primary.clock.now += DAY
        primary.write(now(primary))
        timer(primary, *standbys)


def now(host):
    return shown(host.clock.now)


def restored(host, time="latest"):
    """Return the rows of a restored copy."""
    host.do("restore", time)
    return host.copy.data.rows


def failing(host):
    """Return the status of each check that fails."""
    statuses = {name: host.run("check", name).status for name in checks.CHECKS}
    return {name: status for name, status in statuses.items() if status != 0}


def fail_over(old, new):
    new.follow(old)
    old.has_lock = old.archiver_works = False
    new.promote()


def restore_cluster(host, time="latest"):
    """Do what the playbook postgresql_restore does on new hosts."""
    host.do("restore", time)
    host.do("adopt", stdin=PASSWORDS)
    host.host.run("systemctl", "stop", "postgresql-copy")
    host.start(Data.load(host.layout.data))
    host.do("begin")
