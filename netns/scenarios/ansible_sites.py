"""The playbooks keep a host out of etcd, also through a replacement. They name the hosts' sites,
and declare their services."""

from typing import Any

from netns.machines.lab import Lab
from netns.network.topology import Family, names
from netns.scenario import Report
from netns.scenarios.ansible_mesh import erase, expect_stop
from netns.steps import etcdcluster, mesh, postgresql, services
from netns.steps.laptop import Laptop

A, B, C, D = EVERYONE = names(4)

NAME = "ansible_sites"
LINK = "5ms,0ms,0%"
HEAVY = True
MEMBERS = 4
FAMILY = Family.IPV4
PACKAGED_SPEC = True


def run(lab: Lab, report: Report) -> None:
    laptop = Laptop(lab, report)
    laptop.prepare(*EVERYONE)
    write_inventory(laptop, keel_etcd=False)
    shown = laptop.play("mesh").output
    expect_voters(laptop, "the first host of the inventory has joined without etcd")
    report.expect("the site rack (c and d) is lost" in shown, "the playbook shows the advice")
    addresses = [etcdcluster.address(lab, name) for name in (C, D)]
    is_named = services.resolved(lab, B, "login.service.keel") == set(addresses)
    report.expect(is_named, "the hosts' service has its name")

    of_voter = laptop.play("mesh", "--limit", D, check=False, keel_etcd=False)
    expect_stop(laptop, of_voter, "d is a member of etcd")

    write_inventory(laptop)
    unchanged = not laptop.play("mesh", "--limit", A).changed
    report.expect(unchanged, "a keeps its mode without the variable")
    erase(laptop, A)
    laptop.play("replace", keel_replace=A)
    expect_voters(laptop, "the new a runs no etcd either")

    laptop.prepare(*EVERYONE, layers=postgresql.LAYERS)
    laptop.play("postgresql")
    postgresql.wait_for_primary(lab, EVERYONE)
    report.note("Patroni also runs on the host without etcd")


def write_inventory(laptop: Laptop, **of_a: Any) -> None:
    hosts = {name: laptop.host(name, public=True) for name in EVERYONE}
    hosts[A] |= of_a
    for name in (C, D):
        hosts[name]["keel_site"] = "rack"
        hosts[name]["keel_services"] = {"login": {"unit": "ssh", "port": 22}}
    laptop.write_inventory(hosts)


def expect_voters(laptop: Laptop, what: str) -> None:
    found = mesh.status(laptop.lab, A)
    voters = [row["name"] for row in found["overview"] if row["etcd_role"] == "voter"]
    laptop.report.expect(voters == [B, C, D] and not found["self"]["capable"], what)
