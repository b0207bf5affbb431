"""Package versions, with this machine's own dpkg and apt; nothing is installed."""

import subprocess
import sys
from pathlib import Path

import pytest

from keel.mesh.etcd.cluster.etcd_install import UPGRADE
from keel.mesh.etcd.cluster.etcd_package import find_held_back
from keel.system.clock import SystemClock
from keel.system.machine import LinuxMachine
from keel.system.processes import Programs
from tests.system import apt_kit

MACHINE = LinuxMachine(Programs(), SystemClock())
PIN = Path(__file__).parents[2] / "debian/overlay/apt/preferences"


@pytest.mark.parametrize(
    ("newer", "older"),
    [
        ("3.5.16-4+deb13u1", "3.5.16-4"),
        ("3.5.16-4+deb13u10", "3.5.16-4+deb13u9"),
        ("3.5.30-2", "3.5.30-2~bpo13+1"),
        ("1:3.5.16-1", "3.5.30-2"),
        ("3.5.16-4", ""),
    ],
)
def test_versions_are_compared_as_dpkg_does(newer, older):
    assert MACHINE.is_newer(newer, than=older)
    assert not MACHINE.is_newer(older, than=newer)
    assert not MACHINE.is_newer(newer, than=newer)


def test_a_package_has_an_installed_version_and_a_candidate():
    version = MACHINE.installed_version("dpkg")
    assert f"\nVersion: {version}\n" in subprocess.check_output(["dpkg", "-s", "dpkg"], text=True)
    candidate = MACHINE.candidate_version("dpkg")
    assert candidate == version or MACHINE.is_newer(candidate, than=version)


def test_an_unknown_package_has_no_version_and_no_candidate():
    assert MACHINE.installed_version("keel-no-such-package") == ""
    assert MACHINE.candidate_version("keel-no-such-package") == ""


def test_the_lock_of_dpkg_is_seen_while_another_process_holds_it(tmp_path):
    machine = LinuxMachine(Programs(), SystemClock(), root=tmp_path)
    assert not machine.dpkg_is_locked()
    lock = tmp_path / "var/lib/dpkg/lock-frontend"
    lock.parent.mkdir(parents=True)
    code = f"import fcntl; f = open('{lock}', 'w'); fcntl.lockf(f, fcntl.LOCK_EX); print(); input()"
    argv = [sys.executable, "-u", "-c", code]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout is not None
        holder.stdout.readline()
        assert machine.dpkg_is_locked()
        holder.communicate(b"\n")
    assert not machine.dpkg_is_locked()


class WithVariable(Programs):
    def __init__(self, variable):
        super().__init__()
        self.variable = variable

    def run(self, argv, **options):
        return super().run(["env", self.variable, *argv], **options)


@pytest.mark.parametrize(
    ("installed", "offered", "held_back"),
    [
        ("3.5.30-2", "3.6.14-1", "3.6.14-1"),
        ("3.5.30-2", "3.6.9-1 3.6.14-1+b1 3.6.14-1 3.7.1-1", "3.6.14-1+b1"),
        ("3.5.30-2", "3.4.23-4 3.10.0-1", "3.10.0-1"),
        ("3.6.14-1", "3.5.16-4 3.6.14-1+deb14u1", "3.6.14-1+deb14u1"),
        ("3.6.14-1", "3.6.14-1 3.7.1-1", None),
        ("3.5.16-4", "3.5.16-4 3.6.14-1", None),
        ("3.5.16-4+deb13u1", "3.5.16-4 3.6.14-1", None),
        ("3.5.30-2", "3.5.16-4+deb13u1 3.6.14-1", "3.6.14-1"),
        ("3.5.30-2", "3.5.16-4", None),
        ("3.5.16-4", "", None),
    ],
)
def test_a_version_that_the_packaged_pin_holds_back_is_found(
    tmp_path, installed, offered, held_back
):
    variable = apt_kit.set_up(
        tmp_path,
        installed=[f"etcd-server={installed}"],
        offered=[f"etcd-server={version}" for version in offered.split()],
        preferences=PIN.read_text(),
    )
    programs = WithVariable(variable)
    machine = LinuxMachine(programs, SystemClock())
    assert machine.candidate_version("etcd-server") in (installed, ""), "apt shows no update"
    assert find_held_back(machine, installed) == held_back
    if held_back:  # The hint names the version, which overrides the pin.
        plan = programs.run(["apt-get", *UPGRADE, "-s", f"etcd-server={held_back}"]).stdout
        assert f"Inst etcd-server [{installed}] ({held_back} " in plan.decode()
