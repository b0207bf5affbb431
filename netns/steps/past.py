"""A server with a past: what an administrator has done to a Debian that keel then meets.

keel's directories are on a data disk, and /etc/hosts is a link. The server has the sysctl lines and
the umask of the usual hardening guides, needrestart, and old libraries from pip in /usr/local.
Those lines disable IPv6, so the scenario needs `FAMILY = "ipv4"`.
"""

from __future__ import annotations

import subprocess

from netns.images import systems
from netns.machines.appliance import LOGIN_SETTINGS
from netns.machines.lab import Lab
from netns.network.topology import Name

DEVICE = "/mnt/device"
"""Stands for the data disk's device, which a container cannot mount."""
DISK = "/srv/data"
DISK_MEGABYTES = 4096

MOVE = f"""
mkdir -p {DEVICE} {DISK} /var/lib/keel
echo '{DEVICE} {DISK} none bind' >> /etc/fstab
mv /var/lib/keel /var/lib/keel-etcd {DEVICE}
mv /etc/hosts /etc/hosts.local
ln -s hosts.local /etc/hosts
"""
LINK_STATE = f"ln -s ../..{DISK}/keel /var/lib/keel\n"  # The lab can follow a relative link.
LINK_DATA = f"ln -s {DISK}/keel-etcd /var/lib/keel-etcd\n"

# The layouts that the manual allows.
LINKS = LINK_STATE + LINK_DATA
ONLY_DATA_LINKED = f"mv {DEVICE}/keel /var/lib\n{LINK_DATA}"
MOUNTS = f"""
for name in keel keel-etcd; do
    mkdir /var/lib/$name {DEVICE}/$name/lost+found
    echo "{DEVICE}/$name /var/lib/$name none bind" >> /etc/fstab
done
"""

# Only the network's settings belong to an appliance. The others would change this machine.
HARDENING = """\
net.ipv4.ip_forward = 0
net.ipv4.tcp_syncookies = 1
net.ipv4.tcp_rfc1337 = 1
net.ipv4.tcp_timestamps = 0
net.ipv4.icmp_echo_ignore_broadcasts = 1
net.ipv4.icmp_ignore_bogus_error_responses = 1
"""
FOR_INTERFACES = """\
net.ipv4.conf.{0}.rp_filter = 1
net.ipv4.conf.{0}.accept_redirects = 0
net.ipv4.conf.{0}.secure_redirects = 0
net.ipv4.conf.{0}.send_redirects = 0
net.ipv4.conf.{0}.accept_source_route = 0
net.ipv6.conf.{0}.disable_ipv6 = 1
net.ipv6.conf.{0}.forwarding = 0
net.ipv6.conf.{0}.accept_ra = 0
net.ipv6.conf.{0}.accept_redirects = 0
net.ipv6.conf.{0}.accept_source_route = 0
"""


def give(lab: Lab, name: Name, layout: str = LINKS) -> None:
    """Give a past to an appliance, which may already be a member. The appliance is left off."""
    software = systems.past()
    lab.kill(name)
    machine = lab.machine(name)
    root = machine.disk / "root"
    subprocess.run(["cp", "-a", software / "usr", software / "etc", root], check=True)
    subprocess.run(["chroot", root, "sh", "-euc", MOVE + layout], check=True)
    machine.add_file_system(DEVICE, DISK_MEGABYTES)
    lines = HARDENING + FOR_INTERFACES.format("all") + FOR_INTERFACES.format("default")
    lab.put(name, "/etc/sysctl.d/99-hardening.conf", lines)
    lab.put(name, LOGIN_SETTINGS, "umask 077\n")
    lab.put(name, "/etc/needrestart/conf.d/automatic.conf", "$nrconf{restart} = 'a';\n")
