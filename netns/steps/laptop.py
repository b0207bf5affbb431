"""The operator's laptop: Debian with ansible-core, age and SSH, and without keel.

    laptop                      appliance b
    to-b 169.254.2.1 ---------- mgmt0 169.254.2.2

Each appliance has its own management link, so SSH depends neither on the underlay nor on another
appliance. The addresses are link-local, which keel never uses as endpoints. Ansible logs in as an
ordinary user, and uses sudo.

    laptop = Laptop(lab, report)
    laptop.prepare(A, B, C)
    laptop.write_inventory({A: laptop.host(A, public=True), B: laptop.host(B), C: laptop.host(C)})
    laptop.play("mesh")
"""

from __future__ import annotations

import json
import re
import shutil
import subprocess
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from netns.images import build, image, sources
from netns.images.sources import CHECKOUT
from netns.machines.appliance import Machine, within
from netns.machines.lab import BOOT_SECONDS, Lab
from netns.machines.process import PATIENCE_SECONDS, run
from netns.network.topology import WIREGUARD_PORT, Name, Node
from netns.scenario import Failed, Report
from netns.steps import repository

NAME = Name("laptop")
MANAGEMENT = "mgmt0"
USER = "admin"
INVENTORY = "/root/inventory.yml"
RECOVERY_KEY = "/root/recovery.key"
SSH_KEY = "/root/.ssh/id_ed25519"
LOG = "/root/ansible.log"
PLAY_SECONDS = 8 * PATIENCE_SECONDS
SHOWN_OUTPUT = 6000

CONFIGURATION = f"""\
[defaults]
inventory = {INVENTORY}
log_path = {LOG}
interpreter_python = /usr/bin/python3
# Ansible's default polls its workers a thousand times a second.
internal_poll_interval = 0.05
timeout = 30

[ssh_connection]
pipelining = true
ssh_args = -o ControlMaster=auto -o ControlPersist=20m -o StrictHostKeyChecking=accept-new
    -o ServerAliveInterval=5 -o ServerAliveCountMax=6
"""

ADD_USER = f"""
id {USER} || useradd --create-home --password '*' {USER}
mkdir -p /home/{USER}/.ssh
cat >/home/{USER}/.ssh/authorized_keys
echo '{USER} ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/{USER}
"""

Variables = Mapping[str, Any]


@dataclass(frozen=True, slots=True, kw_only=True)
class Played:
    """The result of one run of ansible-playbook."""

    status: int
    output: str

    @property
    def changed(self) -> dict[str, int]:
        """The number of tasks that changed something, for each host that has any."""
        recap = re.findall(r"^(\S+) +: ok=\d+ +changed=(\d+)", self.output, flags=re.MULTILINE)
        return {host: int(count) for host, count in recap if int(count)}


