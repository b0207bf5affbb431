"""Runs Debian's unattended-upgrades, with settings that begin by clearing all others."""

from netns.images.sources import CHECKOUT
from netns.machines.lab import Lab
from netns.network.topology import Name
from netns.scenario import Report
from netns.steps import repository

LAYERS = ("unattended", "newer")
READ_LAST = "/etc/apt/apt.conf"
OWN_SETTINGS = '#clear Unattended-Upgrade;\nUnattended-Upgrade::Origins-Pattern { "site=*"; };\n'
ROLE = CHECKOUT / "ansible/roles/postgresql/files"
ROLE_FILES = {
    "15keel-postgresql": "/etc/apt/apt.conf.d",
    "keel-postgresql.py": "/etc/unattended-upgrades/plugins",
}
DRY_RUN = "unattended-upgrade --dry-run --verbose 2>&1"


def skips_etcd_and_postgresql(lab: Lab, report: Report, name: Name, installation: str) -> None:
    """Both packages of etcd have an update. That of etcd-client shows that the run is not idle."""
    repository.offer(lab, name, *LAYERS)
    repository.install(lab, name, "unattended-upgrades")
    lab.put(name, READ_LAST, OWN_SETTINGS)
    for file, directory in ROLE_FILES.items():
        lab.put(name, f"{directory}/{file}", (ROLE / file).read_text())
    said = lab.exec(name, ["sh", "-c", DRY_RUN], timeout=repository.APT_SECONDS).stdout
    lists = {key: value.split() for key, _, value in (x.partition(":") for x in said.splitlines())}
    planned = lists.get("Packages that will be upgraded")
    report.expect(
        planned == ["etcd-client"],
        f"with {installation}, unattended upgrades skip etcd-server, and take {planned}",
    )
    skipped = lists["Initial blacklist"]
    report.expect({"^patroni$", "^postgresql-[0-9]+$"} <= set(skipped), f"they skip {skipped}")
    lab.exec(name, ["rm", READ_LAST, *(f"{place}/{file}" for file, place in ROLE_FILES.items())])
    left = lab.exec(name, ["find", "/etc", "/usr/share", "-name", "keel*.pyc"]).stdout
    report.expect(not left, f"the plugins leave no bytecode {left}")
    repository.offer(lab, name)
