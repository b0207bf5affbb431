"""Tests the lab's real disks and memory limits. Requires root. Run `make lab-test`."""

import os
import signal
import subprocess
from collections.abc import Iterator

import pytest

from netns.machines import memory_limit
from netns.machines.lab import Lab
from netns.machines.process import SHORT_PATIENCE_SECONDS, output
from netns.machines.real_disk import NotOnImage, is_on_image
from netns.network.topology import Name, names

A, B, C = names(3)
ATTEMPTS = 5


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with Lab(f"disk-{os.getpid()}") as found:
        found.up(members=3, base="bare")
        found.limit_memory(A, 128)
        found.use_real_disk(B, "xfs")
        found.kill(C)
        found.start(A, B)
        yield found


def blocked_writer(lab: Lab, name: Name) -> subprocess.Popen[str]:
    writer = lab.popen(name, ["touch", "/root/blocked"])
    with pytest.raises(subprocess.TimeoutExpired):
        writer.wait(2)
    return writer


@pytest.mark.parametrize("name", [A, B])
def test_a_power_cut_loses_only_unsynced_data(lab: Lab, name: Name) -> None:
    for attempt in range(ATTEMPTS):  # A `sync` anywhere on this machine saves both files.
        kept, lost = f"/root/kept{attempt}", f"/root/lost{attempt}"
        lab.exec(name, ["sh", "-ec", f"echo 1 > {kept}; sync {kept} /root; echo 2 > {lost}"])
        lab.kill(name)
        lab.start(name)
        found = lab.exec(name, ["cat", kept, lost], check=False).stdout
        if found != "1\n2\n":
            break
    assert found == "1\n"


def test_a_reboot_loses_nothing(lab: Lab) -> None:
    lab.exec(B, ["sh", "-c", "echo 1 > /root/unsynced"])
    lab.reboot(B)
    assert lab.exec(B, ["cat", "/root/unsynced"]).stdout == "1\n"


def test_a_write_to_a_hanging_disk_ends_when_the_disk_resumes(lab: Lab) -> None:
    with lab.hanging_disk(A):
        writer = blocked_writer(lab, A)
        lab.exec(B, ["touch", "/root/other"])
    writer.communicate(timeout=SHORT_PATIENCE_SECONDS)
    assert writer.returncode == 0


def test_a_power_cut_ends_a_hang(lab: Lab) -> None:
    with lab.hanging_disk(B):
        writer = blocked_writer(lab, B)
        lab.kill(B)
        lab.start(B)
    writer.communicate(timeout=SHORT_PATIENCE_SECONDS)


def test_only_an_appliances_own_image_gets_an_ioctl(lab: Lab) -> None:
    with pytest.raises(NotOnImage):
        lab.machine(C).real_disk.freeze()
    descriptor = os.open(lab.machine(A).disk, os.O_RDONLY)
    try:
        assert is_on_image(descriptor, lab.machine(A).real_disk.image)
        assert not is_on_image(descriptor, lab.machine(B).real_disk.image)
    finally:
        os.close(descriptor)


def test_the_kernel_kills_a_unit_for_its_memory_but_not_for_its_files(lab: Lab) -> None:
    fill = ["systemd-run", "--wait", "dd", "if=/dev/zero"]
    lab.exec(A, [*fill, "of=/root/large", "bs=1M", "count=200", "oflag=dsync"])
    assert lab.machine(A).memory_kills() == 0
    greedy = [*fill, "of=/dev/null", "bs=200M", "count=1"]
    assert lab.exec(A, greedy, check=False).returncode != 0
    assert lab.machine(A).memory_kills() > 0
    lab.exec(B, greedy)


def test_commands_and_sandboxed_units_see_the_limit(lab: Lab) -> None:
    show = ["head", "-n", "1", "/proc/meminfo"]
    for prefix in ([], ["systemd-run", "--pipe", "--property=ProtectProc=invisible"]):
        assert lab.exec(A, [*prefix, *show]).stdout == "MemTotal: 131072 kB\n"


@pytest.mark.parametrize("has_anchor_died", [False, True])
def test_down_releases_a_hanging_disk_and_the_limit(has_anchor_died: bool) -> None:
    with Lab(f"hung-{os.getpid()}") as lab:
        lab.up(members=1, base="bare")
        lab.limit_memory(A, 128)
        lab.start(A)
        lab.machine(A).real_disk.freeze()
        writer = blocked_writer(lab, A)
        assert lab.instance in output(["losetup"])
        if has_anchor_died:
            os.kill(lab.state().anchor_pid, signal.SIGKILL)
    writer.communicate(timeout=SHORT_PATIENCE_SECONDS)
    lab.wait(lambda: lab.instance not in output(["losetup"]), SHORT_PATIENCE_SECONDS, "the release")
    assert not list(memory_limit.V1.rglob(f"*{lab.instance}"))
