"""The server's invariants over a real socket."""

import errno
import http.client
import os
import socket
import subprocess
import sys
import threading
import time
from contextlib import contextmanager
from ipaddress import IPv6Address
from pathlib import Path

import pytest

from keel.mesh.channel.limits import Limits, Rate
from keel.mesh.channel.refusals import parse_plain
from keel.results.errors import DiskTrouble, LockHeld, UsageError
from keel.system.channel_server import ChannelServer, HttpReply, inherited_sockets
from keel.values import record_types
from tests.cases import cases
from tests.channel.serving_kit import (
    NO_RATE,
    TEMPORARY,
    Asker,
    HandClock,
    TestClock,
    connect,
    echo,
    listening,
    post,
    refusing,
    serving,
)

LOOKS = record_types.replace(NO_RATE, poll_seconds=0.005)
"""The server's default limits, with frequent polling for a manually advanced clock."""
HEAD = b"POST /v1/hello HTTP/1.1\r\nHost: keel\r\nContent-Length: 5\r\n\r\n"


def _code(answer):
    said = parse_plain(answer[1])
    return answer[0], said.code


def _ends_within(sock, seconds):
    """Return the seconds until the other side closes the connection."""
    started = time.monotonic()
    sock.settimeout(seconds)
    try:
        while sock.recv(65536):
            pass
    except ConnectionResetError:
        pass
    return time.monotonic() - started


def _hung_up_after(sock, clock, meanwhile=lambda: None):
    """Advance the clock second by second until the server closes. Returns the seconds."""
    clock.settle()
    sock.setblocking(False)
    for seconds in range(1, 100):
        clock.pass_on(1.0)
        try:
            meanwhile()
            while sock.recv(65536):
                pass
        except BlockingIOError:
            continue
        except OSError:
            pass
        return seconds
    raise AssertionError("nobody hung up")


@contextmanager
def _ticking(clock):
    """Advance the clock in the background, as fast as the server polls."""
    stop = threading.Event()

    def tick():
        while not stop.is_set():
            clock.pass_on(1.0)

    thread = threading.Thread(target=tick)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join(timeout=60)


def _until_served(port, *, source="127.0.0.2"):
    """Retry until the server accepts another connection."""
    deadline = time.monotonic() + 20
    while True:
        try:
            assert post(port, "/v1/hello", b"", source=source)[0] == 200
        except (OSError, http.client.HTTPException):
            assert time.monotonic() < deadline
            threading.Event().wait(0.05)
        else:
            return


def test_a_request_reaches_the_handler_with_its_source_and_the_answer_comes_back():
    with serving(echo) as port:
        for path in ("/v1/hello", "/v1/roster", "/v1/join", "/v1/etcd"):
            status, body = post(port, path, b"text")
            assert status == 200
            found, source, said = body.split()
            assert (found.decode(), said) == (path, b"text")
            assert IPv6Address(source.decode()) == IPv6Address("::ffff:127.0.0.2")


def test_other_paths_and_methods_are_rejected():
    with serving(echo) as port:
        assert _code(post(port, "/", b"")) == (404, "not-found")
        assert _code(post(port, "/v1/hello/", b"")) == (404, "not-found")
        assert _code(post(port, "/v1/hello", b"", method="GET")) == (405, "not-allowed")
        assert _code(post(port, "/v1/hello", b"", method="DELETE")) == (405, "not-allowed")


def test_a_request_without_a_body_needs_no_content_length():
    """`curl` sends such requests."""
    with serving(echo) as port, connect(port) as sock:
        for method, status in ((b"POST", 200), (b"POST", 200), (b"GET", 405)):
            sock.sendall(method + b" /v1/hello HTTP/1.1\r\nHost: keel\r\n\r\n")
            assert sock.recv(1000).startswith(b"HTTP/1.1 %d " % status)


def test_a_temporary_address_can_reach_only_the_join():
    with serving(echo) as port:
        assert post(port, "/v1/join", b"", source="127.0.9.7")[0] == 200
        for path in ("/v1/hello", "/v1/roster", "/v1/etcd", "/"):
            assert _code(post(port, path, b"", source="127.0.9.7")) == (404, "not-found")


def test_an_error_is_sent_as_its_code_and_a_bug_reveals_nothing():
    with serving(refusing(LockHeld(7, "the lock"))) as port:
        assert _code(post(port, "/v1/hello", b"")) == (503, "locked")
    with serving(refusing(DiskTrouble(Path("/var/lib/secret"), errno.ENOSPC))) as port:
        status, body = post(port, "/v1/join", b"")
        assert _code((status, body)) == (503, "disk-trouble")
        assert b"secret" not in body
    with serving(refusing(ZeroDivisionError("the secret detail"))) as port:
        status, body = post(port, "/v1/hello", b"")
        assert _code((status, body)) == (500, "internal")
        assert b"detail" not in body
        assert b"Zero" not in body
        assert post(port, "/v1/hello", b"")[0] == 500


