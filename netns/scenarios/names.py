"""The members' names work for ssh, curl and etcdctl on every member. The sandboxed sync keeps them
in /etc/hosts while the operator edits, links and mounts that file. The setting, `keel mesh leave`
and the removal of the package each leave the file as it was."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import bridges, etcdcluster, mesh
from netns.steps.packaging import apt

NAME = "names"
LINK = "5ms,0ms,0%"

A, B, C = EVERYONE = names(3)
HOSTS = "/etc/hosts"
SPEC = "/etc/keel/spec.yaml"
PRINTER = "192.0.2.7 printer\n"
KEY = "/root/.ssh/id_ed25519"
SSH = ["ssh", "-o", "StrictHostKeyChecking=no", "-o", "BatchMode=yes"]
CURL = f'{etcdcluster.ENV}exec curl -sS -m 20 --cacert "$ETCDCTL_CACERT" --cert "$newest" "$1"'
ETCDCTL = f"{etcdcluster.ENV}ETCDCTL_ENDPOINTS=$1 exec etcdctl endpoint health"


def run(lab: Lab, report: Report) -> None:
    original = {name: hosts(lab, name) for name in EVERYONE}
    mesh.join_all(lab, EVERYONE)
    report.expect(bool(resolved(lab, C, "a")), "c knows a right after its join")
    expect_names(lab, report, {name: name for name in EVERYONE})
    for name in EVERYONE:
        expect_certified(lab, report, name, "b.keel")
    lab.exec(C, ["sh", "-c", ETCDCTL, "etcdctl", "https://b.keel:2379"])
    report.note("etcdctl on c accepts https://b.keel:2379")
    expect_ssh(lab, report, A, B, appliance=B)
    edited_files(lab, report, original[B])
    setting(lab, report, original[A])
    lab.exec(C, ["keel", "mesh", "leave", "--confirm", C])
    report.expect(hosts(lab, C) == original[C], "leave restores the file of c")
    sync_until(lab, B, lambda: not resolved(lab, B, "c.keel"), "b to forget c")
    apt(lab, B, "remove", "keel-overlay-etcd", "keel")
    report.expect(hosts(lab, B) == original[B] + PRINTER, "apt leaves only the operator's lines")


def hosts(lab: Lab, name: Name) -> str:
    return lab.exec(name, ["cat", HOSTS]).stdout


def resolved(lab: Lab, on: Name, host_name: str) -> set[str]:
    lines = lab.exec(on, ["getent", "ahosts", host_name], check=False).stdout.splitlines()
    return {line.split()[0] for line in lines}


def sync_until(lab: Lab, name: Name, holds: Callable[[], bool], what: str) -> None:
    """Run the sync in its unit, so that it has its sandbox."""

    def synced() -> bool:
        lab.exec(name, ["systemctl", "start", "keel-mesh-sync.service"])
        return holds()

    lab.wait(lambda: holds() or synced(), PATIENCE_SECONDS, what)


def expect_names(lab: Lab, report: Report, machines: Mapping[Name, Name]) -> None:
    """`machines` maps each member's name to its appliance. A member may also have IPv4."""
    addresses = {
        name: {etcdcluster.address(lab, on), bridges.address(lab, on)} - {""}
        for name, on in machines.items()
    }

    def knows_all(on: Name) -> bool:
        wanted = {f"{name}.keel": address for name, address in addresses.items()}
        wanted |= {name: address for name, address in addresses.items() if name != on}
        return all(resolved(lab, on, name) == address for name, address in wanted.items())

    for on in machines.values():
        sync_until(lab, on, partial(knows_all, on), f"{on} to know all names")
        report.note(f"{on} resolves the long and the short names")


def is_certified(lab: Lab, on: Name, host_name: str) -> bool:
    url = f"https://{host_name}:2379/version"
    return "etcdserver" in lab.exec(on, ["sh", "-c", CURL, "curl", url], check=False).stdout


def expect_certified(lab: Lab, report: Report, on: Name, host_name: str) -> None:
    what = f"curl on {on} to accept https://{host_name}:2379"
    took = lab.wait(partial(is_certified, lab, on, host_name), PATIENCE_SECONDS, what)
    report.note(f"curl on {on} accepts https://{host_name}:2379 after {took:.0f} s")


def expect_ssh(lab: Lab, report: Report, on: Name, member: Name, *, appliance: Name) -> None:
    create_key = f"ssh-keygen -q -t ed25519 -N '' -f {KEY}; cat {KEY}.pub"
    public = lab.exec(on, ["sh", "-c", f"mkdir -p /root/.ssh; {create_key}"]).stdout
    lab.put(appliance, "/root/.ssh/authorized_keys", public, mode=0o600)
    reached = lab.exec(on, [*SSH, member, "cat", "/etc/hostname"]).stdout.strip()
    report.expect(reached == appliance, f"`ssh {member}` on {on} reaches the machine {reached}")


def edited_files(lab: Lab, report: Report, original: str) -> None:
    complete = hosts(lab, B)

    def is_repaired(script: str, what: str, wanted: str = complete) -> None:
        lab.exec(B, ["sh", "-euc", script], input=original)
        sync_until(lab, B, lambda: hosts(lab, B) == wanted, f"the block in {what}")
        report.note(f"the sync restores the block in {what}")

    is_repaired("cat > /etc/new; mv /etc/new /etc/hosts", "a file that was replaced")
    is_repaired("cat > /srv/hosts; ln -sf /srv/hosts /etc/hosts", "a linked file")
    report.expect(lab.exec(B, ["readlink", HOSTS]).stdout == "/srv/hosts\n", "the link stays")

    read_only = "cat > /srv/bound; rm /etc/hosts; cp /srv/bound /etc/hosts;"
    lab.exec(B, ["sh", "-euc", f"{read_only} mount -o bind,ro /srv/bound {HOSTS}"], input=original)
    sync_until(lab, B, lambda: "mounted read-only" in lab.journal(B), "b to log the problem")
    report.expect(hosts(lab, B) == original, "a read-only file is logged, and stops no sync")
    is_repaired(f"mount -o remount,bind,rw {HOSTS}", "a bind mount")

    tear = f"umount {HOSTS}; head -n -2 /srv/bound > /etc/new; printf '{PRINTER}' >> /etc/new"
    is_repaired(f"{tear}; mv /etc/new {HOSTS}", "a file with half a block", complete + PRINTER)


def setting(lab: Lab, report: Report, original: str) -> None:
    lab.exec(A, ["sed", "-i", "s/^network:$/&\\n  hosts_file: off/", SPEC])
    lab.exec(A, ["keel", "spec", "apply"])
    report.expect(hosts(lab, A) == original, "network.hosts_file: off restores the file of a")
    lab.exec(A, ["systemctl", "start", "keel-mesh-sync.service"])
    report.expect(hosts(lab, A) == original, "the sync leaves that file alone")
