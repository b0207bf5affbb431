"""Containers of podman on c, and of Docker and Compose on b, follow docs/network.md.

b and c are behind NAT, and reach each other through a. The containers reach every member, write to
etcd before and after a new root, and lose no commit when PostgreSQL's primary dies. An unlisted
bridge and the LAN gain nothing from the engines' rules. The status reports a renamed bridge, and a
network inside the IPv4 range. HAProxy, nginx, wget and Python on a reach the containers through ufw
and firewalld, also after a reboot.
"""

from __future__ import annotations

import subprocess
from functools import partial

from netns.machines.appliance import within
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Family, Name, Nat, names
from netns.scenario import Report
from netns.steps import (
    bridges,
    container_firewalls,
    diagnosis,
    engines,
    etcdcluster,
    etcdoptions,
    hints,
    postgresql,
    repository,
    tunnels,
    web_clients,
)
from netns.steps.bridges import PORT, PUBLISHED_PORT, RANGE, Place, wait_until_open
from netns.steps.engines import Container
from netns.steps.laptop import Laptop

A, B, C = EVERYONE = names(3)

NAME = "container_engines"
LINK = "5ms,0ms,0%"
HEAVY = True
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
HOSTS = ("cat", "/etc/hosts")
TIMED_OUT = 124  # the exit status of timeout(1)
BLOG = f"""\
services:
  web: {{image: {engines.IMAGE}, container_name: blog, ports: ["{OPEN_PORT}:{PORT}"]}}
"""
"""A project whose bridge has no fixed name."""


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
    make_room(lab)
    wrong_bridge_names(lab, report)
    network_inside_the_range(lab, report)
    rootless(lab, report)
    firewalls(lab, report)


def form_mesh(lab: Lab, report: Report) -> None:
    for name in EVERYONE:
        etcdoptions.write(lab, name, "election_ms: 1500")
    tunnels.join_through_first(lab, EVERYONE).expect_path(report, B, C, A)
    etcdcluster.wait_for_voters(lab, EVERYONE)
    for name in EVERYONE:
        bridges.configure(lab, name, RANGE, listed_on(name))


def listed_on(name: Name) -> list[str]:
    return [one.bridge for one in CONTAINERS if one.appliance == name]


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
    for text in ("docker run", "docker compose up"):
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
        wait_until_open(lab, source, bridges.ipv4_name(target.appliance), target.published_port)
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
        status = from_lan(lab, name, own, PORT)
        report.expect(status == TIMED_OUT, f"keel does not answer the LAN: exit status {status}")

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
    return from_lan(lab, name, host, port) == 0


def from_lan(lab: Lab, name: Name, host: str, port: int) -> int:
    """Return the exit status of an attempt to connect."""
    argv = on_lan(lab, name, "timeout", "1.5", "bash", "-c", f": < /dev/tcp/{host}/{port}")
    return subprocess.run(argv, capture_output=True, check=False).returncode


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
    """a gives up its IPv4 address. It gets the address back after an edit of b's /etc/hosts."""
    line = f"{bridges.address(lab, A)} a.keel"

    def has_line(container: Container) -> bool:
        return line in lab.exec(container.appliance, container.command(*HOSTS)).stdout

    report.expect(all(map(has_line, CONTAINERS)), f"each container has the line `{line}`")
    bridges.configure(lab, A, None)
    lab.wait(lambda: not any(map(has_line, CONTAINERS)), PATIENCE_SECONDS, "that line to go")
    report.note("the running containers see keel's change of /etc/hosts")
    lab.exec(B, ["sed", "-i", "1i # edited", "/etc/hosts"])
    bridges.configure(lab, A, RANGE)
    lab.wait(lambda: line in lab.exec(B, HOSTS).stdout, PATIENCE_SECONDS, "that line to return")
    report.expect(not has_line(DOCKER), f"{DOCKER} has the replaced file")
    lab.exec(B, ["docker", "restart", DOCKER.name, COMPOSE.name])
    report.expect(has_line(DOCKER), "a restart gives the container the new file")
    own_name = ["python3", "-c", "import socket; socket.gethostbyname(socket.gethostname())"]
    options = ["--rm", "--volume=/etc/hosts:/etc/hosts:ro", "--hostname=b"]
    lab.exec(B, ["docker", "run", *options, engines.IMAGE, *own_name])
    report.note("with the host's name, a container resolves its own name")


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
    lab.exec(B, ["podman", "rm", "--force", beside.name])


def make_room(lab: Lab) -> None:
    """The remaining steps need other packages, and no database."""
    for name in EVERYONE:
        lab.exec(name, ["systemctl", "disable", "--now", "patroni", "postgresql-port"])
        repository.offer(lab, name, web_clients.LAYER, *container_firewalls.LAYERS)


