"""keel.system.machine on this machine's own loopback and disk."""

import os
import socket
from ipaddress import IPv6Address
from pathlib import Path

from keel.mesh.channel.rpc import TIMEOUT_SECONDS
from keel.ports import Completed
from keel.system.clock import SystemClock
from keel.system.machine import TRY_SECONDS, LinuxMachine
from keel.types import LOCALHOST
from tests.cases import cases
from tests.fakes.clock import VirtualClock
from tests.fakes.machine import FakeProc


def gauge(proc=None):
    return LinuxMachine(proc or FakeProc(), SystemClock())


class Impatient(VirtualClock):
    """Every look at it is nearly a whole try later."""

    def monotonic(self):
        self.sleep(TRY_SECONDS - 0.1)
        return super().monotonic()


def test_nobody_is_waited_for_longer_than_a_try_takes():
    """A full backlog answers nothing."""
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


def test_tries_end_with_the_time():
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


def test_where_nothing_can_be_written_nothing_is_said(tmp_path, monkeypatch):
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
def test_the_installed_etcd_says_its_version(said, version):
    proc = FakeProc()
    proc.answers["etcd", "--version"] = said
    assert gauge(proc).etcd_version() == version


class SlowDisk:
    """Between two looks at this clock three seconds pass."""

    def __init__(self):
        self.passed = 0.0

    def now(self):
        raise AssertionError

    def monotonic(self):
        self.passed += 3.0
        return self.passed

    def sleep(self, seconds):
        raise AssertionError(seconds)


def test_a_disk_that_takes_seconds_is_measured_before_who_asked_gives_up(tmp_path):
    """Or it would be taken for a member that does not answer."""
    clock = SlowDisk()
    assert LinuxMachine(FakeProc(), clock).sync_seconds(tmp_path) == 3.0
    assert clock.passed < TIMEOUT_SECONDS / 2