@cases(
    "head, status",
    {
        "that is said": (HEAD.replace(b" 5", b" 1001"), 413),
        "of no length": (HEAD.replace(b"Content-Length: 5", b"Transfer-Encoding: chunked"), 400),
        "of no number": (HEAD.replace(b" 5", b" five"), 400),
        "of two lengths": (HEAD.replace(b"Host: keel", b"Content-Length: 6"), 400),
        "of another protocol": (HEAD.replace(b"HTTP/1.1", b"SIP/2.0"), 400),
    },
)
def test_an_oversized_or_malformed_body_is_rejected(head, status):
    limits = record_types.replace(NO_RATE, max_body_bytes=1000)
    with serving(echo, limits) as port:
        assert post(port, "/v1/hello", b"x" * 1000)[0] == 200
        with connect(port) as sock:
            sock.sendall(head + b"x" * 1001)
            assert sock.recv(100).startswith(b"HTTP/1.1 %d " % status)
        assert post(port, "/v1/hello", b"x")[0] == 200


def test_oversized_headers_are_rejected():
    with serving(echo) as port, connect(port) as sock:
        sock.sendall(HEAD.removesuffix(b"\r\n") + b"X: " + b"x" * 8192 + b"\r\n\r\n")
        assert b" 431 " in sock.recv(100)
        assert post(port, "/v1/hello", b"x")[0] == 200


@cases(
    "rates",
    {
        "of a source": {"source_rate": Rate(per_second=0.001, burst=3)},
        "of all": {"total_rate": Rate(per_second=0.001, burst=3)},
    },
)
def test_the_rate_limits_are_enforced(rates):
    with serving(echo, record_types.replace(NO_RATE, **rates)) as port:
        assert [post(port, "/v1/hello", b"")[0] for _ in range(4)] == [200, 200, 200, 429]
        other = post(port, "/v1/hello", b"", source="127.0.0.3")[0]
        assert other == (200 if "source_rate" in rates else 429)


@cases(
    "sent",
    {
        "nothing at all": b"",
        "half a first line": b"POST /v1/he",
        "half a head": HEAD[:-4],
        "half a body": HEAD + b"x",
    },
)
def test_an_incomplete_request_times_out(sent):
    clock = HandClock()
    with serving(echo, LOOKS, clock) as port, connect(port) as sock:
        sock.sendall(sent)
        assert _hung_up_after(sock, clock) == 10


def test_a_trickle_of_bytes_does_not_extend_the_deadline():
    clock = HandClock()
    with serving(echo, LOOKS, clock) as port, connect(port) as sock:
        assert _hung_up_after(sock, clock, lambda: sock.sendall(b"P")) == 10


def test_an_answer_that_the_client_does_not_read_times_out():
    def huge(path, source, body):
        return HttpReply(status=200, body=bytes(12 << 20))

    clock, limits = HandClock(), record_types.replace(LOOKS, per_source=1)
    with serving(huge, limits, clock) as port, connect(port) as sock:
        sock.sendall(HEAD + b"12345")
        assert sock.recv(9) == b"HTTP/1.1 "
        with _ticking(clock):
            _until_served(port)
        assert clock.monotonic() > limits.answer_seconds


def test_an_idle_connection_is_closed_and_a_working_one_is_kept():
    clock = HandClock()
    with serving(echo, LOOKS, clock) as port:
        asker = Asker(port)
        for _ in range(4):
            assert asker.post("/v1/hello", b"")[0] == 200
            clock.pass_on(29.0)
        asker.close()
        with connect(port) as sock:
            sock.sendall(HEAD + b"12345")
            assert sock.recv(65536).startswith(b"HTTP/1.1 200 ")
            assert _hung_up_after(sock, clock) == 30


@pytest.mark.parametrize(("body", "is_logged"), [(b"12345", False), (b"123", True)])
def test_a_timeout_is_logged_only_during_a_request(caplog, body, is_logged):
    caplog.set_level("INFO")
    clock = HandClock()
    with serving(echo, LOOKS, clock) as port, connect(port) as sock:
        sock.sendall(HEAD + body)
        if not is_logged:
            assert sock.recv(65536).startswith(b"HTTP/1.1 200 ")
        _hung_up_after(sock, clock)
    assert ("after a timeout" in caplog.text) is is_logged


def test_a_source_has_two_connections_and_an_idle_one_makes_room():
    clock = HandClock()
    with serving(echo, LOOKS, clock) as port:
        busy = [connect(port) for _ in range(2)]
        for sock in busy:
            sock.sendall(HEAD)
        clock.settle()
        with connect(port) as third:
            assert _hung_up_after(third, clock) == 1
        assert post(port, "/v1/hello", b"", source="127.0.0.3")[0] == 200
        busy[0].sendall(b"12345")
        assert busy[0].recv(100).startswith(b"HTTP/1.1 200")
        assert post(port, "/v1/hello", b"")[0] == 200
        assert _ends_within(busy[0], 20) < 10
        for sock in busy:
            sock.close()


