"""Package versions, with this machine's own dpkg and apt; nothing is installed."""

import subprocess

import pytest

from keel.system.clock import SystemClock
from keel.system.machine import LinuxMachine
from keel.system.processes import Programs

MACHINE = LinuxMachine(Programs(), SystemClock())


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
