"""Refuses commands on a member that systemd has not booted, as in a rescue system's chroot.

systemctl ignores most requests there and reports success, so a flow would act on false facts.
"""

from keel.cli.parser import Invocation
from keel.ports import Host
from keel.results.errors import Refused

PERMITTED = frozenset({"keel mesh etcd backup list", "keel mesh log", "keel mesh trust list"})
"""These commands need only this node's files."""


def check(call: Invocation, host: Host) -> None:
    is_member = host.files.exists(host.paths.genesis)
    if is_member and call.path not in PERMITTED and not host.machine.runs_systemd():
        raise Refused(
            "no-systemd",
            "systemd is not running here, as in a rescue system's chroot",
            "boot this system, and run the command there. If it cannot boot, copy /var/lib/keel and"
            " /var/lib/keel-etcd to a safe place: they have this node's keys, its snapshots and"
            " etcd's data. If the cluster has lost its data, run `keel mesh etcd restore"
            " keel-etcd/data/member/snap/db --without-checksum --dry-run` on a voter",
        )
