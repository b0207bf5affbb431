"""make checks the host before it installs anything. Each host is a plain Debian 13 with one fault.

Ubuntu and macOS are only stand-ins: the same tree with their names, and without what they lack.
"""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from netns.images import image, sources
from netns.images.sandbox import run_in_layers

RUN = """
cd /run/source
export KEEL_CACHE=/run/work/cache
{fault}
cp /var/lib/dpkg/status /tmp/installed
${{limited:-}} /run/work/make --jobs=2 {target} > /run/work/said 2>&1 && exit 1
cmp /var/lib/dpkg/status /tmp/installed
"""
NO_SOURCES = "rm /etc/apt/sources.list"
UBUNTU = f"""{NO_SOURCES}
printf 'ID=ubuntu\\nVERSION_ID=24.04\\nPRETTY_NAME="Ubuntu 24.04"\\n' > /etc/os-release"""
MACOS = """
printf '#!/bin/sh\\necho Darwin\\n' > /usr/bin/uname
rm /etc/os-release /usr/bin/apt-get /usr/bin/flock /usr/bin/sha256sum /usr/bin/unshare"""
FAULTS = {
    "runs macOS": MACOS,
    "runs Ubuntu 24.04": UBUNTU,
    "needs Debian 12 or 13": "echo VERSION_ID=11 >> /etc/os-release",
    "requires root": "limited='setpriv --reuid=nobody'",
    "CAP_SYS_ADMIN": "limited='setpriv --bounding-set=-sys_admin,-net_admin'",
    "CAP_NET_ADMIN": "limited='setpriv --bounding-set=-net_admin'",
    "overlay file system": "unset KEEL_CACHE",  # The root is an overlay, as in Docker.
    "no Debian mirror": NO_SOURCES,
    "CAP_MKNOD": "limited='setpriv --bounding-set=-mknod'",
}


def refusal(work: Path, fault: str, target: str) -> str:
    """Return the error. It must have one hint, and nothing may be installed or left behind."""
    work.chmod(0o755)
    shutil.copy("/usr/bin/make", work)
    run_in_layers(
        image.roots("plain"),
        RUN.format(fault=fault, target=target),
        what=f"make {target}",
        binds={sources.CHECKOUT: "/run/source", work: "/run/work"},
    )
    error, hint, from_make = (work / "said").read_text().splitlines()
    assert ": hint: " in hint
    assert from_make.endswith("Error 77")
    assert {path.name for path in work.iterdir()} == {"make", "said"}
    return error


@pytest.mark.parametrize("target", ["demo", "check", "packages"])
@pytest.mark.parametrize("missing", FAULTS)
def test_a_target_names_what_is_missing(tmp_path: Path, missing: str, target: str) -> None:
    assert missing in refusal(tmp_path, FAULTS[missing], target)


@pytest.mark.parametrize("target", ["check-rest", "docs-test", "etcd-test", "lab-test"])
def test_no_python_environment_is_begun_beside_the_check(tmp_path: Path, target: str) -> None:
    assert "no Debian mirror" in refusal(tmp_path, NO_SOURCES, target)


def test_only_appliances_need_the_tun_device(tmp_path: Path) -> None:
    fault = f"mount -t tmpfs tmpfs /dev/net; {NO_SOURCES}"
    assert "/dev/net/tun" in refusal(tmp_path, fault, "demo")
    assert "no Debian mirror" in refusal(tmp_path, fault, "packages")  # That is the last check.


@pytest.mark.parametrize(("missing", "fault"), [("Linux", MACOS), ("Python 3.11", "")])
def test_the_quick_tests_name_what_is_missing(tmp_path: Path, missing: str, fault: str) -> None:
    assert missing in refusal(tmp_path, fault, "test")


def test_a_new_debian_without_apts_indexes_is_accepted(tmp_path: Path) -> None:
    run_in_layers(
        image.roots("plain"),
        "KEEL_CACHE=/run/work/cache /run/source/netns/host --boot",
        what="netns/host",
        binds={sources.CHECKOUT: "/run/source", tmp_path: "/run/work"},
        network=True,
    )
