"""Ansible upgrades a mesh of the previous release from a signed repository, installs a newer etcd,
and reboots the members, while a client writes. It then installs keel on a new host from that
repository, after a killed dpkg. No member is rebooted while another member is down."""

from concurrent.futures import ThreadPoolExecutor

from netns.images import build, sources
from netns.machines.lab import Lab
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.scenarios.apt_repository import OWNER, PACKAGES, installed, publishing, url_of
from netns.steps import etcdcluster, mesh
from netns.steps.laptop import PLAY_SECONDS, Laptop
from netns.steps.packaging import apt
from netns.steps.writer import Writer

NAME = "ansible_upgrade"
LINK = "5ms,0ms,0%"
HEAVY = True
MEMBERS = 4
IMAGE = sources.PREVIOUS.image

A, B, C, D = names(4)
VOTERS = (A, B, C)
KEY = "/root/keel.asc"
# The package's script kills dpkg once. apt then refuses to work, as after a power cut.
KILLED_DPKG = """
mkdir -p /run/trap/DEBIAN
cd /run/trap/DEBIAN
printf '%s\\n' 'Package: trap' 'Version: 1' 'Architecture: all' 'Description: x' >control
printf '%s\\n' '#!/bin/sh' 'if mkdir /run/trapped; then kill -KILL $PPID; fi' >postinst
chmod 755 . postinst
dpkg-deb --build /run/trap /run/trap.deb
dpkg --install /run/trap.deb || true
apt-get install -y trap 2>&1 | grep 'dpkg was interrupted'
"""


def run(lab: Lab, report: Report) -> None:
    laptop = Laptop(lab, report)
    for step in (prepare, upgrade, reboot, refuse_reboot, add_host):
        step(laptop)


def write_inventory(laptop: Laptop, *hosts: Name) -> None:
    laptop.write_inventory(
        {name: laptop.host(name, public=True) for name in hosts},
        keel_repository=url_of(laptop.lab, "keel"),
        keel_repository_key=KEY,
    )


def prepare(laptop: Laptop) -> None:
    """d serves the repository, and has no keel. The mirror has a newer etcd."""
    lab, built = laptop.lab, build.packages()
    assert built
    mesh.join_all(lab, VOTERS)
    laptop.prepare(*VOTERS, D, layers=["newer"])
    apt(lab, D, "purge", *PACKAGES)
    with publishing(lab) as publisher:
        publisher.publish(laptop.report, OWNER, *built.glob("*.deb"))
        laptop.path(KEY).write_text((publisher.directory / "keel.asc").read_text())
    write_inventory(laptop, *VOTERS)


def etcd_version(lab: Lab, name: Name) -> str:
    return str(etcdcluster.query(lab, name, "endpoint", "status")[0]["Status"]["version"])


def upgrade(laptop: Laptop) -> None:
    lab, report = laptop.lab, laptop.report
    old_etcd = etcd_version(lab, A)
    etcdcluster.wait_for_voters(lab, VOTERS)
    lab.exec(A, ["keel", "mesh", "etcd", "leader", A])  # The first host must be upgraded last.
    writer = Writer(lab, A)
    laptop.play("upgrade")
    for name in VOTERS:
        keel, etcd = installed(lab, name), etcd_version(lab, name)
        is_new = keel != sources.PREVIOUS.version and etcd != old_etcd
        report.expect(is_new, f"{name} runs keel {keel} and etcd {etcd}")
    writer.judge(report, VOTERS)
    report.expect(not laptop.play("upgrade").changed, "a second run changes nothing")
    dead = laptop.play("upgrade", check=False, keel_repository=url_of(lab, "gone"))
    has_stopped = dead.status != 0 and "cannot read the source of keel" in dead.output
    report.expect(has_stopped, "an upgrade stops if keel's own source is dead")


def reboot(laptop: Laptop) -> None:
    """A container that reboots only exits, so this function starts it again."""
    lab, report = laptop.lab, laptop.report
    rebooted = []
    with ThreadPoolExecutor(1) as pool:
        playing = pool.submit(laptop.play, "reboot")

        def has_ended() -> bool:
            for name in VOTERS:
                if not lab.running(name):
                    serves = all(etcdcluster.is_voter(lab, one) for one in VOTERS if one != name)
                    rebooted.append((name, serves))
                    lab.start(name)
                    laptop.connect()
            return playing.done()

        lab.wait(has_ended, PLAY_SECONDS, "the playbook to end")
        playing.result()
    expected = [(name, True) for name in VOTERS]
    report.expect(rebooted == expected, f"each member rebooted while the others served: {rebooted}")
    etcdcluster.expect_one_cluster(lab, report, VOTERS, "rebooted")


def refuse_reboot(laptop: Laptop) -> None:
    laptop.lab.kill(C)
    played = laptop.play("reboot", check=False, keel_wait="5s")
    has_stopped = played.status != 0 and "c to be up" in played.output and not played.changed
    laptop.report.expect(has_stopped, "no member is rebooted while c is down")
    laptop.lab.start(C)


def add_host(laptop: Laptop) -> None:
    laptop.lab.exec(D, ["sh", "-ec", KILLED_DPKG])
    write_inventory(laptop, *VOTERS, D)
    laptop.play("mesh", "--limit", "d")
    etcdcluster.expect_one_cluster(laptop.lab, laptop.report, (*VOTERS, D), "grown")
