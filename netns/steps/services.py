"""A declared web service on the appliances, its clients, and what its name leads to."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Collection, Sequence
from functools import partial
from pathlib import Path

from netns import inside
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name
from netns.scenario import Report
from netns.steps import etcdcluster

NAME = "shop.service.keel"
PORT = 8080
SPEC = "/etc/keel/spec.yaml"
KEYS = "/skydns/keel/service/shop/"
CLIENT_LOG = "/var/log/client"
UNIT = """\
[Service]
DynamicUser=yes
ExecStart=/usr/bin/python3 -IS /usr/local/lib/shop.py {address} {port}
[Install]
WantedBy=multi-user.target
"""
"""The unit has no Restart=, so a crash lasts."""


def _source(program: str) -> str:
    return (Path(inside.__file__).parent / program).read_text()


def install(
    lab: Lab, name: Name, unit: str = "shop", address: str = "::", port: int = PORT
) -> None:
    """Install the program, and start it."""
    lab.put(name, "/usr/local/lib/shop.py", _source("shop.py"))
    lab.put(name, f"/etc/systemd/system/{unit}.service", UNIT.format(address=address, port=port))
    lab.exec(name, ["systemctl", "enable", "--now", unit])


def declare(lab: Lab, name: Name, **services: dict[str, object]) -> str:
    """Replace the section `services`, apply the spec, and return what that command has printed."""
    edit = f"(sed '/^services:/d' {SPEC}; cat) >{SPEC}.new; mv {SPEC}.new {SPEC}"
    script = f"umask 027; {edit}; keel spec apply 2>&1"
    section = f"services: {json.dumps(services)}\n" if services else ""
    return lab.exec(name, ["sh", "-euc", script], input=section).stdout


def resolved(lab: Lab, on: Name, host_name: str = NAME) -> set[str]:
    lines = lab.exec(on, ["getent", "-s", "files", "ahosts", host_name], check=False).stdout
    return {line.split()[0] for line in lines.splitlines()}


def expect_name(
    lab: Lab, report: Report, clients: Sequence[Name], addresses: Collection[str], what: str
) -> None:
    def holds() -> bool:
        return all(resolved(lab, name) == set(addresses) for name in clients)

    report.note(f"{what}, after {lab.wait(holds, PATIENCE_SECONDS, what):.1f} s")


def expect_keys(lab: Lab, report: Report, on: Name, members: Collection[str], what: str) -> None:
    def holds() -> bool:
        return set(etcdcluster.get_all(lab, on, KEYS)) == {KEYS + member for member in members}

    report.note(f"{what}, after {lab.wait(holds, PATIENCE_SECONDS, what):.1f} s")


def start_client(lab: Lab, name: Name) -> None:
    lab.put(name, "/usr/local/lib/name_client.py", _source("name_client.py"))
    output = f"--property=StandardOutput=truncate:{CLIENT_LOG}"
    program = ["python3", "-IS", "/usr/local/lib/name_client.py", NAME, str(PORT)]
    lab.exec(name, ["systemd-run", "--unit=client", output, *program])
    has_line = partial(lab.exec, name, ["test", "-s", CLIENT_LOG], check=False)
    lab.wait(lambda: has_line().returncode == 0, PATIENCE_SECONDS, f"the first request on {name}")


def expect_no_failure(lab: Lab, report: Report, clients: Sequence[Name], during: str) -> None:
    logs = (lab.exec(name, ["cat", CLIENT_LOG]).stdout.splitlines() for name in clients)
    results = Counter(line for log in logs for line in log)
    is_clean = all(line.startswith("ok ") for line in results)
    report.expect(is_clean, f"no request has failed during {during}: {dict(results)}")
