"""From the channel to the worker over a real socket: requests, answers, garbage."""

import socket
import tempfile
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from keel.mesh.channel import worker_api
from keel.mesh.channel.refusals import Refusal
from keel.mesh.channel.worker_api import WorkerRequest
from keel.mesh.handlers import worker
from keel.places.unit_names import FAST_TIMER, PASSES_UNIT, SYNC_UNIT, TEND_UNIT
from keel.results.errors import BadValue, DeadlinePassed, Internal, KeelError, ProcFailed, Refused
from keel.system.worker_server import (
    IDLE_SECONDS,
    MAX_ANSWERING,
    WorkerClient,
    WorkerServer,
    WorkerUnits,
)
from tests.fakes.clock import VirtualClock

PATIENCE = 20.0
KICKED = [ask for ask in WorkerRequest if ask not in worker_api.ANSWERED]


@dataclass
class FakeWorker:
    """The worker's side of the socket. Records each request and responds with `act`."""

    path: Path
    listening: socket.socket
    clock: VirtualClock = field(default_factory=VirtualClock)
    said: list[WorkerRequest] = field(default_factory=list)
    heard: threading.Semaphore = field(default_factory=lambda: threading.Semaphore(0))
    act: Callable[[WorkerRequest], bytes] = lambda ask: f"of {ask}".encode()
    needed: bool = False
    looked: threading.Semaphore = field(default_factory=lambda: threading.Semaphore(0))

    def server(self):
        return WorkerServer(
            [self.listening],
            self._answer,
            clock=self.clock,
            needed=self._needed,
            poll_seconds=0.01,
        )

    def until_heard(self):
        assert self.heard.acquire(timeout=PATIENCE)

    def _answer(self, ask):
        self.said.append(ask)
        self.heard.release()
        return self.act(ask)

    def _needed(self):
        self.looked.release()
        return self.needed


@pytest.fixture
def fake_worker():
    with tempfile.TemporaryDirectory() as short:  # a socket's path has 107 bytes at most
        path = Path(short) / "passes.sock"
        with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as listening:
            listening.bind(str(path))
            listening.listen(2)
            yield FakeWorker(path, listening)


@contextmanager
def running(fake_worker):
    server = fake_worker.server()
    thread = threading.Thread(target=server.run)
    thread.start()
    try:
        yield WorkerClient(fake_worker.path, answer_seconds=PATIENCE)
    finally:
        server.stop()
        thread.join(PATIENCE)
        assert not thread.is_alive()


