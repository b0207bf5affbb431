"""Containers of podman on c, and of Docker and Compose on b, follow docs/network.md.

b and c are behind NAT, and reach each other through a. The containers reach every member, write to
etcd before and after a new root, and lose no commit when PostgreSQL's primary dies. An unlisted
bridge and the LAN gain nothing from the engines' rules.
"""

from __future__ import annotations

import subprocess
from functools import partial

from netns.machines.appliance import within
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Family, Name, Nat, names
from netns.scenario import Report
from netns.steps import bridges, engines, etcdcluster, etcdoptions, postgresql, tunnels
from netns.steps.bridges import PORT, PUBLISHED_PORT, RANGE, Place
from netns.steps.engines import Container
from netns.steps.laptop import Laptop

A, B, C = EVERYONE = names(3)

NAME = "container_engines"
LINK = "5ms,0ms,0%"
FAMILY = Family.IPV4
NAT = {B: Nat.RANDOM, C: Nat.RANDOM}
IMAGE = "engines"

PODMAN, DOCKER, COMPOSE = CONTAINERS = (
    Container(C, "podman0", engine="podman", name="myapp"),
    Container(B, "docker0", engine="docker", name="myapp"),
    Container(B, "shop0", engine="docker", name="shop", published_port=8081),
)
PASSWORD = "lab"
FROM_HOST = f"{postgresql.LOCAL_PORT} dbname=app user=app password={PASSWORD}"
OPEN_PORT = 8082
"""The container on the unlisted bridge publishes this port at all addresses of its member."""
ETCD_PORT, DATABASE_PORT = 2379, 5000


def run(lab: Lab, report: Report) -> None:
    form_mesh(lab, report)
    set_up_database(lab, report)
    start_containers(lab, report)
    every_member(lab, report)
    outsiders(lab, report)
    new_root(lab, report)
    failover(lab, report)
    changed_names(lab, report)
    both_engines(lab, report)


def form_mesh(lab: Lab, report: Report) -> None:
    for name in EVERYONE:
        etcdoptions.write(lab, name, "election_ms: 1500")
    tunnels.join_through_first(lab, EVERYONE).expect_path(report, B, C, A)
    etcdcluster.wait_for_voters(lab, EVERYONE)
    for name in EVERYONE:
        listed = [one.bridge for one in CONTAINERS if one.appliance == name]
        bridges.configure(lab, name, RANGE, listed)


def set_up_database(lab: Lab, report: Report) -> None:
    """Patroni, etcdctl and psql use names that have both kinds of addresses."""
    laptop = Laptop(lab, report)
    laptop.prepare(*EVERYONE, layers=postgresql.LAYERS)
    hosts = {name: laptop.host(name) for name in EVERYONE}
    hosts[B]["postgresql_local_bridges"] = {"docker0": "172.17.0.1/16", "shop0": "172.28.0.1/24"}
    laptop.write_inventory(
        hosts,
        postgresql_users=[{"name": "app", "password": PASSWORD}],
        postgresql_databases=[{"name": "app", "owner": "app"}],
    )
    laptop.play("postgresql")
    table = "create table commits (writer text, number integer)"
    target = f"{postgresql.connection()} dbname=app user=app password={PASSWORD}"
    postgresql.sql(lab, C, table, target=target)
    for name in EVERYONE:
        bridges.expect_writes(lab, report, Place(C), f"{name}.keel")


def start_containers(lab: Lab, report: Report) -> None:
    engines.prepare_podman(lab, C)
    lab.put(C, "/etc/containers/systemd/myapp.container", engines.example(lab, C, "[Container]"))
    engines.type_example(lab, C, "systemctl start myapp")
    engines.prepare_docker(lab, B)
    lab.put(B, "/root/compose.yaml", engines.example(lab, B, "services:"))
    for text in ("systemctl edit", "docker run", "docker compose up"):
        engines.type_example(lab, B, text)
    rules = lab.exec(B, ["iptables", "--list-rules", "FORWARD"]).stdout
    report.expect("-P FORWARD DROP" in rules, "Docker has set the policy of FORWARD to DROP")


