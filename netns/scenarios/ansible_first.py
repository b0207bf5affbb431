"""The README's two playbooks take three bare servers to a committed row. One server has a dead
source of packages, and on another a program holds the lock on apt's lists."""

from concurrent.futures import ThreadPoolExecutor

from netns.machines.lab import Lab
from netns.network.topology import Family, names
from netns.scenario import Report
from netns.steps import postgresql
from netns.steps.laptop import LOG, PLAY_SECONDS, Laptop

A, B, C = EVERYONE = names(3)

NAME = "ansible_first"
LINK = "5ms,0ms,0%"
IMAGE = "bare"
FAMILY = Family.IPV4

# apt runs this hook while it holds the lock.
STUCK_APT = ["apt-get", "update", "-o", "APT::Update::Pre-Invoke::=sleep infinity"]


def run(lab: Lab, report: Report) -> None:
    laptop = Laptop(lab, report)
    laptop.prepare(*EVERYONE, layers=["patroni", "database"])
    hosts = {name: laptop.host(name, public=True) for name in EVERYONE}
    laptop.write_inventory(hosts, keel_packages=laptop.copy_packages())
    set_up_mesh(laptop)
    set_up_database(laptop)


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


def set_up_database(laptop: Laptop) -> None:
    lab, report = laptop.lab, laptop.report
    laptop.play("postgresql")
    postgresql.sql(lab, A, "create table first (x text); insert into first values ('kept')")
    report.expect(postgresql.sql(lab, B, "select x from first") == "kept", "a row is committed")