def send(fake_worker, raw):
    """Send raw bytes, and return the reply."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as sock:
        sock.settimeout(PATIENCE)
        sock.connect(str(fake_worker.path))
        sock.send(raw)
        return sock.recv(4096)


@pytest.mark.parametrize("ask", KICKED)
def test_a_notification_is_delivered_and_gets_no_answer(fake_worker, ask):
    with running(fake_worker) as say:
        assert say(ask) == b""
        fake_worker.until_heard()
    assert fake_worker.said == [ask]


def test_a_notification_is_queued_until_the_worker_runs(fake_worker):
    assert WorkerClient(fake_worker.path)(WorkerRequest.TEND) == b""
    with running(fake_worker):
        fake_worker.until_heard()
    assert fake_worker.said == [WorkerRequest.TEND]


@pytest.mark.parametrize("ask", sorted(worker_api.ANSWERED))
def test_a_query_gets_the_workers_answer(fake_worker, ask):
    with running(fake_worker) as say:
        assert worker_api.open_answer(say(ask)) == f"of {ask}".encode()


def test_a_refusal_is_returned_with_its_reason(fake_worker):
    def no(_):
        raise Refused("formation-alive", "it lives", "look at it")

    fake_worker.act = no
    with running(fake_worker) as say:
        with pytest.raises(Refused) as caught:
            worker_api.open_answer(say(WorkerRequest.LOG))
        assert (caught.value.rule, caught.value.summary()) == ("formation-alive", "it lives")
        assert say(WorkerRequest.TEND) == b""
        fake_worker.act = lambda _: b"yes"
        assert worker_api.open_answer(say(WorkerRequest.DISK_CHECK)) == b"yes"


def test_excess_queries_are_refused_while_notifications_still_work(fake_worker):
    over = threading.Event()

    def wait(ask):
        assert ask not in worker_api.ANSWERED or over.wait(PATIENCE)
        return b"done"

    fake_worker.act = wait
    fake_worker.listening.listen(32)  # as in the socket unit
    with running(fake_worker) as say, ThreadPoolExecutor(MAX_ANSWERING) as pool:
        asked = [pool.submit(say, WorkerRequest.DISK_CHECK) for _ in range(MAX_ANSWERING)]
        for _ in asked:
            fake_worker.until_heard()
        with pytest.raises(Refused) as caught:
            worker_api.open_answer(say(WorkerRequest.DISK_CHECK))
        say(WorkerRequest.SYNC)
        fake_worker.until_heard()
        over.set()
        assert {worker_api.open_answer(one.result()) for one in asked} == {b"done"}
        assert worker_api.open_answer(say(WorkerRequest.DISK_CHECK)) == b"done"
    assert caught.value.rule == "channel-busy"
    assert fake_worker.said[-2:] == [WorkerRequest.SYNC, WorkerRequest.DISK_CHECK]


@pytest.mark.parametrize(
    "raw",
    [b"\xff\xfe", b"tend\n", b"tend sync", b"t" * 4096, b"halt\0"],
    ids=["no text", "a line", "two words", "long", "a null"],
)
def test_a_malformed_request_is_dropped(fake_worker, raw):
    with running(fake_worker) as say:
        assert send(fake_worker, raw) == b""
        assert worker_api.open_answer(say(WorkerRequest.DISK_CHECK)) == b"of ground"
    assert fake_worker.said == [WorkerRequest.DISK_CHECK]


def test_a_client_that_sends_nothing_does_not_block_others(fake_worker):
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as silent:
        silent.connect(str(fake_worker.path))
        with running(fake_worker) as say:
            assert worker_api.open_answer(say(WorkerRequest.DISK_CHECK)) == b"of ground"


def test_the_worker_exits_when_it_is_idle_and_not_needed(fake_worker):
    fake_worker.needed = True
    thread = threading.Thread(target=fake_worker.server().run)
    thread.start()
    assert not fake_worker.looked.acquire(timeout=0.05)
    fake_worker.clock.sleep(IDLE_SECONDS)
    assert fake_worker.looked.acquire(timeout=PATIENCE)
    fake_worker.needed = False
    fake_worker.clock.sleep(IDLE_SECONDS)
    thread.join(PATIENCE)
    assert not thread.is_alive()


def test_a_ping_keeps_no_idle_worker_running(fake_worker):
    thread = threading.Thread(target=fake_worker.server().run)
    thread.start()
    for _ in range(2):
        WorkerClient(fake_worker.path)(WorkerRequest.PING)
        fake_worker.clock.sleep(IDLE_SECONDS / 2)
    thread.join(PATIENCE)
    assert not thread.is_alive()


def test_without_a_socket_the_error_names_the_socket_unit():
    with pytest.raises(KeelError, match=r"keel-passes\.socket"):
        WorkerServer([], lambda _: b"", clock=VirtualClock(), needed=lambda: False)


def test_without_a_listener_a_notification_is_lost_and_a_query_fails(tmp_path, caplog):
    say = WorkerClient(tmp_path / "gone")
    assert say(WorkerRequest.TEND) == b""
    assert "A timer will start that work" in caplog.text
    with pytest.raises(ProcFailed):
        say(WorkerRequest.DISK_CHECK)


def test_with_a_stuck_worker_a_notification_is_lost_and_a_query_times_out(fake_worker, caplog):
    say = WorkerClient(fake_worker.path, answer_seconds=0.05)
    with pytest.raises(DeadlinePassed):
        say(WorkerRequest.DISK_CHECK)
    for _ in range(4):  # until the backlog is full
        assert say(WorkerRequest.TEND) == b""
    assert "A timer will start that work" in caplog.text


def test_the_channel_starts_each_allowed_unit_by_one_fixed_request():
    said: list[str] = []
    units = WorkerUnits(said.append, worker.TRIGGERS)
    units.start(TEND_UNIT, FAST_TIMER, block=False)
    units.start(SYNC_UNIT, block=False)
    units.start(PASSES_UNIT, block=False)
    assert said == ["tend", "fast", "sync", "ready"]
    assert set(said) == set(KICKED)


@pytest.mark.parametrize(
    "beyond",
    [
        lambda units: units.start("sshd.service", block=False),
        lambda units: units.start(TEND_UNIT, "sshd.service", block=False),
        lambda units: units.start(TEND_UNIT),
        lambda units: units.state("etcd.service"),
        lambda units: units.stop(FAST_TIMER),
    ],
)
def test_any_other_use_of_systemd_by_the_channel_is_a_bug(beyond):
    said: list[str] = []
    with pytest.raises(Internal):
        beyond(WorkerUnits(said.append, worker.TRIGGERS))
    assert not said


def test_a_reply_that_is_neither_an_answer_nor_a_refusal_is_rejected():
    no = worker_api.refused(Refusal(rule="a-rule", text="no", remedy="do"))
    with pytest.raises(BadValue):
        worker_api.open_answer(no[1:])
