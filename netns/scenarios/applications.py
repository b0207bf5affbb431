"""kube-apiserver, Vault, Traefik and CoreDNS run with the settings of docs/applications.md. Each
serves new data after a renewal, the leader's death and a new root. A restore has the effects that
the manual describes. Traefik and CoreDNS also follow a declared service. The first run needs
micromamba."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from typing import NamedTuple

from netns import clock
from netns.images import sources
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Family, Name, names
from netns.scenario import Report
from netns.steps import etcdcluster, month, services
from netns.steps.applications import CoreDNS, Kubernetes, Program, Traefik, Vault
from netns.steps.postgresql import move_etcd_leader

NAME = "applications"
LINK = "5ms,0ms,0%"
FAMILY = Family.IPV4

A, B, C = EVERYONE = names(3)
ETCD = ("keel", "mesh", "etcd")
SERVICES_PAGE = sources.CHECKOUT / "docs/services.md"
Data = Mapping[str, int | None]
IN_SNAPSHOT: Data = {"changed": 1, "deleted": 2, "added": None}
AFTER_SNAPSHOT: Data = {"changed": 3, "deleted": None, "added": 4}


class Programs(NamedTuple):
    kubernetes: Kubernetes
    vault: Vault
    traefik: Traefik
    coredns: CoreDNS


def run(lab: Lab, report: Report) -> None:
    programs = Programs(Kubernetes(lab, A), Vault(lab, A), Traefik(lab, A), CoreDNS(lab, A))
    set_up(lab, report, programs)
    renewal(lab, report, programs)
    declared_service(lab, report)
    death_of_the_leader(lab, report, programs)
    new_root(lab, report, programs)
    restore(lab, report, programs)
    certificate_without_restart(lab, report, programs)


def set_up(lab: Lab, report: Report, programs: Programs) -> None:
    for program in programs:
        program.install()
    month.create_mesh(lab, EVERYONE)
    declarations = "".join(program.declaration for program in programs)
    lab.exec(A, ["sh", "-c", f"cat >>{services.SPEC}"], input=f"services:\n{declarations}")
    for program in programs:
        lab.exec(A, clock.shifted(program.credentials_command, month.MADE))
    month.form_cluster(lab, report, EVERYONE)
    for program in programs:
        program.start()
    expect_working(report, programs, "started")


def renewal(lab: Lab, report: Report, programs: Programs) -> None:
    """keel renews all certificates, and restarts every program but Vault."""
    certificates = {one: one.certificate() for one in programs}
    processes = {one: one.process() for one in programs if one is not programs.vault}

    def is_renewed() -> bool:
        lab.exec(A, ["systemctl", "start", "keel-mesh-etcd.service"])
        has_files = all(one.certificate() != old for one, old in certificates.items())
        return has_files and all(one.process() != old for one, old in processes.items())

    with without_restart(report, [programs.vault]):
        month.return_to_today(lab, EVERYONE)
        lab.wait(is_renewed, PATIENCE_SECONDS, "the renewals and their restarts")
        expect_working(report, programs, "renewed")


def declared_service(lab: Lab, report: Report) -> None:
    """The key for Traefik is that of docs/services.md."""
    (line,) = re.findall(r"^ +(traefik/.*)$", SERVICES_PAGE.read_text(), re.MULTILINE)
    key, value = line.split(": ")
    for name in (B, C):
        services.install(lab, name)
        services.declare(lab, name, shop={"port": services.PORT, "keys": {key: value}})
    etcdcluster.put(lab, A, "traefik/http/routers/shop/rule", "Path(`/shop`)")
    etcdcluster.put(lab, A, "traefik/http/routers/shop/service", "shop")

    def are_served(*members: Name) -> bool:
        proxied = lab.exec(A, ["curl", "--silent", *4 * ["127.0.0.1/shop"]], check=False).stdout
        lookup = ["getent", "-s", "dns", "ahostsv6", f"{services.NAME}."]
        found = {line.split()[0] for line in lab.exec(A, lookup, check=False).stdout.splitlines()}
        addresses = {etcdcluster.address(lab, name) for name in members}
        return set(proxied.split()) == set(members) and found == addresses

    lab.wait(partial(are_served, B, C), PATIENCE_SECONDS, "both programs to serve both instances")
    lab.exec(B, ["systemctl", "stop", "shop"])
    lab.exec(A, ["getent", "-s", "dns", "ahostsv6", f"{services.NAME}."])  # It gets a stale answer.
    time.sleep(1)
    report.expect(are_served(C), "when b's program has stopped, Traefik and CoreDNS have only c")
    for name in (B, C):
        services.declare(lab, name)


def death_of_the_leader(lab: Lab, report: Report, programs: Programs) -> None:
    remote = lab.exec(A, ["ss", "-Htnp", "dport = :2379 and not dst [::1]"]).stdout
    roaming = [one.title for one in programs if f'"{one.name}"' in remote]
    report.expect(not roaming, f"no program connects to another member's etcd: {roaming}")
    move_etcd_leader(lab, B)
    active_since = programs.vault.api("GET", "sys/leader")["active_time"]
    with without_restart(report, programs):
        lab.kill(B)
        for program in (programs.coredns, programs.traefik):
            report.expect(program.read("renewed") == 1, f"{program.title} serves known data")
        expect_working(report, programs, "leader-dead")
        lab.start(B)
        etcdcluster.wait_for_voters(lab, EVERYONE)
    now = programs.vault.api("GET", "sys/leader")["active_time"]
    report.expect(now == active_since, f"Vault has held its lock since {active_since}")


def new_root(lab: Lab, report: Report, programs: Programs) -> None:
    """Vault needs one restart by hand. keel restarts the other programs."""
    vault = programs.vault
    phase = etcdcluster.rotate(lab, A, "start", "--follow")["phase"]
    report.expect(phase == "switched", f"the rotation is in the phase {phase}")
    report.expect(not vault.write("old-root", 1), "Vault cannot write until it is restarted")
    vault.restart()
    report.expect(vault.api("GET", "sys/seal-status")["sealed"], "a restart seals Vault")
    vault.unseal()
    expect_working(report, programs, "both-roots")
    with without_restart(report, [vault]):
        phase = etcdcluster.rotate(lab, A, "drop-old", "--follow", "--yes")["phase"]
        report.expect(phase == "idle", "etcd trusts only the new root")
        expect_working(report, programs, "new-root")


def restore(lab: Lab, report: Report, programs: Programs) -> None:
    """All programs keep running. Only Vault does not notice the restore."""
    kubernetes, vault, traefik, coredns = programs
    store_in_all(programs, IN_SNAPSHOT)
    snapshot = json.loads(lab.exec(A, [*ETCD, "backup", "now", "--json"]).stdout)["path"]
    store_in_all(programs, AFTER_SNAPSHOT)
    version = kubernetes.resource_version("changed")
    with without_restart(report, programs):
        report.note(lab.exec(A, [*ETCD, "restore", snapshot]).stdout)
        for program in (kubernetes, traefik, coredns):
            seconds = wait_for_data(program, IN_SNAPSHOT)
            report.note(f"{program.title} serves the snapshot's data after {seconds:.0f} s")
    report.expect(kubernetes.resource_version("changed") > version, "the resourceVersion has risen")
    cached = served(vault, AFTER_SNAPSHOT)
    report.expect(cached == AFTER_SNAPSHOT, f"Vault still serves its cache: {cached}")
    vault.restart()
    vault.unseal()
    found = served(vault, IN_SNAPSHOT)
    report.expect(found == IN_SNAPSHOT, f"after a restart, Vault serves the snapshot: {found}")
    expect_working(report, programs, "restored")


def certificate_without_restart(lab: Lab, report: Report, programs: Programs) -> None:
    """Vault reads its certificate for each connection.

    A renewal cannot show that, because the old certificate stays valid. A revocation can.
    """
    vault = programs.vault
    files = ("--cacert", "/root/old/ca.pem", "--cert", "/root/old/cert.pem")
    probe = ["curl", "--fail", *files, "--key", "/root/old/key.pem", "https://[::1]:2379/version"]

    def is_refused() -> bool:
        return lab.exec(A, probe, check=False).returncode != 0

    lab.exec(A, ["cp", "-r", "/etc/keel/credentials/vault", "/root/old"])
    report.expect(not is_refused(), "etcd accepts the certificate with which Vault has started")
    with without_restart(report, programs):
        lab.exec(A, [*ETCD, "credentials", vault.name, "--revoke"])
        lab.exec(A, vault.credentials_command)
        lab.wait(is_refused, PATIENCE_SECONDS, "etcd to refuse that certificate")
        etcdcluster.restart_around(lab, A, "true")
        expect_working(report, programs, "reconnected")


@contextmanager
def without_restart(report: Report, programs: Sequence[Program]) -> Iterator[None]:
    before = {one.title: one.process() for one in programs}
    yield
    after = {one.title: one.process() for one in programs}
    report.expect(after == before, f"these processes kept running: {before}")


def expect_working(report: Report, programs: Programs, key: str) -> None:
    """Each program must serve a new key, which no cache can have."""
    report.note(f"{key}: writing new data")
    store_in_all(programs, {key: 1})
    report.note(f"{key}: all programs serve the new data")


def store_in_all(programs: Programs, data: Data) -> None:
    with ThreadPoolExecutor(len(programs)) as pool:
        list(pool.map(partial(store, data=data), programs))


def store(program: Program, data: Data) -> None:
    """Write the data, and wait until the program serves it. None deletes a key."""
    for key, value in data.items():
        if value is None:
            program.delete(key)
        else:
            write = partial(program.write, key, value)
            program.lab.wait(write, PATIENCE_SECONDS, f"a write of {key} for {program.title}")
    wait_for_data(program, data)


def wait_for_data(program: Program, data: Data) -> float:
    what = f"{program.title} to serve {data}"
    return program.lab.wait(lambda: served(program, data) == data, PATIENCE_SECONDS, what)


def served(program: Program, keys: Data) -> Data:
    return {key: program.read(key) for key in keys}