def every_member(lab: Lab, report: Report) -> None:
    for name in EVERYONE:
        bridges.serve(lab, Place(name))
    for container in CONTAINERS:
        own = bridges.address(lab, container.appliance)
        for name in EVERYONE:
            bridges.expect_reaches(lab, report, container, f"{name}.keel", own)
            if name != container.appliance:
                expect_published(lab, report, Place(name), container)
        expect_etcd(lab, report, container)
    expect_published(lab, report, PODMAN, DOCKER)
    expect_published(lab, report, COMPOSE, PODMAN)
    for source, target in ((Place(C), PODMAN), (Place(B), DOCKER), (DOCKER, COMPOSE)):
        wait_until_open(lab, source, f"{target.appliance}.keel", target.published_port)
    report.note("a published port also answers its own member and another container there")
    tunnels.Tunnels(lab, EVERYONE).expect_path(report, B, C, A)


def outsiders(lab: Lab, report: Report) -> None:
    arrivals = tunnels.Counter(lab, A, "outsiders", f"tcp dport {PORT} tcp flags syn")
    for container in (PODMAN, DOCKER):
        name = container.appliance
        own = bridges.address(lab, name)
        closed = [(bridges.address(lab, A), PORT)]
        closed += [(own, port) for port in (PORT, ETCD_PORT, PUBLISHED_PORT, OPEN_PORT)]
        local = lab.machine(name).node.private

        other = start_on_unlisted_bridge(lab, name, container.engine)
        wait_until_open(lab, other, local, PORT)
        reached = [target for target in closed if bridges.connects(lab, other, *target)]
        report.expect(not reached, f"{other} reaches {local}, and in the mesh {reached}")

        subprocess.run(on_lan(lab, name, "ip", "route", "add", RANGE, "via", local), check=True)
        is_open = partial(lan_connects, lab, name, local, OPEN_PORT)
        lab.wait(is_open, PATIENCE_SECONDS, f"the LAN to reach {local}:{OPEN_PORT}")
        closed += [(local, port) for port in (ETCD_PORT, PUBLISHED_PORT, DATABASE_PORT)]
        reached = [target for target in closed if lan_connects(lab, name, *target)]
        report.expect(not reached, f"{name}'s LAN reaches the open port, and besides {reached}")

        is_reached = bridges.connects(lab, Place(A), own, OPEN_PORT)
        report.expect(not is_reached, f"a cannot reach the published port of {other}")
        lab.exec(name, [other.engine, "rm", "--force", other.name])
    report.expect(arrivals.packets() == 0, "no packet of an outsider has arrived on a")
    wait_until_open(lab, PODMAN, "a.keel", PORT)
    report.expect(arrivals.packets() > 0, "the same counter sees a listed bridge")


def start_on_unlisted_bridge(lab: Lab, name: Name, engine: str) -> Container:
    lab.exec(name, [engine, "network", "create", "other"])
    options = ["--detach", "--name=other", "--network=other", f"--publish={OPEN_PORT}:{PORT}"]
    lab.exec(name, [engine, "run", *options, engines.IMAGE])
    return Container(name, "an unlisted bridge", engine=engine, name="other")


def on_lan(lab: Lab, name: Name, *argv: str) -> list[str]:
    """Return the command that runs `argv` on the member's router, its neighbor on the LAN."""
    machine = lab.machine(name)
    return within(machine.anchor_pid, ["ip", "netns", "exec", machine.node.namespace, *argv])


def lan_connects(lab: Lab, name: Name, host: str, port: int) -> bool:
    argv = on_lan(lab, name, "timeout", "1.5", "bash", "-c", f": < /dev/tcp/{host}/{port}")
    return subprocess.run(argv, capture_output=True, check=False).returncode == 0


def new_root(lab: Lab, report: Report) -> None:
    """keel renews the credentials. Unlike after a monthly renewal, the old files are useless."""
    started = {container: container.started_at(lab) for container in CONTAINERS}
    for step, wanted in (("start", "switched"), ("drop-old", "idle")):
        phase = etcdcluster.rotate(lab, A, step, "--follow")["phase"]
        report.expect(phase == wanted, f"the rotation is in the phase {phase}")
    for name in EVERYONE:  # Finish the restarts for the last change of ca.pem.
        lab.exec(name, etcdcluster.TEND)
    for container, before in started.items():
        expect_etcd(lab, report, container)
        expect_published(lab, report, Place(A), container)
        report.expect(container.started_at(lab) != before, f"keel has restarted {container}")


