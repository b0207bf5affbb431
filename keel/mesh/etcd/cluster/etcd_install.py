"""Installs etcd's packages with apt, and completes an installation that was interrupted.

Invariants:
(I1) Debian's package never restarts etcd: dpkg runs with systemctl in offline mode.
(I2) Ctrl-C and a lost terminal take effect only after dpkg has finished. They stop the wait for
     dpkg's lock and the download at once.
(I3) A package that was held is held again, even if apt fails. The installation clears a hold, so
     the holds are saved first. After a kill or a power cut, the next run restores them.
"""

import re
from collections.abc import Sequence
from pathlib import Path

from keel.mesh.node import store
from keel.ports import Host, attempts
from keel.results.errors import Refused, after_change
from keel.values.record_types import StateRecord

PACKAGES = ("etcd-server", "etcd-client")
APT_SECONDS = 3600.0  # Long enough to download 20 MB over a bad link.
LOCK_SECONDS = 600.0  # Long enough for a run of unattended-upgrades.
OFFLINE = ("env", "SYSTEMD_OFFLINE=1", "DEBIAN_FRONTEND=noninteractive")
UPGRADE = ("install", "--only-upgrade", "--allow-change-held-packages")
UNATTENDED = (
    *("-q", "-y", "-o", "Dpkg::Options::=--force-confold"),
    *("-o", "DPkg::Lock::Timeout=60"),  # Another apt may start just after `wait_for_lock`.
)
CONFIGURE = ("dpkg", "--force-confold", "--configure", "--pending")


class Installing(StateRecord, frozen=True, kw_only=True):
    """The content of installing.json, which exists while dpkg may be running."""

    held: tuple[str, ...]


def offered(host: Host, packages: Sequence[str]) -> str:
    """Return the version of etcd-server that apt would install, or "" if there is none."""
    output = host.proc.run(("apt-get", *UPGRADE, "-s", *packages)).stdout.decode(errors="replace")
    match = re.search(r"^Inst etcd-server [^(]*\(([^ )]+)", output, re.MULTILINE)
    return match[1] if match else ""


def wait_for_lock(host: Host) -> None:
    """Wait until no other program is installing packages."""
    for _ in attempts(host.clock, LOCK_SECONDS, pause=1.0):
        if not host.machine.dpkg_is_locked():
            return
        host.console.waiting("Waiting for another apt or dpkg to finish")
    raise Refused(
        "upgrade-dpkg-locked",
        f"another program has held the lock of dpkg for {LOCK_SECONDS / 60:.0f} minutes",
        "find the program with `lslocks`. Run this command again when the program has finished",
    )


def is_unfinished(host: Host) -> bool:
    """Whether keel or another program was interrupted while it installed etcd."""
    return host.files.exists(_record_path(host)) or _is_broken(host)


def install(host: Host, packages: Sequence[str], version: str) -> None:
    """Install the packages, which have this version, without restarting etcd."""
    wait_for_lock(host)
    # apt refuses to run while dpkg's journal has entries, whichever package they concern.
    if is_unfinished(host) or host.files.names(host.paths.root / "var/lib/dpkg/updates"):
        host.console.waiting("Completing an interrupted run of dpkg")
        _run_dpkg(host, CONFIGURE, check=False)  # A package that is half unpacked needs apt.
    again = ("--reinstall",) if _is_broken(host) else ()
    arguments = (*UPGRADE, *UNATTENDED, *again, *packages)
    host.console.waiting(f"Downloading etcd {version} with apt")
    download = ("apt-get", "--download-only", *arguments)
    host.proc.run(download, timeout_seconds=APT_SECONDS, with_proxy=True)
    host.console.waiting(f"Installing etcd {version}. Ctrl-C takes effect afterwards")
    _run_dpkg(host, ("apt-get", *arguments))
    _require_complete(host)


@after_change()
def _require_complete(host: Host) -> None:
    """apt may skip a reinstallation for which it has no package file."""
    if _is_broken(host):
        raise Refused(
            "upgrade-half-installed",
            "the packages of etcd are only partly installed, and apt has not completed them",
            "run `apt-get update`, and run this command again. If the interrupted command named"
            " package files, name those files again",
        )


def _run_dpkg(host: Host, argv: Sequence[str], *, check: bool = True) -> None:
    """Run dpkg, or a program that runs dpkg (I1, I2, I3). apt's hooks may need the proxy."""
    path = _record_path(host)
    holds = host.proc.run(("apt-mark", "showhold", *PACKAGES)).stdout.decode().split()
    if (earlier := store.load_optional(host, Installing, path)) is not None:
        holds += earlier.held
    held = tuple(package for package in PACKAGES if package in holds)
    with host.proc.uninterrupted():
        host.save(path, Installing(held=held))
        try:
            host.proc.run(
                (*OFFLINE, *argv), timeout_seconds=APT_SECONDS, check=check, with_proxy=True
            )
        finally:
            if held:
                host.proc.run(("apt-mark", "hold", *held))
            host.units.reload_configuration()
            host.files.remove(path)


def _is_broken(host: Host) -> bool:
    """Whether dpkg has begun to install one of etcd's packages, and has not finished."""
    query = ("dpkg-query", "--show", "--showformat=${db:Status-Status}\\n", *PACKAGES)
    states = host.proc.run(query, check=False).stdout.decode(errors="replace").split()
    return not {"installed", "not-installed", "config-files"}.issuperset(states)


def _record_path(host: Host) -> Path:
    return host.paths.etcd / "installing.json"