class Laptop:
    """Boots the laptop unless it runs, and installs the checkout's collection on it."""

    def __init__(self, lab: Lab, report: Report) -> None:
        self.lab = lab
        self.report = report
        self.machine = Machine(
            node=Node(name=NAME, index=0, addresses=()),
            instance=lab.instance,
            anchor_pid=lab.state().anchor_pid,
        )
        if self.machine.leader() is None:
            self._boot()
        self.install_collection()

    def install_collection(self, release: sources.Release | None = None) -> None:
        """Install the collection of the checkout, or of an earlier release."""
        shutil.rmtree(self.path("/root/ansible"), ignore_errors=True)
        if release:
            sources.unpack_commit(self.path("/root"), release.commit, only="ansible")
        else:
            shutil.copytree(CHECKOUT / "ansible", self.path("/root/ansible"))
        self.exec(["ansible-galaxy", "collection", "install", "--force", "/root/ansible"])

    def path(self, path: str) -> Path:
        """Return the path on this machine of a file on the laptop."""
        return self.machine.disk / "root" / path.lstrip("/")

    def exec(self, argv: Sequence[str]) -> str:
        """Run a command on the laptop, and return its output. Raises Failed."""
        done = run(self.machine.command(argv), timeout=PATIENCE_SECONDS)
        if done.returncode != 0:
            raise Failed(f"laptop: {' '.join(argv)}: {done.stdout}{done.stderr}")
        return done.stdout

    def prepare(self, *appliances: Name, layers: Sequence[str] = ()) -> None:
        """Do what a provider does: give appliances a mirror, and a user with the laptop's key.

        The mirror has keel, its dependencies, and the packages of the image's `layers`.
        """
        for name in appliances:
            repository.offer(self.lab, name, "managed", *layers)
            repository.install(self.lab, name, "sudo")
            self.add_user(name)

    def add_user(self, name: Name) -> None:
        key = self.path(f"{SSH_KEY}.pub").read_text()
        self.lab.exec(name, ["sh", "-ec", ADD_USER], input=key)

    def copy_packages(self) -> list[str]:
        """Copy the checkout's packages to the laptop, and return the value for keel_packages."""
        built = build.packages()
        assert built
        for deb in built.glob("*.deb"):
            shutil.copy(deb, self.path("/root"))
        return [f"~/{deb.name}" for deb in built.glob("*.deb")]

    def host(self, appliance: Name, *, public: bool = False) -> dict[str, Any]:
        """Return the variables of the inventory's host that is this appliance."""
        index = self.lab.machine(appliance).node.index
        endpoints = {"keel_endpoints": [f"{self.lab.address(appliance)}:{WIREGUARD_PORT}"]}
        return {"ansible_host": f"169.254.{index}.2", **(endpoints if public else {})}

    def write_inventory(self, hosts: Mapping[Name, Variables], **variables: Any) -> None:
        """Write the group `keel`, with its hosts and its variables."""
        common = {"ansible_user": USER, "keel_recovery_key": RECOVERY_KEY, **variables}
        self.path(INVENTORY).write_text(json.dumps({"keel": {"hosts": hosts, "vars": common}}))

    def play(
        self,
        playbook: str,
        *options: str,
        check: bool = True,
        keeps_files: bool = False,
        **variables: Any,
    ) -> Played:
        """Run a playbook of the collection, with extra variables. Raises Failed if `check`.

        With `keeps_files`, Ansible leaves every module and its arguments on the host's disk.
        """
        self.connect()
        argv = ["env", "ANSIBLE_KEEP_REMOTE_FILES=1"] if keeps_files else []
        argv += ["ansible-playbook", f"keel.cluster.{playbook}", *options]
        argv += ["--extra-vars", json.dumps(variables)] if variables else []
        self.report.note(f"laptop$ {' '.join(argv)}")
        done = run(self.machine.command(argv), timeout=PLAY_SECONDS)
        played = Played(status=done.returncode, output=done.stdout + done.stderr)
        if check and played.status != 0:
            raise Failed(f"the playbook {playbook} failed:\n{played.output[-SHOWN_OUTPUT:]}")
        self.report.note(f"  exit status {played.status}, changed: {played.changed or 'nothing'}")
        return played

    def connect(self) -> None:
        """Create the missing management links. A link disappears when its appliance loses power."""
        for name in filter(self.lab.running, self.lab.state().members):
            machine = self.lab.machine(name)
            probe = machine.network_command(["ip", "link", "show", MANAGEMENT])
            if run(probe, timeout=PATIENCE_SECONDS).returncode == 0:
                continue
            # The old link stays for as long as a socket keeps the old namespace alive.
            remove = ["ip", "-n", NAME, "link", "delete", f"to-{name}"]
            run(within(machine.anchor_pid, remove), timeout=PATIENCE_SECONDS)
            for argv in wiring(machine.node):
                subprocess.run(within(machine.anchor_pid, argv), check=True)

    def _boot(self) -> None:
        self.machine.mount(image.roots("laptop"))
        self.path("/root/.ansible.cfg").write_text(CONFIGURATION)
        self.machine.add_namespace()
        self.machine.boot()
        self.lab.wait(self.machine.booted, BOOT_SECONDS, "the laptop to boot")
        if not self.path(SSH_KEY).exists():  # The laptop of a snapshot has its key already.
            self.exec(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", SSH_KEY])


def wiring(member: Node) -> list[list[str]]:
    """Return the commands that create an appliance's management link."""
    near, network = f"to-{member.name}", f"169.254.{member.index}"
    laptop, appliance = ["ip", "-n", NAME], ["ip", "-n", member.name]
    return [
        [*laptop, "link", "add", near, "type", "veth", "peer", MANAGEMENT, "netns", member.name],
        [*laptop, "address", "add", f"{network}.1/24", "dev", near, "scope", "link"],
        [*appliance, "address", "add", f"{network}.2/24", "dev", MANAGEMENT, "scope", "link"],
        [*laptop, "link", "set", near, "up"],
        [*appliance, "link", "set", MANAGEMENT, "up"],
    ]
