"""The README's two playbooks take three bare servers, two of them behind NAT, to a database with a
backup and green checks. One server has a dead source of packages, and on another a program holds
the lock on apt's lists.

The only public server then dies, one run replaces it, and the committed rows are still there. No
token and no private key is logged or is an argument.
"""

import contextlib
import re
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from netns.machines.lab import Lab
from netns.network.topology import Family, Name, Nat, names
from netns.scenario import Report
from netns.steps import etcdcluster, mesh, postgresql, replacing, secrets
from netns.steps.laptop import LOG, PLAY_SECONDS, RECOVERY_KEY, Laptop
from netns.steps.postgresql_backup import PASSPHRASE, PROGRAM, SftpStore

A, B, C, D = names(4)
HOSTS = (A, B, C)

NAME = "ansible_story"
LINK = "5ms,0ms,0%"
HEAVY = True
MEMBERS = 4
IMAGE = "bare"
FAMILY = Family.IPV4
NAT = {B: Nat.MASQUERADE, C: Nat.RANDOM}

TOKEN = re.compile(rb"keel1\.[\w.-]{40,}")
VERBOSE = "-vvv"  # From this level on, Ansible logs the output of each SSH command.
SAMPLE_SECONDS = 0.2
WRITABLE = ("home", "root", "etc", "var/lib/keel", "var/tmp")
# apt runs this hook while it holds the lock.
STUCK_APT = ["apt-get", "update", "-o", "APT::Update::Pre-Invoke::=sleep infinity"]
ROWS = "select host from story order by host"
DATABASE = {
    "postgresql_users": [{"name": "app", "password": "lab"}],
    "postgresql_databases": [{"name": "app", "owner": "app"}],
    "postgresql_parameters": {"max_connections": 50},
    "postgresql_access_rules": ["local all all peer", "host all app b.keel scram-sha-256"],
}


def run(lab: Lab, report: Report) -> None:
    laptop = Laptop(lab, report)
    laptop.prepare(A, B, C, D, layers=postgresql.LAYERS)
    store = SftpStore(lab, D)
    with watching_arguments(lab) as arguments:
        write_inventory(laptop, store, A)
        set_up_mesh(laptop)
        set_up_database(laptop, store)
        use_database(lab, report)
        replace(laptop, store)
    expect_no_secret(laptop, arguments)
    find_rows(laptop)


def write_inventory(laptop: Laptop, store: SftpStore, public: Name) -> None:
    """The appliance `public` is the host a. It comes last, so the playbook has to look for it."""
    hosts = {B: laptop.host(B), C: laptop.host(C), A: laptop.host(public, public=True)}
    variables = {**store.variables(), **DATABASE}
    laptop.write_inventory(hosts, keel_packages=laptop.copy_packages(), **variables)


def set_up_mesh(laptop: Laptop) -> None:
    lab, report = laptop.lab, laptop.report
    report.expect(set(laptop.play("mesh", "--check").changed) == {A, B, C}, "--check shows changes")
    for name in HOSTS:
        lab.exec(name, ["test", "!", "-e", "/usr/bin/python3"])
    report.expect(not laptop.path(RECOVERY_KEY).exists(), "the hosts are bare, and no key exists")

    play_mesh_despite_apt(laptop)
    are_voters = all(etcdcluster.is_voter(lab, name) for name in HOSTS)
    report.expect(are_voters, "etcd serves on every host when the playbook ends")
    replacing.expect_whole(lab, report, {A: A, B: B, C: C})
    report.expect(not laptop.play("mesh").changed, "a second run changes nothing")


def play_mesh_despite_apt(laptop: Laptop) -> None:
    lab, report = laptop.lab, laptop.report
    lab.put(B, "/etc/apt/sources.list.d/dead.list", "deb file:/srv/gone stable main\n")
    lab.exec(C, ["systemd-run", "--unit=stuck-apt", *STUCK_APT])
    waits = "c: waiting for apt"
    with ThreadPoolExecutor(1) as pool:
        playing = pool.submit(laptop.play, "mesh", VERBOSE)
        log = laptop.path(LOG)
        lab.wait(lambda: playing.done() or waits in log.read_text(), PLAY_SECONDS, "apt on c")
        lab.exec(C, ["systemctl", "stop", "stuck-apt"])
        shown = playing.result().output
    report.expect(waits in shown, "the playbook has waited for the lock")
    report.expect("b: apt cannot read every source" in shown, "the dead source is only a warning")


def set_up_database(laptop: Laptop, store: SftpStore) -> None:
    lab, report = laptop.lab, laptop.report
    played = laptop.play("postgresql", check=False, postgresql_parameters={"work_mem": "8 apples"})
    is_refused = played.status != 0 and "invalid value for parameter" in played.output
    report.expect(is_refused, "an invalid setting is refused before there is a database")
    output = laptop.play("postgresql", VERBOSE, "--diff", postgresql_primary=C).output
    report.expect("A restore can go back to 2" in output, "the playbook ends with a backup")
    key = store.variables()["postgresql_backup_ssh_key"].splitlines()[4]
    report.expect(PASSPHRASE[:12] not in output and key not in output, "no secret shows")
    report.expect("only in etcd" not in output, "the inventory describes a new database")
    report.expect("PostgreSQL needs a restart" not in output, "a new database needs no restart")
    report.expect(postgresql.wait_for_primary(lab, HOSTS) == C, "c is the primary, as named")
    limit = postgresql.sql(lab, A, "show max_connections")
    report.expect(limit == "50", "the inventory's settings are in effect")


