"""Types the commands of "Uninstall" in docs/install.md, and compares a machine with its past."""

from __future__ import annotations

from netns.images.systems import MANUAL
from netns.machines.lab import Lab
from netns.network.topology import Name
from netns.steps.hints import on_terminal
from netns.steps.repository import APT_SECONDS

LEAVE = "keel mesh leave"
LIST = """\
find /etc /home /opt /root /usr /var -path /var/log -prune -o -print
find /etc -type f ! -name '*-' ! -name ld.so.cache -exec md5sum {} +
ip -brief link | cut -d ' ' -f 1
nft list tables
systemctl list-units --state=active,failed --plain --no-legend 'keel*' 'etcd*' | cut -d ' ' -f 1
sysctl net.ipv4.tcp_retries2
"""
"""Files with a final hyphen are the backups that useradd keeps of /etc/passwd and the like."""
OF_THE_SYSTEM = ("/var/cache/", "/var/lib/apt/", "/var/lib/dpkg/", "/var/tmp/systemd-private-")


def inventory(lab: Lab, name: Name) -> set[str]:
    """Return the machine's paths, the hashes of its settings, and the state of its network."""
    lines = lab.exec(name, ["sh", "-euc", LIST]).stdout.splitlines()
    return {line for line in lines if not line.startswith(OF_THE_SYSTEM)}


def follow_manual(lab: Lab, name: Name, *leave_options: str, pip: bool = False) -> list[str]:
    """Type each command, answer its question, and return the output of each."""
    section = MANUAL.read_text().split("## Uninstall\n")[1]
    leave, after_apt, after_pip, *_ = section.split("```\n")[1::2]
    outputs = []
    for command in (leave + (after_pip if pip else after_apt)).splitlines():
        if command == LEAVE:
            outputs.append(on_terminal(lab, name, " ".join((LEAVE, *leave_options)), answer=name))
        else:
            argv = ["env", "DEBIAN_FRONTEND=noninteractive", "sh", "-c", command]
            done = lab.exec(name, argv, input="y\n", timeout=APT_SECONDS)
            outputs.append(done.stdout + done.stderr)
    return outputs
