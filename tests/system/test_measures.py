"""keel.system.machine on this machine's own loopback and disk."""

import os
import socket
from ipaddress import IPv6Address
from pathlib import Path

import pytest

from keel.mesh.channel.rpc import TIMEOUT_SECONDS
from keel.ports import Completed
from keel.system.clock import SystemClock
from keel.system.machine import TRY_SECONDS, LinuxMachine
from keel.values.types import LOCALHOST
from tests.cases import cases
from tests.fakes.clock import VirtualClock
from tests.fakes.machine import FakeProc


def gauge(proc=None):
    return LinuxMachine(proc or FakeProc(), SystemClock())


class Impatient(VirtualClock):
    """A clock that advances by almost one attempt's timeout at every reading."""

    def monotonic(self):
        self.sleep(TRY_SECONDS - 0.1)
        return super().monotonic()


def test_a_connection_attempt_times_out():
    """A listener with a full backlog does not respond."""
    with socket.socket(socket.AF_INET6) as full:
        full.bind(("::1", 0))
        full.listen(0)
        port = full.getsockname()[1]
        kept = []
        for _ in range(4):
            one = socket.socket(socket.AF_INET6, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
            one.connect_ex(("::1", port))
            kept.append(one)
        found = gauge().connect_times([LOCALHOST], port, tries=1, timeout_seconds=60)
        for one in kept:
            one.close()
    assert found == {LOCALHOST: (None,)}


def test_no_attempt_starts_after_the_deadline():
    found = LinuxMachine(FakeProc(), Impatient()).connect_times(
        [IPv6Address("::1")], 1, tries=5, timeout_seconds=0.5
    )
    assert found == {LOCALHOST: ()}


def test_the_disk_is_measured_without_a_trace(tmp_path):
    before = os.stat(tmp_path)
    took = gauge().sync_seconds(tmp_path)
    after = os.stat(tmp_path)
    assert took is not None
    assert list(tmp_path.iterdir()) == []
    assert (before.st_mtime_ns, before.st_ctime_ns) == (after.st_mtime_ns, after.st_ctime_ns)


def test_an_unwritable_disk_gives_no_measurement(tmp_path, monkeypatch):
    assert gauge().sync_seconds(Path("/proc")) is None
    monkeypatch.setattr(os, "fdatasync", lambda _: os.close(-1))  # fails, as on a full disk
    assert gauge().sync_seconds(tmp_path) is None


@cases(
    "said, version",
    {
        "installed": (b"etcd Version: 3.5.16\nGit SHA: x\n", "3.5.16"),
        "says nothing": (b"", None),
        "missing": (Completed(returncode=127, stdout=b"", stderr=b""), None),
    },
)
def test_the_version_of_the_installed_etcd_is_read(said, version):
    proc = FakeProc()
    proc.answers["etcd", "--version"] = said
    assert gauge(proc).etcd_version() == version


class SlowDisk:
    """A clock that advances by three seconds at every reading."""

    def __init__(self):
        self.passed = 0.0

    def now(self):
        raise AssertionError

    def monotonic(self):
        self.passed += 3.0
        return self.passed

    def sleep(self, seconds):
        raise AssertionError(seconds)


def test_a_slow_disk_is_measured_before_the_request_times_out(tmp_path):
    """Otherwise the member would be reported as offline."""
    clock = SlowDisk()
    assert LinuxMachine(FakeProc(), clock).sync_seconds(tmp_path) == 3.0
    assert clock.passed < TIMEOUT_SECONDS / 2


@pytest.mark.parametrize(("limit", "mebibytes"), [(None, 1024), ("max", 1024), (512 << 20, 512)])
def test_the_memory_is_that_of_the_machine_or_of_its_container(tmp_path, limit, mebibytes):
    (tmp_path / "proc").mkdir()
    (tmp_path / "proc/meminfo").write_text("MemTotal:  1048576 kB\nMemFree:  5 kB\n")
    if limit:
        (tmp_path / "sys/fs/cgroup").mkdir(parents=True)
        (tmp_path / "sys/fs/cgroup/memory.max").write_text(f"{limit}\n")
    assert LinuxMachine(FakeProc(), VirtualClock(), root=tmp_path).memory_bytes() == mebibytes << 20
