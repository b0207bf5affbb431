"""From three bare servers, two of them behind NAT, to PostgreSQL by two runs of Ansible. The only
public server then dies, one run replaces it, and a committed row is still there. No token and no
private key is logged or is an argument.
"""

import contextlib
import re
import threading
from collections.abc import Iterator
from pathlib import Path

from netns.machines.lab import Lab
from netns.network.topology import Family, Name, Nat, names
from netns.scenario import Report
from netns.steps import etcdcluster, mesh, postgresql, replacing, secrets
from netns.steps.laptop import LOG, RECOVERY_KEY, Laptop

A, B, C, D = names(4)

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


def run(lab: Lab, report: Report) -> None:
    laptop = Laptop(lab, report)
    laptop.prepare(A, B, C, D, layers=postgresql.LAYERS)
    with watching_arguments(lab) as arguments:
        set_up(laptop)
        commit_row(laptop)
        replace(laptop)
    expect_no_secret(laptop, arguments)
    find_row(laptop)


def write_inventory(laptop: Laptop, public: Name) -> None:
    """The appliance `public` is the host a. It comes last, so the playbook has to look for it."""
    hosts = {B: laptop.host(B), C: laptop.host(C), A: laptop.host(public, public=True)}
    laptop.write_inventory(hosts, keel_packages=laptop.copy_packages())


def set_up(laptop: Laptop) -> None:
    lab, report = laptop.lab, laptop.report
    write_inventory(laptop, A)
    report.expect(set(laptop.play("mesh", "--check").changed) == {A, B, C}, "--check shows changes")
    for name in (A, B, C):
        lab.exec(name, ["test", "!", "-e", "/usr/bin/python3"])
    report.expect(not laptop.path(RECOVERY_KEY).exists(), "the hosts are bare, and no key exists")

    laptop.play("mesh", VERBOSE)
    are_voters = all(etcdcluster.is_voter(lab, name) for name in (A, B, C))
    report.expect(are_voters, "etcd serves on every host when the playbook ends")
    replacing.expect_whole(lab, report, {A: A, B: B, C: C})
    report.expect(not laptop.play("mesh").changed, "a second run changes nothing")


def commit_row(laptop: Laptop) -> None:
    laptop.play("postgresql")
    postgresql.sql(laptop.lab, B, "create table story (x text); insert into story values ('kept')")


def find_row(laptop: Laptop) -> None:
    lab, report = laptop.lab, laptop.report
    postgresql.wait_for_primary(lab, [B, C])
    report.expect("kept" in postgresql.sql(lab, B, "select x from story"), "the row is still there")
    laptop.play("postgresql")
    local = ["runuser", "-u", "postgres", "--", "psql", "-Atc", "select x from story"]
    report.expect("kept" in lab.exec(D, local).stdout, "the new a has a copy of the row")
    # Until now, the status has rightly warned that a standby is missing.
    replacing.expect_whole(lab, report, {A: D, B: B, C: C})


def replace(laptop: Laptop) -> None:
    lab, report = laptop.lab, laptop.report
    etcdcluster.wait_for_write(lab, A, "before", "kept", 60)
    lab.kill(A)
    report.note("a is dead, and the inventory gives its name to d")
    write_inventory(laptop, D)
    laptop.play("replace", VERBOSE, keeps_files=True, keel_replace=A)
    report.expect(etcdcluster.get(lab, D, "before") == "kept", "the new a has etcd's data")
    etcdcluster.expect_one_cluster(lab, report, (D, B, C), "replaced")
    report.expect(not laptop.play("replace", keel_replace=A).changed, "a repeat changes nothing")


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
