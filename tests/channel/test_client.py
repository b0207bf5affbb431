"""The client's limits, against the real server and against servers that misbehave."""

import contextlib
import errno
import socket
import threading
import time
from contextlib import contextmanager
from functools import partial
from ipaddress import IPv6Address

import pytest

from keel.mesh.channel.limits import Limits
from keel.results.errors import PeerError
from keel.system.channel_client import KEEP_SECONDS, HttpChannel
from keel.system.channel_server import HttpReply
from keel.values import record_types
from tests.cases import cases
from tests.channel.serving_kit import NO_RATE, TestClock, echo, serving
from tests.fakes.clock import VirtualClock
from tests.raises import raises

HERE = IPv6Address("::ffff:127.0.0.1")


@contextmanager
def _raw_server(behave, *, at=HERE.compressed):
    """Accept connections, and pass each one to `behave` in a separate thread."""
    listener = socket.socket(socket.AF_INET6, socket.SOCK_STREAM)
    listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
    listener.bind((at, 0))
    listener.listen()

    def one(sock):
        with sock:
            try:
                sock.recv(65536)
                behave(sock)
            except OSError:
                return

    def accept():
        while True:
            try:
                sock, _ = listener.accept()
            except OSError:
                return
            threading.Thread(target=one, args=(sock,), daemon=True).start()

    thread = threading.Thread(target=accept)
    thread.start()
    try:
        yield listener.getsockname()[1]
    finally:
        listener.shutdown(socket.SHUT_RDWR)
        listener.close()
        thread.join(timeout=10)


def _channel(port):
    return contextlib.closing(HttpChannel(TestClock(), port=port))


def _error(port, *, address=HERE, timeout=1.0):
    channel = HttpChannel(TestClock(), port=port, max_answer_bytes=1000)
    with pytest.raises(PeerError) as caught:
        channel.post(address, "/v1/hello", b"x", timeout_seconds=timeout)
    channel.close()
    assert caught.value.member == str(address)
    return caught.value


def _failure(port, *, address=HERE, timeout=1.0):
    started = time.monotonic()
    reason = _error(port, address=address, timeout=timeout).reason
    return reason, time.monotonic() - started


def test_the_body_is_returned_whatever_the_http_status():
    def teapot(path, source, body):
        return HttpReply(status=409, body=path.encode() + b" " + body)

    with serving(teapot) as port, _channel(port) as channel:
        said = channel.post(HERE, "/v1/hello", b"text", timeout_seconds=5)
        assert said == b"/v1/hello text"


def test_a_connection_is_reused_until_it_idled_too_long_or_the_channel_is_closed():
    clock = VirtualClock()

    def tell_port(sock):
        answer = b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n%5d" % sock.getpeername()[1]
        sock.sendall(answer)
        while sock.recv(65536):
            sock.sendall(answer)

    with (
        _raw_server(tell_port) as port,
        contextlib.closing(HttpChannel(clock, port=port)) as channel,
    ):
        post = partial(channel.post, HERE, "/v1/hello", b"", timeout_seconds=5)
        (first,) = {post() for _ in range(5)}
        clock.sleep(KEEP_SECONDS + 1)
        second = post()
        channel.close()
        assert first != second != post()


def test_a_reused_connection_that_closes_during_a_request_is_reopened():
    def once(sock):
        sock.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")
        sock.recv(65536)

    with _raw_server(once) as port, _channel(port) as channel:
        for _ in range(3):
            assert channel.post(HERE, "/v1/hello", b"", timeout_seconds=5) == b"ok"


def _dribble(sock):
    for byte in b"HTTP/1.1 200 OK\r\nContent-Length: 500\r\n\r\n" + b"x" * 500:
        sock.sendall(bytes((byte,)))
        threading.Event().wait(0.1)


def _dribble_body(sock):
    sock.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 500\r\n\r\n")
    for _ in range(500):
        sock.sendall(b"x")
        threading.Event().wait(0.1)


def _silent(sock):
    threading.Event().wait(5)


@cases(
    "behave",
    {
        "silence": _silent,
        "a head that dribbles": _dribble,
        "a body that dribbles": _dribble_body,
    },
)
def test_the_deadline_covers_the_whole_exchange(behave):
    with _raw_server(behave) as port:
        reason, seconds = _failure(port, timeout=0.3)
        assert reason == "timeout"
        assert 0.3 <= seconds < 3


def test_a_deadline_that_passed_before_the_first_byte_is_a_timeout():
    with serving(echo) as port:
        assert _failure(port, timeout=0.0)[0] == "timeout"


def test_an_oversized_answer_is_rejected():
    def many(sock):
        sock.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 1001\r\n\r\n" + b"x" * 1001)

    with _raw_server(many) as port:
        assert _failure(port, timeout=5.0)[0] == "too-large"


def _endless(sock):
    while True:
        sock.sendall(b"HTTP/1.1 200 OK\r\n")


@cases(
    "behave",
    {
        "hangs up": lambda sock: sock.shutdown(socket.SHUT_RDWR),
        "no HTTP": lambda sock: sock.sendall(b"\x00\x01\x02 what is this\r\n\r\n"),
        "a head without an end": _endless,
        "half an answer": lambda sock: sock.sendall(
            b"HTTP/1.1 200 \r\nContent-Length: 9\r\n\r\nhalf"
        ),
    },
)
def test_a_broken_exchange_is_unreachable(behave):
    with _raw_server(behave) as port:
        assert _failure(port, timeout=5.0)[0] == "unreachable"


