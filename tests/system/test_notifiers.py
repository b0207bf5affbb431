"""The monitor's channels as they are: a real web server, a real program, mail's own program."""

import socket
import sys
import threading
import time
from contextlib import contextmanager, nullcontext, suppress
from functools import partial
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from keel.errors import AlertFailed, ProcFailed
from keel.ports import Completed
from keel.system.notifiers import MAIL_SERVER, SENDMAIL, Notifiers
from keel.system.processes import Programs

SINK = """#!/bin/sh
printf '%s\\n' "$@" > {out}.argv
cat > {out}
exit {status}
"""


@contextmanager
def server(status):
    taken: list[tuple[str, bytes]] = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            size = int(self.headers["Content-Length"])
            taken.append((self.headers["Content-Type"], self.rfile.read(size)))
            self.send_response(status)
            self.send_header("Location", "http://127.0.0.1:1/")
            self.send_header("Content-Length", "0")
            self.end_headers()

        def log_message(self, *args):
            pass

    with HTTPServer(("127.0.0.1", 0), Handler) as found:
        thread = threading.Thread(target=found.serve_forever, args=(0.01,), daemon=True)
        thread.start()
        yield f"http://127.0.0.1:{found.server_address[1]}/hook?key=s3cret", taken
        found.shutdown()
        thread.join(10)


def here(argv, *_):
    """No unit of their own: the tests' machine need not run systemd."""
    return argv


def program(scratch, status=0):
    path = scratch / "sink"
    path.write_text(SINK.format(out=scratch / "out", status=status))
    path.chmod(0o755)
    return path


def test_a_webhook_gets_the_document_whatever_the_environment_says(monkeypatch):
    monkeypatch.setenv("http_proxy", "http://127.0.0.1:1/")
    with server(204) as (url, taken):
        Notifiers(Programs()).webhook(url, b'{"a":1}', timeout_seconds=10.0)
    assert taken == [("application/json", b'{"a":1}')]


@pytest.mark.parametrize(
    ("status", "says"),
    [
        (300, "it sends elsewhere, which is not followed: give the URL that it names"),
        (302, "it sends elsewhere, which is not followed: give the URL that it names"),
        (404, "see whether its URL is right"),
        (500, "the fault is on its side"),
    ],
)
def test_a_webhook_that_says_no_did_not_take_it(status, says):
    with server(status) as (url, _), pytest.raises(AlertFailed) as caught:
        Notifiers(Programs()).webhook(url, b"{}", timeout_seconds=10.0)
    assert caught.value.summary() == f"an alert was not taken: it answered {status}: {says}"
    assert "--test" in caught.value.remedy()


@contextmanager
def silent():
    with socket.create_server(("127.0.0.1", 0)) as listening:
        yield f"http://127.0.0.1:{listening.getsockname()[1]}/s3cret"


@contextmanager
def without_tls():
    with server(204) as (url, _):
        yield url.replace("http:", "https:")


@pytest.mark.parametrize(
    ("there", "problem"),
    [
        (nullcontext("http://127.0.0.1:1/s3cret"), "it cannot be reached: see its name and port"),
        (without_tls(), "no TLS with it: this host does not trust its certificate, or it speaks"),
        (silent(), "no answer within 1 s: see whether it runs"),
        (nullcontext("http://a..b/s3cret"), "its URL cannot be asked ("),
        (nullcontext("http://*x/s3cret"), "its URL cannot be asked ("),
        (nullcontext("http://[::1/s3cret"), "its URL cannot be asked ("),
    ],
    ids=["nobody", "no tls", "silence", "empty label", "odd host", "half a bracket"],
)
def test_why_a_webhook_took_nothing_is_said_without_its_secret(there, problem):
    with there as url, pytest.raises(AlertFailed) as caught:
        Notifiers(Programs()).webhook(url, b"{}", timeout_seconds=1.0)
    assert caught.value.problem.startswith(problem)
    assert "s3cret" not in caught.value.problem


