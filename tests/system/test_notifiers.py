"""The alert channels, against a real web server and real programs."""

import socket
import ssl
import sys
import threading
import time
from contextlib import contextmanager, nullcontext, suppress
from datetime import UTC, datetime
from functools import partial
from http.server import BaseHTTPRequestHandler, HTTPServer
from ipaddress import ip_address

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from keel.ports import Completed
from keel.ports.alerts import News
from keel.results.errors import AlertFailed, ProcFailed
from keel.system.notifiers import MAIL_SERVER, SENDMAIL, Notifiers
from keel.system.processes import Programs
from tests.fakes.machine import FakeProc

SINK = """#!/bin/sh
printf '%s\\n' "$@" > {out}.argv
cat > {out}
exit {status}
"""


@contextmanager
def server(status, context=None):
    taken: list[tuple[str, bytes]] = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            size = int(self.headers["Content-Length"])
            taken.append((self.headers["Content-Type"], self.rfile.read(size)))
            self.send_response(status)
            self.send_header("Location", "http://127.0.0.1:1/")
            self.send_header("Content-Length", "0")
            self.end_headers()

        def do_GET(self):
            taken.append((self.path, b""))
            self.send_response(status)
            self.end_headers()

        def log_message(self, *args):
            pass

    with HTTPServer(("127.0.0.1", 0), Handler) as found:
        if context:
            found.socket = context.wrap_socket(found.socket, server_side=True)
        thread = threading.Thread(target=found.serve_forever, args=(0.01,), daemon=True)
        thread.start()
        yield f"http://127.0.0.1:{found.server_address[1]}/hook?key=s3cret", taken
        found.shutdown()
        thread.join(10)


def here(argv, *_):
    """Run the program without a transient unit, so that the tests do not need systemd."""
    return argv


def program(scratch, status=0):
    path = scratch / "sink"
    path.write_text(SINK.format(out=scratch / "out", status=status))
    path.chmod(0o755)
    return path


def test_a_webhook_gets_the_document_and_ignores_proxy_variables(monkeypatch):
    monkeypatch.setenv("http_proxy", "http://127.0.0.1:1/")
    with server(204) as (url, taken):
        Notifiers(Programs()).webhook(url, b'{"a":1}', timeout_seconds=10.0)
    assert taken == [("application/json", b'{"a":1}')]


@pytest.mark.parametrize(
    ("status", "says"),
    [
        (300, "keel does not follow redirects, so use the final URL"),
        (302, "keel does not follow redirects, so use the final URL"),
        (400, "the server expects another format"),
        (429, "the server limits the rate of requests"),
        (404, "check the URL"),
        (500, "check the server's log"),
    ],
)
def test_an_http_error_or_redirect_fails_the_webhook(status, says):
    with server(status) as (url, _), pytest.raises(AlertFailed) as caught:
        Notifiers(Programs()).webhook(url, b"{}", timeout_seconds=10.0)
    problem = f"the server responded with status {status} ({says})"
    assert caught.value.summary() == f"cannot deliver an alert: {problem}"
    assert "--test" in caught.value.remedy()


def test_a_heartbeat_is_a_get_request_with_the_query_of_the_url():
    with server(200) as (url, taken):
        Notifiers(Programs()).heartbeat(url, timeout_seconds=10.0)
    assert taken == [("/hook?key=s3cret", b"")]


def test_a_python_without_apprise_names_the_package_and_no_argument_has_the_url():
    """The scenario service_checks runs the same program with Debian's Apprise."""

    def without_packages(argv, *_):
        assert "s3cret" not in " ".join(argv)
        return (sys.executable, "-S", *argv[1:])

    notifiers = Notifiers(Programs(), launcher=without_packages)
    with pytest.raises(AlertFailed, match="apt install apprise"):
        notifiers.apprise("json://127.0.0.1:1/s3cret", "a", "b", News.WARNING, timeout_seconds=60.0)


@contextmanager
def silent():
    with socket.create_server(("127.0.0.1", 0)) as listening:
        yield f"http://127.0.0.1:{listening.getsockname()[1]}/s3cret"


