"""The manual's steps move a database from Debian 13 to the next PostgreSQL on Debian testing.

The old host a stays, and restores the old backups. b and c become new machines, to save memory.
"""

from __future__ import annotations

import base64

from netns.images import image
from netns.machines.lab import Lab
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import postgresql, postgresql_backup as backup, postgresql_faults, repository
from netns.steps.laptop import INVENTORY, Laptop
from netns.steps.postgresql import AS_POSTGRES, LOCAL_PORT

NAME = "postgresql_major"
LINK = "5ms,0ms,0%"
HEAVY = True
IMAGE = postgresql.INSTALLED
MEMBERS = 5

A, B, C, STORE, E = names(5)
NEW_HOSTS = (B, C, E)
IMPORT = postgresql.MANUAL.with_name("postgresql-import.md")
ORDERS = 100
COUNT = "select count(*) from orders"


def run(lab: Lab, report: Report) -> None:
    image.layer("nextdatabase")  # A failure of this download should come early.
    store = postgresql_faults.set_up(lab, report, postgresql_primary=A).store
    laptop = Laptop(lab, report)
    old_inventory = laptop.path(INVENTORY).read_text()
    postgresql.sql(lab, A, "create user app password 'secret'; create database app owner app")
    backup.create_orders(lab, A, ORDERS)
    backup.in_app(lab, A, "alter table orders owner to app")
    backup.type_manual(lab, A, "pg_dumpall", IMPORT)
    laptop.play("postgresql_stop")
    before = store.fingerprint()

    new_cluster(lab, report, laptop, store)
    move_in(lab, report, postgresql.wait_for_primary(lab, NEW_HOSTS))

    report.expect(store.fingerprint() == before, "the old repository is unchanged")
    laptop.path(INVENTORY).write_text(old_inventory)
    backup.restore_copy(laptop, "latest", "--limit", A)
    rows = lab.exec(A, [*AS_POSTGRES, "psql", "-Ath", backup.COPY, "app"], input=COUNT).stdout
    report.expect(int(rows) == ORDERS, "the last old host restores the old backup")


def new_cluster(lab: Lab, report: Report, laptop: Laptop, store: backup.SftpStore) -> None:
    backup.reinstall(lab, NEW_HOSTS, image.roots("nextdatabase"))
    laptop.path("/root/.ssh/known_hosts").unlink()
    for name in NEW_HOSTS:
        repository.offer(lab, name, base="nextdatabase")
        laptop.add_user(name)
    variables = store.variables()
    variables["postgresql_backup_repository"] += "-next"
    hosts = {name: laptop.host(name, public=True) for name in NEW_HOSTS}
    databases = [{"name": "app", "owner": "app"}]
    laptop.write_inventory(
        hosts, keel_packages=laptop.copy_packages(), postgresql_databases=databases, **variables
    )
    laptop.play("mesh")
    played = laptop.play("postgresql", check=False, postgresql_major_version=17)
    is_refused = played.status != 0 and "does not offer postgresql-17 on b, c, e" in played.output
    report.expect(is_refused and not played.changed, "the old version is refused without a change")
    laptop.play("postgresql", keel_postgresql_databases=[], keel_postgresql_users=[])
    version = postgresql.sql(lab, B, "show server_version", target=LOCAL_PORT)
    report.expect(int(version.split(".")[0]) > 17, f"the new cluster has PostgreSQL {version}")


def move_in(lab: Lab, report: Report, primary: Name) -> None:
    for file in ("users.sql", "app.dump"):
        path = lab.exec(A, ["realpath", file]).stdout.strip()
        lab.put(primary, path, base64.b64decode(lab.exec(A, ["base64", file]).stdout))
    report.note(backup.type_manual(lab, primary, "--users", IMPORT))
    argv = ["setsid", "--wait", "psql", "-WAtc", COUNT, f"{LOCAL_PORT} user=app"]
    rows = int(lab.exec(C, argv, input="secret\n").stdout)
    report.expect(rows == ORDERS, "the application reads its orders with its old password")
    for command in ("backup", "test", "verify"):
        report.note(lab.exec(primary, [backup.PROGRAM, command]).stdout)
    lab.exec(primary, ["keel", "mesh", "checks", "--wait", "3m"])
