"""Runs apt on an appliance, and shows what the packages have done there."""

from __future__ import annotations

import subprocess
import tempfile
from pathlib import Path

from netns.images import build
from netns.machines.lab import Lab
from netns.network.topology import Name
from netns.steps.repository import APT_SECONDS

MASK = "/etc/systemd/system/etcd.service"
HIGHER = "9:1"
HIGHER_DEBS = ("/srv/keel.deb", "/srv/keel-overlay-etcd.deb")


def put_higher_version(lab: Lab, name: Name) -> None:
    """Create the files HIGHER_DEBS on the appliance."""
    with tempfile.TemporaryDirectory() as scratch:
        for deb in _raised(Path(scratch)):
            lab.put(name, f"/srv/{deb.name}", deb.read_bytes())


def _raised(scratch: Path) -> list[Path]:
    """Repack the checkout's packages with a higher version and another drop-in."""
    made = []
    debs = build.packages()
    for package in ("keel", "keel-overlay-etcd"):
        (deb,) = (debs or scratch).glob(f"{package}_*.deb")
        tree, target = scratch / package, scratch / f"{package}.deb"
        subprocess.run(["dpkg-deb", "-R", deb, tree], check=True)
        control = tree / "DEBIAN" / "control"
        version = deb.name.split("_")[1]
        control.write_text(control.read_text().replace(version, HIGHER))
        drop_in = tree / "usr/lib/systemd/system/etcd.service.d/10-keel.conf"
        if drop_in.exists():
            drop_in.write_text(drop_in.read_text() + "# higher\n")
        subprocess.run(
            ["dpkg-deb", "--root-owner-group", "-Znone", "-b", tree, target],
            check=True,
            capture_output=True,
        )
        made.append(target)
    return made


def apt(lab: Lab, name: Name, verb: str, *packages: str) -> str:
    """Run apt-get, and return its output, including that of the maintainer scripts."""
    argv = ["env", "DEBIAN_FRONTEND=noninteractive", "apt-get", verb, "-q", "-y"]
    done = lab.exec(name, [*argv, "--no-install-recommends", *packages], timeout=APT_SECONDS)
    return done.stdout + done.stderr


def active(lab: Lab, name: Name, unit: str) -> bool:
    return lab.exec(name, ["systemctl", "is-active", "-q", unit], check=False).returncode == 0


def pid(lab: Lab, name: Name, unit: str) -> int:
    return int(lab.exec(name, ["systemctl", "show", "-P", "MainPID", unit]).stdout)


def there(lab: Lab, name: Name, path: str) -> bool:
    return lab.exec(name, ["test", "-e", path], check=False).returncode == 0


def starts(lab: Lab, name: Name) -> int:
    """Count the starts of etcd that the guard has allowed."""
    return lab.journal(name, "-u", "etcd", "-o", "cat").count("etcd may start")