def dribble(listener, head):
    """To whoever connects: a byte before each read's time is over, and no end."""
    with suppress(OSError):  # either side closed it
        met, _ = listener.accept()
        met.sendall(head)
        while True:
            met.sendall(b"x")
            time.sleep(0.05)


@contextmanager
def dribbling(head=b""):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=dribble, args=(listener, head), daemon=True).start()
        yield f"http://127.0.0.1:{listener.getsockname()[1]}/s3cret"


def test_who_dribbles_is_given_one_limit_in_all_and_the_others_are_told_at_once():
    found, told = Notifiers(Programs()), threading.Event()
    with dribbling() as url:
        hook = partial(found.webhook, url, b"{}", timeout_seconds=3.0)
        began = time.monotonic()
        ended = found.at_once({"x": hook, "y": hook, "pager": told.set}, timeout_seconds=3.0)
        assert next(ended) == ("pager", None)
        assert time.monotonic() - began < 3.0
        problems = {name: error.problem for name, error in ended if error is not None}
    assert problems == dict.fromkeys("xy", "no answer within 3 s: see whether it runs")
    assert time.monotonic() - began < 6.0


def test_what_comes_with_a_redirect_is_not_read():
    with (
        dribbling(b"HTTP/1.1 302 Found\r\nLocation: /x\r\n\r\n") as url,
        pytest.raises(AlertFailed, match="it sends elsewhere"),
    ):
        Notifiers(Programs()).webhook(url, b"{}", timeout_seconds=10.0)


class Recorded:
    def __init__(self):
        self.argvs: list[list[str]] = []

    def run(self, argv, **_):
        self.argvs.append(list(argv))
        return Completed(returncode=0, stdout=b"", stderr=b"")


def test_programs_run_outside_keels_sandbox_and_what_mail_leaves_behind_goes_on():
    proc = Recorded()
    found = Notifiers(proc)
    found.mail("root@localhost", "subject", "text", timeout_seconds=30.0)
    found.command(["/usr/bin/page", "${m}", "$5"], b"{}", timeout_seconds=30.0)
    mail, command = proc.argvs
    assert mail[0] == command[0] == "systemd-run"
    assert {"--pipe", "--property=RuntimeMaxSec=35"} <= set(mail) & set(command)
    assert set(mail[: mail.index("--")]) - set(command) == {"--property=KillMode=process"}
    assert mail[mail.index("--") :] == ["--", SENDMAIL, "-i", "--", "root@localhost"]
    assert command[command.index("--") :] == ["--", "/usr/bin/page", "$${m}", "$$5"]


def test_a_command_that_fails_did_not_take_it(tmp_path):
    with pytest.raises(AlertFailed, match="ended with status 7"):
        Notifiers(Programs(), launcher=here).command(
            [str(program(tmp_path, 7))], b"", timeout_seconds=10.0
        )


class Missing:
    """systemd-run, of a program that is not there."""

    def __init__(self, returncode, said=""):
        self._failed = ProcFailed(["systemd-run"], returncode, said)

    def run(self, argv, **_):
        raise self._failed


@pytest.mark.parametrize(
    "proc", [Missing(203), Missing(1, "Failed to find executable /x"), Missing(127)]
)
def test_a_program_that_is_not_there_is_told_with_what_to_do(proc):
    found = Notifiers(proc)
    with pytest.raises(AlertFailed) as caught:
        found.mail("root@localhost", "subject", "text", timeout_seconds=1.0)
    assert caught.value.problem == f"{SENDMAIL} is missing or cannot be run: {MAIL_SERVER}"
    with pytest.raises(AlertFailed, match="/x is missing or cannot be run: see the path"):
        found.command(["/x"], b"", timeout_seconds=1.0)


def test_a_command_that_does_not_end_did_not_take_it():
    argv = [sys.executable, "-c", "import time; time.sleep(60)"]
    with pytest.raises(AlertFailed, match="did not end in 0 s"):
        Notifiers(Programs(), launcher=here).command(argv, b"", timeout_seconds=0.3)
