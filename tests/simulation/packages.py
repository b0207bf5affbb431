"""A security update of etcd for the simulated machines."""

from functools import partial

REVISION = "4+deb13u1"


def offer_update(node):
    node.machine.candidate = f"{node.machine.etcd}-{REVISION}"
    node.proc.answers["apt-get", "install"] = partial(_simulate, node.machine)
    node.proc.answers["env",] = partial(_install, node.machine)


def _simulate(machine, call):
    installed = machine.installed_version("etcd-server")
    if installed == machine.candidate:
        return b"etcd-server is already the newest version\n"
    return f"Inst etcd-server [{installed}] ({machine.candidate} Debian:stable [amd64])\n".encode()


def _install(machine, call):
    machine.revision = REVISION
    return b""
