"""Shows whom the database's ports admit, and who can answer on them."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from netns import inside
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name
from netns.scenario import Report
from netns.steps import postgresql
from netns.steps.postgresql import AS_POSTGRES

LISTENER = Path(inside.__file__).parent / "false_database.py"
SERVERS = ("patroni", "postgresql-port")
RESERVATION = "postgresql-reservation"
TABLE = ["nft", "list", "table", "inet", "keel-postgresql"]
PORTS = ("5432", "8008", "5000")
HEARD = "/tmp/heard"
# $1 names a namespace and its link. $2 is the host's address, and $3 is the namespace's.
ATTACH = """
ip netns add $1
ip link add $1 type veth peer eth0 netns $1
ip address add $2/16 dev $1
ip link set $1 up
nsenter --net=/run/netns/$1 sh -ec "
    ip address add $3/16 dev eth0; ip link set eth0 up; ip route add default via $2"
"""
# The route stands for the host's default route.
AS_ROUTER = """
ip route add 10.88.0.0/15 via 192.168.0.2
nsenter --net=/run/netns/lan0 sh -ec "
    ip address add 10.88.0.5/32 dev eth0
    ip route replace default via 192.168.0.1 src 10.88.0.5
    ping -c1 172.17.0.1"
"""
DETACH = "for name; do ip link delete $name; ip netns delete $name; done"


def attach(lab: Lab, name: Name, link: str, network: str) -> None:
    lab.exec(name, ["sh", "-ec", ATTACH, "attach", link, f"{network}.0.1", f"{network}.0.2"])


def reaches(lab: Lab, name: Name, namespace: str, address: str) -> bool:
    argv = ["nsenter", f"--net=/run/netns/{namespace}", "pg_isready", "-h", address, "-p", "5000"]
    return lab.exec(name, [*argv, "--timeout=10"], check=False).returncode == 0


def router(lab: Lab, report: Report, name: Name) -> None:
    """The host has Docker's bridge, and lacks podman's."""
    attach(lab, name, "docker0", "172.17")
    attach(lab, name, "lan0", "192.168")
    lab.exec(name, ["sh", "-ec", AS_ROUTER])
    report.expect(reaches(lab, name, "docker0", "172.17.0.1"), "a container reaches the database")
    is_open = reaches(lab, name, "lan0", "172.17.0.1")
    report.expect(not is_open, "the LAN's router does not, with an address of podman's network")
    lab.exec(name, ["sh", "-ec", DETACH, "detach", "docker0", "lan0"])


def firewall_is_reloaded(lab: Lab, report: Report, name: Name) -> None:
    """The repair's timer is off at first, because it would restore the rules too."""

    def expect_rules_after(*argv: str) -> None:
        lab.exec(name, argv)
        what = f"the reservation after `{' '.join(argv)}`"
        lab.wait(lambda: lab.exec(name, TABLE, check=False).returncode == 0, PATIENCE_SECONDS, what)
        report.note(f"{name} has {what}")

    lab.exec(name, ["systemctl", "stop", "postgresql-repair.timer"])
    for verb in ("start", "reload", "stop"):
        expect_rules_after("systemctl", verb, "nftables")
    lab.exec(name, ["systemctl", "start", "postgresql-repair.timer"])
    expect_rules_after("nft", "flush", "ruleset")


def local_user(lab: Lab, report: Report, name: Name, primary: Name) -> None:
    """The user nobody listens on the ports of a standby whose servers are stopped."""
    # A queue fills with handshakes without cookies, which show the rules that Patroni has the port.
    postgresql.api(lab, name, "patroni")
    with syn_cookies(lab, name):
        answers = bool(postgresql.api(lab, name, "patroni"))
    report.expect(answers, "a running Patroni answers with SYN cookies too")
    with ports_taken(lab, name):
        with syn_cookies(lab, name):
            connect_everywhere(lab, name, primary)
        connect_everywhere(lab, name, primary)
        report.expect(
            not heard(lab, name), "no client reaches a local user on the database's ports"
        )

        lab.exec(name, ["systemctl", "stop", RESERVATION])
        connect_everywhere(lab, name, primary)
        reached = sorted({line.split()[0] for line in heard(lab, name)})
        report.expect(reached == sorted(PORTS), f"without the reservation, clients reach {reached}")
        refuse_clear_text(lab, report, name, primary)
        lab.exec(name, ["systemctl", "start", RESERVATION])


def refuse_clear_text(lab: Lab, report: Report, name: Name, primary: Name) -> None:
    def passwords() -> list[str]:
        return [line for line in heard(lab, name) if " password " in line]

    outputs = {
        "the check": lab.exec(name, ["/etc/keel/checks.d/postgresql-passwords"], check=False),
        "an import": lab.exec(
            primary,
            ["keel-postgresql-import", f"postgresql://postgres@{name}.keel/other"],
            check=False,
        ),
    }
    for client, done in outputs.items():
        text = (done.stdout + done.stderr).strip()
        report.expect("clear" in text and not passwords(), f"{client} sends no password: {text}")
    # This program has the server's environment, as the replication and pg_rewind do.
    program = f"psql -w -h {name}.keel 2>&1 | head -n 1"
    query = f"create temp table said (line text); copy said from program '{program}'; table said"
    text = postgresql.local(lab, primary, query)
    report.expect("cleartext" in text and not passwords(), f"the server sends no password: {text}")
    lab.exec(primary, [*AS_POSTGRES, "psql", "-w", "-h", f"{name}.keel"], check=False)
    report.expect(len(passwords()) == 1, "psql with libpq's defaults does send its password")


@contextmanager
def ports_taken(lab: Lab, name: Name) -> Iterator[None]:
    lab.exec(name, ["systemctl", "stop", *SERVERS])
    unit = ["systemd-run", "--unit=false-database", "--uid=nobody", "--service-type=forking"]
    lab.exec(name, [*unit, "python3", "-c", LISTENER.read_text(), HEARD, *PORTS])
    yield
    lab.exec(name, ["systemctl", "stop", "false-database"])
    lab.exec(name, ["rm", HEARD])
    lab.exec(name, ["systemctl", "start", *SERVERS])


@contextmanager
def syn_cookies(lab: Lab, name: Name) -> Iterator[None]:
    """Let every listener answer as it does with a full queue."""
    lab.exec(name, ["sysctl", "net.ipv4.tcp_syncookies=2"])
    yield
    lab.exec(name, ["sysctl", "net.ipv4.tcp_syncookies=1"])


def connect_everywhere(lab: Lab, name: Name, other: Name) -> None:
    """Connect to each port from its own host, and to the server's ports from another host."""
    remote = [f"{name}.keel:5432", f"{name}.keel:8008"]
    for client, targets in ((name, [*remote, "127.0.0.1:5000", "[::1]:5000"]), (other, remote)):
        argv = ["curl", "--silent", "--parallel", "--parallel-immediate", "--max-time", "3"]
        lab.exec(client, [*argv, *targets], check=False)


def heard(lab: Lab, name: Name) -> list[str]:
    return lab.exec(name, ["cat", HEARD]).stdout.splitlines()