@contextmanager
def closed_port():
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        yield f"http://127.0.0.1:{bound.getsockname()[1]}/s3cret"


@contextmanager
def without_tls():
    with server(204) as (url, _):
        yield url.replace("http:", "https:")


@pytest.mark.parametrize(
    ("there", "problem"),
    [
        (closed_port(), "the server is unreachable: connection refused"),
        (without_tls(), "the TLS handshake failed. Check that the server supports TLS on"),
        (silent(), "the delivery timed out after 1 s. Check that the receiver is running"),
        (nullcontext("http://a..b/s3cret"), "the request could not be sent ("),
        (nullcontext("http://*x/s3cret"), "the request could not be sent ("),
        (nullcontext("http://[::1/s3cret"), "the request could not be sent ("),
    ],
    ids=["nobody", "no tls", "silence", "empty label", "odd host", "half a bracket"],
)
def test_a_webhooks_failure_is_explained_without_its_secret(there, problem):
    with there as url, pytest.raises(AlertFailed) as caught:
        Notifiers(Programs()).webhook(url, b"{}", timeout_seconds=1.0)
    assert caught.value.problem.startswith(problem)
    assert "s3cret" not in caught.value.problem


def self_signed():
    key = Ed25519PrivateKey.generate()
    name = x509.Name.from_rfc4514_string("CN=hook")
    validity = datetime(2020, 1, 1, tzinfo=UTC), datetime(2120, 1, 1, tzinfo=UTC)
    signed = x509.CertificateBuilder(name, name, key.public_key(), 1, *validity).sign(key, None)
    private = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    return private + signed.public_bytes(Encoding.PEM)


def test_an_untrusted_certificate_is_named_as_the_cause(tmp_path):
    pem = tmp_path / "server.pem"
    pem.write_bytes(self_signed())
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(pem)
    with context.wrap_socket(socket.create_server(("127.0.0.1", 0)), server_side=True) as listener:
        threading.Thread(target=dribble, args=(listener, b""), daemon=True).start()
        url = f"https://127.0.0.1:{listener.getsockname()[1]}/s3cret"
        with pytest.raises(AlertFailed) as caught:
            Notifiers(Programs()).heartbeat(url, timeout_seconds=60.0)
    assert caught.value.problem.endswith("is not trusted: self-signed certificate")


def with_private_ca(scratch, address):
    """Return a server's context and its CA, which lacks a key usage as with `openssl req`."""
    ca_key, key = Ed25519PrivateKey.generate(), Ed25519PrivateKey.generate()
    issuer, name = map(x509.Name.from_rfc4514_string, ("CN=private", "CN=hook"))
    validity = datetime(2020, 1, 1, tzinfo=UTC), datetime(2120, 1, 1, tzinfo=UTC)
    ca = x509.CertificateBuilder(issuer, issuer, ca_key.public_key(), 1, *validity)
    ca = ca.add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
    leaf = x509.CertificateBuilder(issuer, name, key.public_key(), 2, *validity)
    names = x509.SubjectAlternativeName([x509.IPAddress(ip_address(address))])
    leaf = leaf.add_extension(names, critical=False)
    private = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    (scratch / "ca.pem").write_bytes(ca.sign(ca_key, None).public_bytes(Encoding.PEM))
    (scratch / "hook.pem").write_bytes(private + leaf.sign(ca_key, None).public_bytes(Encoding.PEM))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(scratch / "hook.pem")
    return context, str(scratch / "ca.pem")


def test_a_private_ca_that_the_system_trusts_serves_alerts_and_heartbeats(tmp_path):
    context, trusted = with_private_ca(tmp_path, "127.0.0.1")
    notifiers = Notifiers(Programs(), certificates=trusted)
    with server(204, context) as (url, taken):
        notifiers.webhook(url.replace("http:", "https:"), b"{}", timeout_seconds=60.0)
        notifiers.heartbeat(url.replace("http:", "https:"), timeout_seconds=60.0)
    assert len(taken) == 2