def test_a_dropped_connection_attempt_is_distinguished_from_a_refused_one():
    """A listener with a full queue drops connection attempts, as a firewall does."""
    with contextlib.ExitStack() as held:
        full = held.enter_context(socket.socket())
        full.bind(("127.0.0.1", 0))
        full.listen(0)
        for _ in range(3):
            waiting = held.enter_context(socket.socket())
            waiting.setblocking(False)
            waiting.connect_ex(full.getsockname())
        port = full.getsockname()[1]
        assert _error(port).shut
    assert not _error(port).shut
    assert _error(port).error_number == errno.ECONNREFUSED
    assert _error(port).text.endswith("connection refused")


def test_the_round_trip_is_known_while_a_connection_is_open_and_omits_the_servers_time():
    def slow(*request):
        time.sleep(0.2)
        return echo(*request)

    with serving(slow) as port, _channel(port) as channel:
        assert channel.round_trip_seconds(HERE) is None
        channel.post(HERE, "/v1/hello", b"text", timeout_seconds=5)
        assert 0 < channel.round_trip_seconds(HERE) < 0.2
        channel.close()
        assert channel.round_trip_seconds(HERE) is None


def test_post_all_reports_each_failure_for_its_member():
    others = [IPv6Address(f"::ffff:127.0.0.{number}") for number in range(40, 60)]
    with serving(echo) as port, _channel(port) as channel:
        found = channel.post_all(
            {HERE: b"text", **{one: b"" for one in others}}, "/v1/hello", timeout_seconds=5
        )
    assert isinstance(found[HERE], bytes)
    assert found[HERE].endswith(b"text")
    for one in others:
        error = found[one]
        assert isinstance(error, PeerError)
        assert (error.member, error.reason) == (str(one), "unreachable")


def test_post_all_contacts_a_large_mesh_in_parallel():
    """No member responds until all members have received the request."""
    members = [IPv6Address(f"::ffff:127.0.0.{number}") for number in range(1, 61)]
    together = threading.Barrier(len(members), timeout=20)

    def answer(sock):
        try:
            together.wait()
        except threading.BrokenBarrierError:
            return
        sock.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")

    with _raw_server(answer, at="::") as port, _channel(port) as channel:
        found = channel.post_all(dict.fromkeys(members, b""), "/v1/hello", timeout_seconds=30)
    assert list(found.values()) == [b"ok"] * len(members)


def test_unresponsive_members_share_one_deadline():
    with _raw_server(_silent) as port, _channel(port) as channel:
        started = time.monotonic()
        found = channel.post_all(
            {IPv6Address(f"::ffff:127.0.0.{number}"): b"" for number in (1, 60)},
            "/v1/hello",
            timeout_seconds=0.3,
        )
        assert time.monotonic() - started < 3
        assert isinstance(found[HERE], PeerError)


def test_post_all_without_members_returns_nothing_and_still_runs_the_callback():
    did: list[str] = []
    channel = HttpChannel(TestClock())
    assert channel.post_all({}, "/v1/hello", timeout_seconds=1.0) == {}
    done = channel.post_all({}, "/v1/hello", timeout_seconds=1.0, meanwhile=lambda: did.append("x"))
    assert (done, did) == ({}, ["x"])


def test_the_callback_of_post_all_runs_before_the_answers_arrive():
    """The server responds only after the callback has run."""
    did = threading.Event()

    def patient(path, source, body):
        return HttpReply(status=200, body=b"after" if did.wait(5.0) else b"before")

    with serving(patient) as port, _channel(port) as channel:
        found = channel.post_all({HERE: b""}, "/v1/hello", timeout_seconds=9.0, meanwhile=did.set)
    assert found == {HERE: b"after"}


def test_two_requests_to_one_member_run_in_parallel_and_a_third_waits_for_its_turn():
    arrived = threading.Semaphore(0)
    release = threading.Event()

    def slow(path, source, body):
        arrived.release()
        release.wait(30)
        return HttpReply(status=200, body=b"")

    with serving(slow) as port, _channel(port) as channel:
        answers: list[bytes] = []

        def ask():
            answers.append(channel.post(HERE, "/v1/hello", b"", timeout_seconds=30))

        threads = [threading.Thread(target=ask) for _ in range(2)]
        for thread in threads:
            thread.start()
            assert arrived.acquire(timeout=10)
        with raises(PeerError, "timeout"):
            channel.post(HERE, "/v1/hello", b"", timeout_seconds=0.3)
        release.set()
        for thread in threads:
            thread.join(timeout=15)
        assert answers == [b"", b""]


def test_client_and_server_agree_on_sizes():
    limits = record_types.replace(NO_RATE, max_body_bytes=Limits().max_body_bytes)
    with serving(echo, limits) as port, _channel(port) as channel:
        body = b"x" * (256 << 10)
        assert channel.post(HERE, "/v1/roster", body, timeout_seconds=10).endswith(body)
