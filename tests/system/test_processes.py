"""keel.system.processes, on real programs."""

import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from keel.results.errors import DeadlinePassed, Internal, ProcFailed
from keel.system.processes import MAX_OUTPUT_BYTES, NOT_EXECUTABLE, NOT_FOUND, Programs
from tests.cases import cases


@pytest.fixture
def programs():
    return Programs()


def _shell(text):
    return ["sh", "-c", text]


def test_the_proxy_variables_are_passed_only_on_request(programs, monkeypatch):
    monkeypatch.setenv("http_proxy", "http://127.0.0.1:9")
    monkeypatch.setenv("no_proxy", ".keel")
    monkeypatch.setenv("OTHER", "set")
    show = _shell("echo $http_proxy $no_proxy $OTHER")
    assert programs.run(show).stdout == b"\n"
    assert programs.run(show, with_proxy=True).stdout == b"http://127.0.0.1:9 .keel\n"


@pytest.mark.parametrize("start", ["http://me:s3cret", "me:s3cret", "socks5h://me:p@:/s3cret"])
def test_the_password_of_a_proxy_is_neither_traced_nor_quoted(monkeypatch, start):
    monkeypatch.setenv("http_proxy", f"{start}@127.0.0.1:9")
    traced = []
    with pytest.raises(ProcFailed) as caught:
        Programs(traced.append).run(_shell("echo $http_proxy >&2; exit 1"), with_proxy=True)
    assert caught.value.summary().endswith("me:***@127.0.0.1:9")
    assert "s3cret" not in f"{traced} {caught.value.stderr_tail} {caught.value.remedy()}"


def test_output_and_status_come_back(programs):
    done = programs.run(_shell("echo out; echo err >&2; exit 3"), check=False)
    assert (done.returncode, done.stdout, done.stderr) == (3, b"out\n", b"err\n")


def test_the_environment_is_clean(programs, monkeypatch):
    monkeypatch.setenv("HTTPS_PROXY", "http://proxy.invalid")
    said = programs.run(["env"]).stdout.decode().splitlines()
    assert sorted(said) == [
        "LANG=C.UTF-8",
        "LC_ALL=C.UTF-8",
        "PATH=/usr/sbin:/usr/bin:/sbin:/bin",
        "SYSTEMCTL_SKIP_SYSV=1",
    ]


def test_stdin_is_empty_unless_given(programs):
    assert programs.run(["cat"]).stdout == b""
    assert programs.run(["cat"], stdin=b"x" * 300_000).stdout == b"x" * 300_000


def test_a_program_that_does_not_read_its_stdin_is_no_failure(programs):
    assert programs.run(["true"], stdin=b"x" * 300_000).returncode == 0


@cases(
    "argv, returncode, summary",
    {
        "status": (["false"], 1, "false failed with exit status 1"),
        "stderr": (_shell("echo first >&2; echo last words >&2; exit 2"), 2, "last words"),
        "signal": (_shell("kill -TERM $$"), -15, "signal 15"),
        "not found": (["no-such-program-here"], NOT_FOUND, "not found"),
        "not executable": (["/etc"], NOT_EXECUTABLE, "ermission denied"),
    },
)
def test_a_failure_says_how_the_program_ended(programs, argv, returncode, summary):
    with pytest.raises(ProcFailed) as caught:
        programs.run(argv)
    assert caught.value.returncode == returncode
    assert summary in caught.value.summary()


def test_a_program_that_times_out_is_killed_with_its_children(programs, tmp_path):
    before = time.monotonic()
    with pytest.raises(DeadlinePassed):
        programs.run(
            _shell(f"sleep 60 & echo $! >{tmp_path}/pid; wait"), timeout_seconds=3, check=False
        )
    assert time.monotonic() - before < 10
    child = int((tmp_path / "pid").read_text())
    assert not _runs(child)


def test_a_background_child_neither_blocks_nor_survives(programs, tmp_path):
    done = programs.run(_shell(f"sleep 60 & echo $! >{tmp_path}/pid; echo said"))
    assert done.stdout == b"said\n"
    assert not _runs(int((tmp_path / "pid").read_text()))


def test_output_is_bounded(programs):
    done = programs.run(_shell(f"head -c {MAX_OUTPUT_BYTES + 100_000} /dev/zero"))
    assert len(done.stdout) == MAX_OUTPUT_BYTES


@pytest.mark.parametrize("argv", ["true", []], ids=["a string", "nothing"])
def test_only_a_nonempty_list_of_arguments_is_accepted(programs, argv):
    with pytest.raises(Internal):
        programs.run(argv)


def test_a_logged_command_can_be_pasted_and_hides_stdin():
    told = []
    programs = Programs(told.append)
    programs.run(["cat", "-", "/dev/null", "--"], stdin=b"secret")
    programs.run(["echo", "two words"])
    assert told == ["+ cat - /dev/null -- < (hidden)", "+ echo 'two words'"]


def _runs(pid):
    """Return whether the process is still alive a moment after it was killed."""
    for _ in range(100):
        try:
            os.kill(pid, 0)
            state = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[0]
        except (ProcessLookupError, FileNotFoundError):
            return False
        if state == "Z":
            return False
        time.sleep(0.01)
    return True


@pytest.mark.parametrize("interruption", [signal.SIGINT, signal.SIGHUP, signal.SIGTERM])
def test_a_signal_takes_effect_after_an_uninterrupted_program(tmp_path, interruption):
    script = f"kill -{interruption.value} $PPID; sleep 0.2; touch {tmp_path}/finished"
    code = f"""
import signal
from keel.system.processes import Programs
signal.signal({interruption.value}, signal.SIG_DFL)  # The test's own parent may ignore the signal.
with Programs().uninterrupted():
    Programs().run({_shell(script)})
"""
    assert subprocess.run([sys.executable, "-c", code], check=False).returncode == -interruption
    assert (tmp_path / "finished").exists()
