"""Runs containers with Debian's podman and Docker, by the commands of docs/network.md.

The appliances need the image `engines`. The containers' image is made from an appliance's files,
including psycopg2, which Patroni has brought.

An appliance has no keyrings, no cgroup controllers, and no nested overlay file system,
so the engines run without those. Their networks have the default settings.
"""

from __future__ import annotations

import json
import re
from dataclasses import dataclass
from pathlib import Path

from netns.images.image import FOR_ROOTLESS
from netns.images.sources import CHECKOUT
from netns.machines.lab import Lab
from netns.network.topology import Name
from netns.steps import bridges, manual, repository

MANUAL = CHECKOUT / "docs/network.md"
IMAGE = "localhost/app"

PODMAN_FILES = {
    "/etc/containers/containers.conf": '[containers]\nkeyring = false\ncgroups = "disabled"\n',
    "/etc/containers/storage.conf": (
        '[storage]\ndriver = "vfs"\n'
        'runroot = "/run/containers/storage"\ngraphroot = "/var/lib/containers/storage"\n'
    ),
    "/etc/containers/systemd/container.d/lab.conf": "[Container]\nCgroupsMode=disabled\n",
}
RUNTIME = "/usr/local/bin/lab-crun"
# Docker has no settings for these two options of its runtime.
RUNTIME_SCRIPT = """\
#!/bin/sh
for word; do
    shift
    set -- "$@" "$word"
    [ "$word" != create ] || set -- "$@" --no-new-keyring
done
exec crun --cgroup-manager=disabled "$@"
"""
DOCKER_SETTINGS = {
    "storage-driver": "vfs",
    "exec-opts": ["native.cgroupdriver=cgroupfs"],
    "runtimes": {"lab": {"path": RUNTIME}},
    "default-runtime": "lab",
}
ROOTLESS = "/usr/local/bin/rootless-podman"
ROOTLESS_SCRIPT = """\
#!/bin/sh
cd /home/tenant
exec runuser -u tenant -- env XDG_RUNTIME_DIR=/run/tenant podman "$@"
"""
# An appliance has no logind, and only root may open its TUN device. A user namespace may mount proc
# and sysfs only if the appliance has a mount of each that hides no file.
ROOTLESS_SETUP = """
useradd --create-home tenant
install -d -o tenant -m 700 /run/tenant
umount --lazy /dev/net/tun && rm /dev/net/tun && mknod -m 666 /dev/net/tun c 10 200
install -d -m 700 /run/whole /run/whole/proc /run/whole/sys
mount -t proc proc /run/whole/proc
mount -t sysfs -o ro sysfs /run/whole/sys
"""
# $1 engine, $2 the image's command, $3 its name. The server is PID 1, and so ignores SIGTERM.
IMPORT = r"""
programs=$(echo /bin/{sh,bash,cat,curl,etcdctl,timeout} /usr/bin/python3)
modules=$(echo /usr/lib/python3.*/ /usr/lib/python3/dist-packages/psycopg2)
libraries=$(ldd $programs $(find $modules -name '*.so') | grep -oP '\s\K/\S+' | sort -u)
tar -ch --hard-dereference $programs $modules $libraries /srv/*.py /etc/nsswitch.conf |
    $1 import --change "CMD $2" --change 'STOPSIGNAL SIGKILL' - $3
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Container(bridges.Place):
    engine: str
    name: str
    published_port: int = bridges.PUBLISHED_PORT

    def command(self, *argv: str) -> list[str]:
        return [self.engine, "exec", "--interactive", self.name, *argv]

    def started_at(self, lab: Lab) -> str:
        argv = [self.engine, "inspect", "--format={{.State.StartedAt}}", self.name]
        return lab.exec(self.appliance, argv).stdout


def prepare_podman(lab: Lab, name: Name) -> None:
    for path, text in PODMAN_FILES.items():
        lab.put(name, path, text)
    _import_image(lab, name, "podman")


def prepare_rootless_podman(lab: Lab, name: Name) -> None:
    """The appliance needs `prepare_podman`, and a repository with the layer `clients`."""
    repository.install(lab, name, *FOR_ROOTLESS)
    lab.put(name, ROOTLESS, ROOTLESS_SCRIPT, mode=0o755)
    lab.exec(name, ["sh", "-ec", ROOTLESS_SETUP])
    _import_image(lab, name, ROOTLESS)


def prepare_docker(lab: Lab, name: Name) -> None:
    lab.put(name, RUNTIME, RUNTIME_SCRIPT, mode=0o755)
    lab.put(name, "/etc/docker/daemon.json", json.dumps(DOCKER_SETTINGS))
    lab.exec(name, ["systemctl", "enable", "--now", "docker"])
    _import_image(lab, name, "docker")


def _import_image(lab: Lab, name: Name, engine: str) -> None:
    server = f"/srv/{bridges.SERVER.name}"
    lab.put(name, server, bridges.SERVER.read_text())
    command = json.dumps(["/usr/bin/python3", server, str(bridges.PORT)])
    lab.exec(name, ["bash", "-euc", IMPORT, "import", engine, command, IMAGE])


def example(lab: Lab, name: Name, text: str, page: Path = MANUAL) -> str:
    """Return the manual's only block that has this text, filled in for this member."""
    blocks = re.findall(r"^```\w*\n(.*?)^```$", manual.read(page), re.MULTILINE | re.DOTALL)
    (block,) = (str(block) for block in blocks if text in block)
    return block.replace("IMAGE", IMAGE).replace("ADDRESS", bridges.address(lab, name))


def type_example(lab: Lab, name: Name, text: str, page: Path = MANUAL) -> None:
    """Type the commands of that block in /root."""
    lab.exec(name, ["env", "--chdir=/root", "sh", "-ec", example(lab, name, text, page)])


def database_url(container: Container) -> str:
    """Return the manual's connection to PostgreSQL for the container's bridge."""
    (url,) = re.findall(rf"`{container.bridge}` \| `(postgresql://\S+)`", manual.read(MANUAL))
    return str(url)