@pytest.mark.parametrize(
    ("suffix", "problem"), [("", "IP address mismatch"), (".gone", "apt install ca-certificates")]
)
def test_another_name_or_missing_certificates_fail_the_delivery(tmp_path, suffix, problem):
    context, trusted = with_private_ca(tmp_path, "192.0.2.1")
    notifiers = Notifiers(Programs(), certificates=trusted + suffix)
    with server(204, context) as (url, _), pytest.raises(AlertFailed, match=problem):
        notifiers.heartbeat(url.replace("http:", "https:"), timeout_seconds=60.0)


def dribble(listener, head):
    """Accept one connection, and send bytes forever, each before a read would time out."""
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


def test_a_slow_webhook_has_one_total_timeout_and_does_not_delay_other_channels():
    found, told = Notifiers(Programs()), threading.Event()
    with dribbling() as url:
        hook = partial(found.webhook, url, b"{}", timeout_seconds=3.0)
        began = time.monotonic()
        ended = found.at_once({"x": hook, "y": hook, "pager": told.set}, timeout_seconds=3.0)
        assert next(ended) == ("pager", None)
        assert time.monotonic() - began < 3.0
        problems = {name: error.problem for name, error in ended if error is not None}
    timed_out = "the delivery timed out after 3 s. Check that the receiver is running"
    assert problems == dict.fromkeys("xy", timed_out)
    assert time.monotonic() - began < 6.0


def test_the_body_of_a_redirect_is_not_read():
    with (
        dribbling(b"HTTP/1.1 302 Found\r\nLocation: /x\r\n\r\n") as url,
        pytest.raises(AlertFailed, match="does not follow redirects"),
    ):
        Notifiers(Programs()).webhook(url, b"{}", timeout_seconds=10.0)


class Recorded:
    def __init__(self):
        self.argvs: list[list[str]] = []

    def run(self, argv, **_):
        self.argvs.append(list(argv))
        return Completed(returncode=0, stdout=b"", stderr=b"")


def test_programs_run_outside_keels_sandbox_and_mail_delivery_may_outlive_them():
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


def test_a_command_that_systemd_could_not_start_is_not_blamed():
    proc = FakeProc()
    error = b"Failed to connect to system scope bus via local transport: No such file or directory"
    proc.answers["systemd-run",] = Completed(returncode=1, stdout=b"", stderr=error)
    found = Notifiers(proc)
    for send in (
        partial(found.command, ["/usr/bin/page"], b""),
        partial(found.mail, "root@localhost", "subject", "text"),
        partial(found.apprise, "json://example.org", "title", "body", "failure"),
    ):
        with pytest.raises(AlertFailed, match=r"systemd could not start.*systemctl start dbus"):
            send(timeout_seconds=10.0)


def test_a_failing_command_fails_the_alert(tmp_path):
    with pytest.raises(AlertFailed, match="failed with status 7"):
        Notifiers(Programs(), launcher=here).command(
            [str(program(tmp_path, 7))], b"", timeout_seconds=10.0
        )


class Missing:
    """Fails as systemd-run does for a missing program."""

    def __init__(self, returncode, said=""):
        self._failed = ProcFailed(["systemd-run"], returncode, said)

    def run(self, argv, **_):
        raise self._failed


@pytest.mark.parametrize(
    "proc", [Missing(203), Missing(1, "Failed to find executable /x"), Missing(127)]
)
def test_a_missing_program_is_reported_with_a_remedy(proc):
    found = Notifiers(proc)
    with pytest.raises(AlertFailed) as caught:
        found.mail("root@localhost", "subject", "text", timeout_seconds=1.0)
    assert caught.value.problem == f"{SENDMAIL} is missing or not executable. {MAIL_SERVER}"
    with pytest.raises(AlertFailed, match=r"/x is missing or not executable\. Check the path"):
        found.command(["/x"], b"", timeout_seconds=1.0)


def test_a_command_that_hangs_fails_the_alert():
    argv = [sys.executable, "-c", "import time; time.sleep(60)"]
    with pytest.raises(AlertFailed, match="timed out after 0 s"):
        Notifiers(Programs(), launcher=here).command(argv, b"", timeout_seconds=0.3)
