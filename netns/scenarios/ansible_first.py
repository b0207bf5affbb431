"""The README's two playbooks take three bare servers to a database with a backup and green checks.
One server has a dead source of packages, and on another a program holds the lock on apt's lists."""

from concurrent.futures import ThreadPoolExecutor

from netns.machines.lab import Lab
from netns.network.topology import Family, names
from netns.scenario import Report
from netns.steps import postgresql
from netns.steps.laptop import LOG, PLAY_SECONDS, Laptop
from netns.steps.postgresql_backup import PASSPHRASE, PROGRAM, SftpStore

A, B, C = EVERYONE = names(3)

NAME = "ansible_first"
LINK = "5ms,0ms,0%"
HEAVY = True
IMAGE = "bare"
FAMILY = Family.IPV4

# apt runs this hook while it holds the lock.
STUCK_APT = ["apt-get", "update", "-o", "APT::Update::Pre-Invoke::=sleep infinity"]


def run(lab: Lab, report: Report) -> None:
    laptop = Laptop(lab, report)
    laptop.prepare(*EVERYONE, layers=postgresql.LAYERS)
    store = SftpStore(lab, C)
    hosts = {name: laptop.host(name, public=True) for name in EVERYONE}
    laptop.write_inventory(hosts, keel_packages=laptop.copy_packages(), **store.variables())
    set_up_mesh(laptop)
    set_up_database(laptop, store)


def set_up_mesh(laptop: Laptop) -> None:
    lab, report = laptop.lab, laptop.report
    lab.put(B, "/etc/apt/sources.list.d/dead.list", "deb file:/srv/gone stable main\n")
    lab.exec(C, ["systemd-run", "--unit=stuck-apt", *STUCK_APT])
    waits = "c: waiting for apt"
    with ThreadPoolExecutor(1) as pool:
        playing = pool.submit(laptop.play, "mesh")
        log = laptop.path(LOG)
        lab.wait(lambda: playing.done() or waits in log.read_text(), PLAY_SECONDS, "apt on c")
        lab.exec(C, ["systemctl", "stop", "stuck-apt"])
        shown = playing.result().output
    report.expect(waits in shown, "the playbook has waited for the lock")
    report.expect("b: apt cannot read every source" in shown, "the dead source is only a warning")


def set_up_database(laptop: Laptop, store: SftpStore) -> None:
    lab, report = laptop.lab, laptop.report
    output = laptop.play("postgresql", "-vvv", "--diff").output
    report.expect("A restore can go back to 2" in output, "the playbook ends with a backup")
    key = store.variables()["postgresql_backup_ssh_key"].splitlines()[4]
    report.expect(PASSPHRASE[:12] not in output and key not in output, "no secret shows")
    postgresql.sql(lab, A, "create table first (host text)")
    for name in EVERYONE:
        postgresql.sql(
            lab, name, f"insert into first values ('{name}')", target=postgresql.LOCAL_PORT
        )
    rows = postgresql.sql(lab, B, "select host from first order by host").split()
    report.expect(rows == list(EVERYONE), "every host commits through its local port")
    backups = lab.exec(A, [PROGRAM, "list"]).stdout.strip()
    report.expect(" MB " in backups, f"the repository has a backup: {backups}")
    for name in EVERYONE:
        checks = lab.exec(
            name, ["keel", "mesh", "checks", "--wait", "3m"], timeout=PLAY_SECONDS
        ).stdout
        report.expect("postgresql-backup" in checks, f"all checks on {name} are ok:\n{checks}")
