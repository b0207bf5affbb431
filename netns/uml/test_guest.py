"""Tests how a guest ends. Requires root. Run `make scenarios-kernel`."""

import os
import signal
import subprocess
from functools import partial
from pathlib import Path

import pytest

from netns.images.sources import CHECKOUT
from netns.machines import probe
from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.machines.state import started
from netns.uml import guest, limits

pytestmark = pytest.mark.skipif(
    not limits.needs_guest(probe.observe()), reason="this machine needs no guest"
)

HANG = ["sh", "-c", "echo hanging; while :; do :; done"]
"""The loop makes no system call, so the guest's clock stands still."""


def descendants(pid: int) -> list[int]:
    children = map(int, Path(f"/proc/{pid}/task/{pid}/children").read_text().split())
    return [one for child in children for one in (child, *descendants(child))]


def test_an_exception_in_the_guest_is_a_failure(capfd: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(guest.GuestFailed, match="without a result"):
        guest.call(partial(int, "nonsense"))
    assert "ValueError: invalid literal" in capfd.readouterr().out


def test_the_host_ends_a_guest_that_hangs() -> None:
    with pytest.raises(guest.GuestFailed, match="time limit is 5 s"):
        guest.call(partial(subprocess.call, HANG), seconds=5)


@pytest.mark.parametrize("ending", [signal.SIGTERM, signal.SIGKILL])
def test_no_process_outlives_the_caller(ending: signal.Signals, tmp_path: Path) -> None:
    argv = [str(CHECKOUT / "netns/inguest"), *HANG]
    environment = os.environ | {"TMPDIR": str(tmp_path)}
    with subprocess.Popen(argv, env=environment, stdout=subprocess.PIPE, text=True) as caller:
        try:
            assert caller.stdout
            assert caller.stdout.readline() == "hanging\n"
            _sandbox, _shell, *processes = descendants(caller.pid)
        finally:
            caller.send_signal(ending)
    assert processes
    Lab().wait(lambda: not any(map(started, processes)), PATIENCE_SECONDS, "the guest to end")