def wrong_bridge_names(lab: Lab, report: Report) -> None:
    """Compose renames a listed bridge. Later, the operator mistypes the name of another."""
    lab.put(B, "/root/blog/compose.yaml", BLOG)
    old = start_blog(lab)
    bridges.configure(lab, B, RANGE, [*listed_on(B), old.bridge])
    wait_until_open(lab, old, bridges.address(lab, A), PORT)
    diagnosis.expect_results(lab, report, B, bridges="unknown")  # Docker filters the packets.
    compose_blog(lab, "down")
    new = start_blog(lab)
    warning = hints.expect_raised(lab, report, B, "bridge-missing")
    expect_rule(lab, report, "bridge-missing", new.bridge)
    bridges.expect_refused(lab, report, new, bridges.address(lab, A), PORT)
    bridges.expect_refused(lab, report, Place(A), bridges.ipv4_name(B), OPEN_PORT)
    bridges.edit_spec(lab, B, RANGE, [*listed_on(B), new.bridge])
    warning.type("keel spec apply")
    warning.expect_cleared()
    expect_published(lab, report, Place(A), new)
    compose_blog(lab, "down")

    bridges.configure(lab, B, RANGE, ["Docker0", COMPOSE.bridge])
    warning = hints.expect_raised(lab, report, B, "bridge-missing")
    bridges.expect_refused(lab, report, DOCKER, bridges.address(lab, A), PORT)
    bridges.configure(lab, B, RANGE, listed_on(B))
    warning.expect_cleared()


def compose_blog(lab: Lab, *words: str) -> None:
    lab.exec(B, ["docker", "compose", "--project-directory=/root/blog", *words])


def start_blog(lab: Lab) -> Container:
    compose_blog(lab, "up", "--detach")
    network = lab.exec(B, ["docker", "network", "inspect", "--format={{.Id}}", "blog_default"])
    bridge = f"br-{network.stdout[:12]}"
    return Container(B, bridge, engine="docker", name="blog", published_port=OPEN_PORT)


def expect_rule(lab: Lab, report: Report, code: str, bridge: str) -> None:
    """The doctor on b names the bridge, and a chain that exists."""
    (finding,) = (one for one in diagnosis.examine(lab, B)["findings"] if one["code"] == code)
    (evidence,) = finding["evidence"]
    report.expect(bridge in evidence, f"doctor: {evidence}")
    lab.exec(B, ["nft", "list", *evidence.split()[1:5]])


def network_inside_the_range(lab: Lab, report: Report) -> None:
    """No member has an address in the last /24, so the network hides no member."""
    options = ["--subnet=10.77.255.0/24", "--opt=com.docker.network.bridge.name=late0"]
    lab.exec(B, ["docker", "network", "create", *options, "late"])
    warning = hints.expect_raised(lab, report, B, "ipv4-overlap")
    report.expect("late" in warning.type("docker network ls"), "the hint finds the network")
    expect_rule(lab, report, "ipv4-overlap", "late0")
    diagnosis.expect_results(lab, report, B, routes="problem")
    bridges.expect_refused(lab, report, Place(B), "10.77.255.2", PORT)
    lab.exec(B, ["docker", "network", "rm", "late"])
    warning.expect_cleared()


def rootless(lab: Lab, report: Report) -> None:
    """c has no other IPv6 address than the one in the mesh."""
    tenant = Container(C, "rootless podman", engine=engines.ROOTLESS, name="tenant")
    engines.prepare_rootless_podman(lab, C)
    lab.exec(C, [tenant.engine, "run", "--detach", f"--name={tenant.name}", engines.IMAGE])
    for host in (etcdcluster.address(lab, A), bridges.ipv4_name(A), bridges.ipv4_name(C)):
        wait_until_open(lab, tenant, host, ETCD_PORT)
        report.note(f"{tenant} reaches {host}")
    bridges.expect_refused(lab, report, tenant, etcdcluster.address(lab, C), ETCD_PORT)
    lab.exec(C, [tenant.engine, "rm", "--force", tenant.name])


def firewalls(lab: Lab, report: Report) -> None:
    """Each engine gets each firewall."""
    web_clients.start_proxies(lab, A)
    for with_ufw, with_firewalld in ((B, C), (C, B)):
        container_firewalls.use_ufw(lab, with_ufw, listed_on(with_ufw))
        container_firewalls.use_firewalld(lab, with_firewalld, listed_on(with_firewalld))
        for name, firewall in ((with_ufw, "ufw"), (with_firewalld, "firewalld")):
            expect_through_firewall(lab, report, name, firewall)
            lab.reboot(name)
            report.note(f"{name} has rebooted")
            expect_through_firewall(lab, report, name, firewall)


def expect_through_firewall(lab: Lab, report: Report, name: Name, firewall: str) -> None:
    running = container_firewalls.running(lab, name)
    report.expect(running == [firewall], f"{name} runs {running}")
    for container in CONTAINERS:
        if container.appliance == name:
            web_clients.expect_served(lab, report, A, container, proxies=container == DOCKER)
            for member in EVERYONE:
                wait_until_open(lab, container, f"{member}.keel", ETCD_PORT)
            report.note(f"{container} reaches every member")


def expect_etcd(lab: Lab, report: Report, container: Container) -> None:
    command = container.command("sh", "-ec", engines.example(lab, A, "put greeting"))
    put = partial(lab.exec, container.appliance, command, check=False)
    lab.wait(lambda: put().stdout == "OK\n", PATIENCE_SECONDS, f"{container} to write to etcd")
    report.note(f"{container} writes to etcd")


def expect_published(lab: Lab, report: Report, source: Place, target: Container) -> None:
    host, seen_as = bridges.ipv4_name(target.appliance), bridges.address(lab, source.appliance)
    bridges.expect_reaches(lab, report, source, host, seen_as, target.published_port)
