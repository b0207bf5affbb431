"""Which calls share a connection, and what a shared connection must not hide."""

import os
import threading
import time

import pytest

from keel.mesh.etcd_errors import GrpcCode
from keel.mesh.etcdclient.transport import MAX_ANSWER_BYTES
from keel.results.errors import EtcdError
from keel.system.clock import SystemClock
from tests.etcdclient.gateway import serve, write_files

STATUS = b'{"header":{}}'
VALUE = b'{"kvs":[{"key":"aw==", "value":"dg=="}]}'
CHUNKED = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
LOST = b""


@pytest.fixture
def gateway(tmp_path):
    with serve(tmp_path) as served:
        yield served


def code_of(call, *arguments, **options):
    with pytest.raises(EtcdError) as caught:
        call(*arguments, **options)
    return caught.value.grpc_code


def chunked(body):
    return CHUNKED + b"%x\r\n%s\r\n0\r\n\r\n" % (len(body), body)


def test_calls_for_keys_share_one_connection_even_between_clients(gateway):
    gateway.says(VALUE)
    gateway.says(b'{"code":11, "message":"compacted"}', status=400)
    gateway.answers.append(chunked(VALUE))
    gateway.client.put(b"k", b"v")
    assert code_of(gateway.client.get, b"k") == GrpcCode.OUT_OF_RANGE
    assert [gateway.client.get(b"k") for _ in range(2)] == [b"v", b"v"]
    assert gateway.connections == 1


def test_each_status_begins_with_a_handshake(gateway):
    gateway.says(STATUS)
    client = gateway.client
    client.put(b"k", b"v")
    client.status()
    client.look()
    client.status(credential=gateway.files.client)
    assert gateway.connections == 4


@pytest.mark.parametrize("name", ["client", "trust"])
def test_a_changed_file_takes_effect_at_the_next_call(gateway, tmp_path, name):
    gateway.says(VALUE)
    client = gateway.client
    client.get(b"k")
    (tmp_path / "other").mkdir()
    other = write_files(tmp_path / "other", generation=2)
    getattr(other, name).replace(getattr(gateway.files, name))
    assert code_of(client.get, b"k") == GrpcCode.UNAVAILABLE
    getattr(gateway.files, name).unlink()
    assert code_of(client.get, b"k") == GrpcCode.UNAUTHENTICATED
    assert len(gateway.requests) == 1


def test_a_write_whose_response_is_lost_is_not_repeated(gateway):
    gateway.says(VALUE)
    gateway.answers.append(LOST)
    gateway.says(VALUE)
    gateway.client.get(b"k")
    assert code_of(gateway.client.put, b"k", b"v") == GrpcCode.UNAVAILABLE
    assert len(gateway.requests) == 2


def test_a_read_that_fails_on_an_old_connection_is_repeated_once(gateway):
    gateway.says(VALUE)
    gateway.answers.append(LOST)
    gateway.says(VALUE)
    gateway.answers.append(LOST)
    assert [gateway.client.get(b"k") for _ in range(2)] == [b"v", b"v"]
    assert code_of(gateway.client.get, b"k") == GrpcCode.UNAVAILABLE
    assert (len(gateway.requests), gateway.connections) == (5, 3)


def test_a_write_does_not_use_a_connection_that_etcd_has_closed(gateway):
    closed = threading.Event()

    def answer_and_close(tls):
        tls.sendall(chunked(VALUE))
        tls.close()
        closed.set()

    gateway.answers.append(answer_and_close)
    gateway.says(b"{}")
    gateway.client.get(b"k")
    assert closed.wait(30)
    gateway.client.put(b"k", b"v")
    assert gateway.connections == 2


def test_the_rest_of_an_oversized_response_is_not_the_next_response(gateway):
    gateway.answers.append(chunked(b" " * (MAX_ANSWER_BYTES + 100)))
    gateway.says(VALUE)
    assert code_of(gateway.client.members) == GrpcCode.EXHAUSTED
    assert gateway.client.get(b"k") == b"v"


@pytest.mark.parametrize(
    "start", [CHUNKED + b"40\r\n{}", b"HTTP/1.1 200 OK\r\nContent-Length: 64\r\n\r\n{}", b"SSH\r\n"]
)
def test_a_truncated_or_foreign_response_is_no_answer(gateway, start):
    gateway.answers.append(lambda tls: tls.sendall(start))
    assert code_of(gateway.client.get, b"k") == GrpcCode.UNAVAILABLE


@pytest.mark.parametrize("start", [b"HTTP/1.1 200 OK\r\nX: ", CHUNKED + b"ffff\r\n"])
def test_a_response_that_trickles_ends_at_the_deadline(gateway, start):
    def trickle(tls):
        tls.sendall(start)
        for _ in range(2000):
            tls.sendall(b" ")
            time.sleep(0.01)

    gateway.answers.append(trickle)
    gateway.clock = SystemClock()
    assert code_of(gateway.client.get, b"k", timeout_seconds=0.3) == GrpcCode.DEADLINE


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_a_child_process_opens_its_own_connection(gateway):
    gateway.says(VALUE)
    gateway.client.get(b"k")
    if not (child := os.fork()):
        try:
            gateway.client.get(b"k")
        finally:
            os._exit(0)
    os.waitpid(child, 0)
    assert gateway.client.get(b"k") == b"v"
    assert (len(gateway.requests), gateway.connections) == (3, 2)