def failover(lab: Lab, report: Report) -> None:
    """The primary loses power twice, so each engine has one failover and one boot."""
    for primary in (B, C):
        postgresql.switch_over(lab, EVERYONE, primary)
        writers = {one: start_writer(lab, one) for one in CONTAINERS if one.appliance != primary}
        lab.kill(primary)
        postgresql.wait_for_primary(lab, [name for name in EVERYONE if name != primary])
        for container, writer in writers.items():
            writer.wait_for_commit()
            writer.stop()
            writer.target = FROM_HOST  # Docker masquerades the host at a bridge's address.
            lost, pause = writer.lost(writer.name), writer.longest_pause()
            commits = f"{len(writer.acknowledged)} commits, paused {pause:.0f} s, lost {lost}"
            report.expect(not lost, f"{primary} has died. {container}: {commits}")
            expect_etcd(lab, report, container)
        lab.start(primary)
        for container in CONTAINERS:
            if container.appliance == primary:
                expect_published(lab, report, Place(A), container)
                expect_etcd(lab, report, container)


def start_writer(lab: Lab, container: Container) -> postgresql.Writer:
    target = f"{engines.database_url(container)}?password={PASSWORD}"
    writer = postgresql.Writer(lab, container.appliance, target=target, runner=container.command())
    lab.wait(lambda: len(writer.acknowledged) >= 20, PATIENCE_SECONDS, f"commits from {container}")
    return writer


def changed_names(lab: Lab, report: Report) -> None:
    """a gives up its IPv4 address."""
    line = f"{bridges.address(lab, A)} a.keel"

    def has_line(container: Container) -> bool:
        return line in lab.exec(container.appliance, container.command("cat", "/etc/hosts")).stdout

    report.expect(all(map(has_line, CONTAINERS)), f"each container has the line `{line}`")
    bridges.configure(lab, A, None)
    lab.wait(lambda: not any(map(has_line, CONTAINERS)), PATIENCE_SECONDS, "that line to go")
    report.note("the running containers see keel's change of /etc/hosts")


def both_engines(lab: Lab, report: Report) -> None:
    """Docker's policy blocks podman's bridge on b, until the manual's rules are added."""
    beside = Container(B, "podman0", engine="podman", name="beside", published_port=OPEN_PORT)
    bridges.configure(lab, B, RANGE, [DOCKER.bridge, COMPOSE.bridge, beside.bridge])
    engines.prepare_podman(lab, B)
    options = ["--detach", f"--name={beside.name}", f"--publish={OPEN_PORT}:{PORT}"]
    lab.exec(B, ["podman", "run", *options, engines.IMAGE])
    target = (bridges.address(lab, C), PODMAN.published_port)
    report.expect(not bridges.connects(lab, beside, *target), f"Docker blocks {beside}")
    engines.type_example(lab, B, "DOCKER-USER")
    wait_until_open(lab, beside, *target)
    expect_published(lab, report, Place(C), beside)


def expect_etcd(lab: Lab, report: Report, container: Container) -> None:
    command = container.command("sh", "-ec", engines.example(lab, A, "put greeting"))
    put = partial(lab.exec, container.appliance, command, check=False)
    lab.wait(lambda: put().stdout == "OK\n", PATIENCE_SECONDS, f"{container} to write to etcd")
    report.note(f"{container} writes to etcd")


def expect_published(lab: Lab, report: Report, source: Place, target: Container) -> None:
    host, seen_as = f"{target.appliance}.keel", bridges.address(lab, source.appliance)
    bridges.expect_reaches(lab, report, source, host, seen_as, target.published_port)


def wait_until_open(lab: Lab, source: Place, host: str, port: int) -> None:
    is_open = partial(bridges.connects, lab, source, host, port)
    lab.wait(is_open, PATIENCE_SECONDS, f"{source} to reach {host}:{port}")