def test_a_waiting_connection_is_served_as_soon_as_another_one_becomes_idle():
    limits = record_types.replace(NO_RATE, per_source=1, poll_seconds=1000.0)
    with serving(echo, limits) as port, connect(port) as busy, connect(port) as waiting:
        waiting.sendall(HEAD + b"12345")
        assert post(port, "/v1/hello", b"", source="127.0.0.3")[0] == 200  # both are accepted
        busy.sendall(HEAD + b"12345")
        waiting.settimeout(10)
        assert busy.recv(100).startswith(b"HTTP/1.1 200")
        assert waiting.recv(100).startswith(b"HTTP/1.1 200")


def test_a_client_that_reconnects_at_once_is_served_every_time():
    with serving(echo) as port:
        for _ in range(50):
            assert post(port, "/v1/hello", b"")[0] == 200


def test_waiting_connections_are_limited_and_are_closed_with_the_server():
    limits = record_types.replace(NO_RATE, per_source=1, waiting=1, waiting_seconds=1000.0)
    with serving(echo, limits) as port:
        socks = [connect(port) for _ in range(3)]
        assert _ends_within(socks[2], 20) < 10
    for sock in socks[:2]:
        assert _ends_within(sock, 20) < 10


def test_the_total_number_of_connections_is_limited():
    clock, limits = HandClock(), record_types.replace(LOOKS, connections=3)
    with serving(echo, limits, clock) as port:
        busy = [connect(port, f"127.0.0.{number}") for number in range(10, 13)]
        for sock in busy:
            sock.sendall(HEAD)
        clock.settle()
        with connect(port, "127.0.0.20") as fourth:
            assert _hung_up_after(fourth, clock) == 1
        busy[0].close()
        _until_served(port, source="127.0.0.20")
        for sock in busy:
            sock.close()


def test_an_honest_member_is_served_within_5_seconds_beside_eight_slow_senders():
    stop = threading.Event()

    def dribble(port, source):
        """Send single bytes on several connections, and reconnect when one is closed."""
        socks: list[socket.socket] = []
        while not stop.is_set():
            while len(socks) < 4:
                socks.append(connect(port, source))
            for sock in list(socks):
                try:
                    sock.sendall(b"P")
                except OSError:
                    sock.close()
                    socks.remove(sock)
            stop.wait(0.2)
        for sock in socks:
            sock.close()

    with serving(echo, Limits()) as port:
        dribblers = [
            threading.Thread(target=dribble, args=(port, f"127.0.0.{number}"))
            for number in range(100, 108)
        ]
        for thread in dribblers:
            thread.start()
        try:
            for _ in range(3):
                stop.wait(0.2)
                started = time.monotonic()
                assert post(port, "/v1/hello", b"x" * 200_000)[0] == 200
                assert time.monotonic() - started < 5
        finally:
            stop.set()
            for thread in dribblers:
                thread.join(timeout=30)


def test_a_server_cannot_be_created_without_a_socket():
    with pytest.raises(UsageError, match=r"keel-channel\.socket"):
        ChannelServer([], echo, clock=TestClock(), temporary=TEMPORARY)


def test_the_server_survives_when_another_process_accepts_the_connection_first():
    shared = listening()
    shared.setblocking(False)
    server = ChannelServer([shared], echo, clock=TestClock(), temporary=TEMPORARY)
    server._accept(shared)  # The server wakes up, but no connection is waiting.
    server.stop()
    server.run()


_ACTIVATED = """
import os, sys
from keel.system.channel_server import inherited_sockets
os.dup2(int(sys.argv[1]), 3)
(sock,) = inherited_sockets({"LISTEN_PID": str(os.getpid()), "LISTEN_FDS": "1"})
print(sock.getsockname()[1])
"""


def test_a_socket_is_taken_over_from_systemd():
    with socket.socket(socket.AF_INET6, socket.SOCK_STREAM) as sock:
        sock.bind(("::1", 0))
        done = subprocess.run(
            [sys.executable, "-c", _ACTIVATED, str(sock.fileno())],
            pass_fds=(sock.fileno(),),
            capture_output=True,
            check=True,
            timeout=60,
        )
        assert int(done.stdout) == sock.getsockname()[1]


@cases(
    "environ",
    {
        "not activated": {},
        "meant for another process": {"LISTEN_PID": "1", "LISTEN_FDS": "1"},
        "without sockets": {"LISTEN_PID": str(os.getpid())},
    },
)
def test_without_activation_there_is_no_socket(environ):
    assert inherited_sockets(environ) == ()