def use_database(lab: Lab, report: Report) -> None:
    as_app = f"{postgresql.LOCAL_PORT} user=app dbname=app password=lab"
    postgresql.sql(lab, B, "create table own ()", target=as_app)
    refusal = lab.exec(A, ["psql", "-c", "select 1", as_app], check=False).stderr
    report.expect("pg_hba.conf" in refusal, "the inventory's rule admits the user only on b")
    postgresql.sql(lab, A, "create table story (host text)")
    for name in HOSTS:
        insert = f"insert into story values ('{name}')"
        postgresql.sql(lab, name, insert, target=postgresql.LOCAL_PORT)
    rows = postgresql.sql(lab, B, ROWS).split()
    report.expect(rows == list(HOSTS), "every host commits through its local port")
    backups = lab.exec(A, [PROGRAM, "list"]).stdout.strip()
    report.expect(" MB " in backups, f"the repository has a backup: {backups}")
    for name in HOSTS:
        argv = ["keel", "mesh", "checks", "--wait", "3m"]
        checks = lab.exec(name, argv, timeout=PLAY_SECONDS).stdout
        report.expect("postgresql-backup" in checks, f"all checks on {name} are ok:\n{checks}")


def replace(laptop: Laptop, store: SftpStore) -> None:
    lab, report = laptop.lab, laptop.report
    etcdcluster.wait_for_write(lab, A, "before", "kept", 60)
    lab.kill(A)
    report.note("a is dead, and the inventory gives its name to d")
    write_inventory(laptop, store, D)
    laptop.play("replace", VERBOSE, keeps_files=True, keel_replace=A)
    report.expect(etcdcluster.get(lab, D, "before") == "kept", "the new a has etcd's data")
    etcdcluster.expect_one_cluster(lab, report, (D, B, C), "replaced")
    report.expect(not laptop.play("replace", keel_replace=A).changed, "a repeat changes nothing")


def find_rows(laptop: Laptop) -> None:
    lab, report = laptop.lab, laptop.report
    postgresql.wait_for_primary(lab, [B, C])
    report.expect(postgresql.sql(lab, B, ROWS).split() == list(HOSTS), "the rows are still there")
    laptop.play("postgresql")
    copied = lab.exec(D, [*postgresql.AS_POSTGRES, "psql", "-Atc", ROWS]).stdout.split()
    report.expect(copied == list(HOSTS), "the new a has a copy of the rows")
    # Until now, the status has rightly warned that a standby is missing.
    replacing.expect_whole(lab, report, {A: D, B: B, C: C})


@contextlib.contextmanager
def watching_arguments(lab: Lab) -> Iterator[set[bytes]]:
    """Collect the arguments and the environment of the laptop's and the appliances' processes."""
    processes = Path(f"/proc/{lab.state().anchor_pid}/root/proc")
    seen: set[bytes] = set()
    stopped = threading.Event()

    def watch() -> None:
        while not stopped.wait(SAMPLE_SECONDS):
            for process in processes.iterdir():
                with contextlib.suppress(OSError):  # The process has exited, or this is no process.
                    seen.update((process / part).read_bytes() for part in ("cmdline", "environ"))

    thread = threading.Thread(target=watch)
    thread.start()
    try:
        yield seen
    finally:
        stopped.set()
        thread.join()


def expect_no_secret(laptop: Laptop, arguments: set[bytes]) -> None:
    lab, report = laptop.lab, laptop.report
    (key,) = re.findall(rb"AGE-SECRET-KEY-\w+", laptop.path(RECOVERY_KEY).read_bytes())
    logs = {
        "the processes": b"\n".join(arguments),
        "Ansible's log": laptop.path(LOG).read_bytes(),
        "the journals": "".join(lab.journal(name, "--output=cat") for name in names(4)).encode(),
    }
    report.expect(bool(TOKEN.search(mesh.invite(lab, B).encode())), "the search finds a real token")
    for where, text in logs.items():
        report.expect(b"/dev/stdin" in text, f"the replacement was seen in {where}")
        report.expect(key not in text and not TOKEN.search(text), f"no secret is in {where}")
    homes = (lab.machine(name).disk / "upper/home" for name in (B, C, D))
    kept = b"\n".join(text for home in homes for _, text in secrets.files_below(home))
    report.expect(
        b"cat /etc/keel/spec.yaml" in kept, "the disks have the arguments of Ansible's modules"
    )
    report.expect(not TOKEN.search(kept), "no token is among them")
    for name in (A, B, C, D):
        disk = lab.machine(name).disk / "upper"
        files = (one for part in WRITABLE for one in secrets.files_below(disk / part))
        found = [str(one) for one in secrets.search({"the recovery key": key}, files)]
        report.expect(not found, f"the disk of {name} lacks the recovery key {found}")
