"""etcd's v3 JSON gateway over TLS, with keel's client certificate (an adapter).

Speaks HTTP to one member and returns the records of keel.ports.etcd. Debian's
gateway is not upstream's: 64-bit numbers are strings, zero fields are left out, an
unknown request field is ignored silently, errors come in two shapes.
(J1) One connection per call, within one deadline: from connecting to the last byte.
(J2) Every call carries Grpc-Timeout, below keel's own deadline: without it `member/remove` hangs
     for ever when there is no leader.
(J3) Answers are bounded and parsed into records here; nothing else of the JSON travels on.
(J4) Whatever goes wrong is one EtcdError with a gRPC code; no answer is UNAVAILABLE or DEADLINE.
(J5) The peer port is asked with the member's certificate: it shuts out those without a SAN.
"""

import socket
import ssl
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from ipaddress import IPv6Address
from pathlib import Path
from typing import Any, TypeVar

import msgspec

from keel.errors import EtcdError, Internal
from keel.mesh.etcd.errors import Cause, GrpcCode, cause_of
from keel.mesh.etcd.ids import CLIENT_PORT, PEER_PORT
from keel.mesh.etcdclient import handshake
from keel.mesh.etcdclient.answers import (
    MAX_ERROR_WORDS,
    Answer,
    StatusAnswer,
    parse_answer,
    parse_error,
    parse_quota,
)
from keel.parallel import in_parallel
from keel.ports import Clock, Deadline
from keel.ports.etcd import (
    Alarm,
    DataHash,
    EtcdAt,
    EtcdMember,
    EtcdStatus,
    KeyCount,
    KeyPage,
    KeyValue,
)
from keel.record_types import public_record, replace
from keel.system.http_answer import TooLarge, read_answer

T = TypeVar("T")
Json = Mapping[str, Any]
MAX_ANSWER_BYTES = 4 << 20
ONE_KEY_BYTES, ONE_KEY_SECONDS = 32 << 20, 120.0
"""The limits for reading a single key: an operator may have raised etcd's request limit."""
CONNECT_SECONDS = 10.0
GRPC_SHARE = 0.75
"""Grpc-Timeout's share of keel's deadline: 15 s of 20, etcd's own limit at keel's timers."""
NOT_DECIDED = "not_decided"


@public_record
class ClientFiles:
    """PEM files: keel's client credential, the member's own, and the trusted roots."""

    client: Path
    member: Path
    trust: Path


@public_record
class Ports:
    """Where etcd listens; other ones in tests only."""

    client: int = CLIENT_PORT
    peer: int = PEER_PORT


class GatewayClient:
    """A client of the member at `address`; ::1 is this node's own. Failures are EtcdErrors."""

    def __init__(
        self, address: IPv6Address, files: ClientFiles, clock: Clock, *, ports: Ports | None = None
    ) -> None:
        self._address = address
        self._files = files
        self._clock = clock
        self._ports = ports or Ports()

    def status(
        self, *, credential: Path | None = None, timeout_seconds: float = 20.0
    ) -> EtcdStatus:
        """`credential` is a PEM file with certificate and key, to use instead of keel's."""
        deadline = Deadline.after(self._clock, timeout_seconds)
        presented = credential or self._files.client
        with self._connect(self._ports.client, presented, deadline) as sock:
            answer = self._call(sock, "maintenance/status", {}, deadline, StatusAnswer)
        return answer.to_status()

    def look(self, *, timeout_seconds: float = 20.0) -> EtcdStatus:
        """The status and, if this voter has a leader, the members; on one connection if it can."""
        deadline = Deadline.after(self._clock, timeout_seconds)
        status, members = None, None
        try:
            with self._connect(self._ports.client, self._files.client, deadline) as sock:
                answer = self._call(sock, "maintenance/status", {}, deadline, StatusAnswer)
                status = answer.to_status()
                if status.leader and not status.learner:
                    path, request = "cluster/member/list", {"linearizable": True}
                    try:
                        members = self._call(sock, path, request, deadline, Answer).members
                    except (ConnectionError, ssl.SSLError):  # closed after the first answer
                        members = self.members(timeout_seconds=deadline.remaining(self._clock))
        except EtcdError:
            if status is None:
                raise
        return replace(status, members=members)

    def members(self, *, timeout_seconds: float = 20.0) -> tuple[EtcdMember, ...]:
        """Linearizable, unlike etcd's default: a learner that was just added could be missing."""
        return self._post("cluster/member/list", {"linearizable": True}, timeout_seconds).members

    def listed(self, *, timeout_seconds: float = 20.0) -> tuple[EtcdMember, ...]:
        """This member's own copy of the list: needs no quorum, and may be stale."""
        return self._post("cluster/member/list", {"linearizable": False}, timeout_seconds).members

    def add_learner(self, peer_url: str, *, timeout_seconds: float = 20.0) -> EtcdMember:
        request = {"peerURLs": [peer_url], "isLearner": True}
        added = self._post("cluster/member/add", request, timeout_seconds).member
        if added is None or not added.learner:
            raise Internal(f"etcd added {peer_url} as a voter instead of a learner")
        return added.to_member()

    def promote(self, member_id: int, *, timeout_seconds: float = 20.0) -> None:
        self._post("cluster/member/promote", {"ID": str(member_id)}, timeout_seconds)

    def remove(self, member_id: int, *, timeout_seconds: float = 20.0) -> None:
        self._post("cluster/member/remove", {"ID": str(member_id)}, timeout_seconds)

    def move_leader(self, member_id: int) -> None:
        """Transfer the leadership to that voter. Only the leader accepts this call."""
        self._post("maintenance/transfer-leadership", {"targetID": str(member_id)})

    def disarm(
        self, member_id: int, alarm: Alarm = Alarm.CORRUPT, *, timeout_seconds: float = 20.0
    ) -> None:
        """Deactivate a member's alarm, if it is raised."""
        request = {"action": "DEACTIVATE", "memberID": str(member_id), "alarm": alarm.value}
        self._post("maintenance/alarm", request, timeout_seconds)

    def raise_corruption_alarm(self, member_id: int, *, timeout_seconds: float = 20.0) -> None:
        """Tell every member that this member's data is corrupt; idempotent."""
        request = {"action": "ACTIVATE", "memberID": str(member_id), "alarm": Alarm.CORRUPT.value}
        self._post("maintenance/alarm", request, timeout_seconds)

    def compact(self, revision: int, *, timeout_seconds: float = 20.0) -> None:
        """Drop the history before that revision and wait for it; idempotent."""
        request = {"revision": str(revision), "physical": True}
        try:
            self._post("kv/compaction", request, timeout_seconds)
        except EtcdError as error:
            if cause_of(error) is not Cause.COMPACTED:
                raise

    def defragment(self, *, timeout_seconds: float = 20.0) -> None:
        """Shrink this member's database. The member does not answer meanwhile."""
        self._post("maintenance/defragment", {}, timeout_seconds)

    def data_hash(self, *, revision: int = 0, timeout_seconds: float = 20.0) -> DataHash:
        """The hash of this member's keys and values at a revision; 0 is the newest. Learners refuse
        this call. etcd's other hash also covers its list of members, which differs between healthy
        members after an upgrade."""
        answer = self._post("maintenance/hashkv", {"revision": str(revision)}, timeout_seconds)
        return revision or answer.header.revision, answer.compact_revision, answer.hash

    def put(self, key: bytes, value: bytes, *, timeout_seconds: float = 20.0) -> None:
        self._post("kv/put", {"key": key, "value": value}, timeout_seconds)

    def get(self, key: bytes, *, timeout_seconds: float = 20.0) -> bytes | None:
        """Linearizable."""
        kvs = self._post("kv/range", {"key": key}, timeout_seconds).kvs
        return kvs[0].value if kvs else None

    def count_keys(self, *, revision: int = 0, local: bool = False) -> KeyCount:
        """Revision 0 is the newest. Linearizable unless `local`."""
        request = {"key": b"\0", "range_end": b"\0", "count_only": True, "serializable": local}
        answer = self._post("kv/range", {**request, "revision": str(revision)})
        return KeyCount(revision=revision or answer.header.revision, count=answer.count)

    def read_keys(self, start: bytes, *, limit: int, revision: int) -> tuple[KeyValue, ...]:
        """Up to `limit` keys from `start` on, in order, from this member's own data."""
        request = {"key": start, "range_end": b"\0", "serializable": True}
        limits = {"limit": str(limit), "revision": str(revision)}
        return self._post("kv/range", request | limits).kvs

    def read_range(self, start: bytes, end: bytes, *, limit: int, revision: int) -> KeyPage:
        """Up to `limit` keys from `start` to before `end`, from this member's own data. With a
        limit of 0 the keys are only counted."""
        request = {"key": start, "range_end": end, "serializable": True, "count_only": not limit}
        limits = {"limit": str(limit), "revision": str(revision)}
        seconds, max_bytes = (
            (ONE_KEY_SECONDS, ONE_KEY_BYTES) if limit == 1 else (20.0, MAX_ANSWER_BYTES)
        )
        answer = self._post("kv/range", request | limits, seconds, max_bytes=max_bytes)
        return KeyPage(keys=answer.kvs, count=answer.count)

    def write_keys(self, puts: Sequence[KeyValue], deletes: Sequence[bytes]) -> None:
        """In one transaction."""
        answer = self._post("kv/txn", {"success": _operations(puts, deletes)})
        if len(answer.responses) != len(puts) + len(deletes):
            raise Internal("etcd did not do all of a transaction")

    def rehearse_write(self, puts: Sequence[KeyValue], deletes: Sequence[bytes]) -> None:
        """Fails where write_keys would exceed a limit, but changes no key: a transaction without
        conditions never takes its `failure` branch."""
        self._post("kv/txn", {"failure": _operations(puts, deletes)})

    def quota(self) -> int | None:
        """The quota that the running etcd applies to its database, in bytes; None without one."""
        deadline = Deadline.after(self._clock, 20.0)
        with self._connect(self._ports.client, self._files.client, deadline) as sock:
            return parse_quota(self._request(sock, deadline, "GET /metrics"))

    def grant_lease(self, lease: int, seconds: int) -> None:
        self._post("lease/grant", {"ID": str(lease), "TTL": str(seconds)})

    def lease_seconds(self, lease: int) -> int:
        """The TTL that the lease was granted with; 0 once it has ended."""
        return self._post("lease/timetolive", {"ID": str(lease)}).grantedTTL

    def had_leader(self, *, timeout_seconds: float = 20.0) -> bool:
        """Whether this etcd ever saw a leader, asked on the peer port: the client port is silent
        until the first one."""
        deadline = Deadline.after(self._clock, timeout_seconds)
        with self._connect(self._ports.peer, self._files.member, deadline) as sock:
            answer = parse_answer(self._request(sock, deadline, "GET /version"), Answer)
        # the first leader writes the cluster's version into the log; it stays there
        return answer.etcdcluster not in ("", NOT_DECIDED)

    def served(self, *, timeout_seconds: float = 20.0) -> tuple[bytes, bytes]:
        """The unverified leaves (DER) that the client port and the peer port present."""
        deadline = Deadline.after(self._clock, timeout_seconds)
        client, _ = self._handshake(self._ports.client, self._files.client, deadline)
        peer, _ = self._handshake(self._ports.peer, self._files.member, deadline)
        return client, peer

    def accepts(self, *, timeout_seconds: float = 20.0) -> frozenset[bytes]:
        """The names (DER) of the CAs that the running etcd accepts on both ports."""
        deadline = Deadline.after(self._clock, timeout_seconds)
        _, client = self._handshake(self._ports.client, self._files.member, deadline)
        _, peer = self._handshake(self._ports.peer, self._files.member, deadline)
        return client & peer

    def _handshake(
        self, port: int, credential: Path, deadline: Deadline
    ) -> tuple[bytes, frozenset[bytes]]:
        """The server's leaf, and the CAs that it accepts. Unverified: the leaf may be one that
        nobody trusts any more."""
        messages: dict[int, bytes] = {}

        def trace(*event: Any) -> None:
            *_, kind, message = event
            messages[kind] = message

        context = self._context(credential)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        context._msg_callback = trace  # type: ignore[attr-defined]  # `ssl` has no public way
        address = (self._address.compressed, port)
        with (
            _network_errors("the TLS handshake"),
            socket.create_connection(address, deadline.timeout(self._clock)) as plain,
            context.wrap_socket(plain) as secured,
        ):
            leaf = secured.getpeercert(binary_form=True) or b""
        return leaf, handshake.authorities(messages.get(handshake.CERTIFICATE_REQUEST, b""))

    def _post(
        self,
        path: str,
        request: Json,
        timeout_seconds: float = 20.0,
        *,
        max_bytes: int = MAX_ANSWER_BYTES,
    ) -> Answer:
        deadline = Deadline.after(self._clock, timeout_seconds)
        with self._connect(self._ports.client, self._files.client, deadline) as sock:
            raw = self._request(sock, deadline, f"POST /v3/{path}", request, max_bytes=max_bytes)
        return parse_answer(raw, Answer)

    def _call(
        self, sock: ssl.SSLSocket, path: str, request: Json, deadline: Deadline, kind: type[T]
    ) -> T:
        return parse_answer(self._request(sock, deadline, f"POST /v3/{path}", request), kind)

    @contextmanager
    def _connect(self, port: int, credential: Path, deadline: Deadline) -> Iterator[ssl.SSLSocket]:
        address = self._address.compressed
        context = self._context(credential)
        with _network_errors("the connection"):
            timeout = min(CONNECT_SECONDS, deadline.timeout(self._clock))
            with (
                socket.create_connection((address, port), timeout=timeout) as plain,
                context.wrap_socket(plain, server_hostname=address) as secured,
            ):
                yield secured

    def _request(
        self,
        sock: ssl.SSLSocket,
        deadline: Deadline,
        what: str,
        request: Json | None = None,
        *,
        max_bytes: int = MAX_ANSWER_BYTES,
    ) -> bytes:
        body = "" if request is None else msgspec.json.encode(request).decode()  # bytes: base64
        left = deadline.timeout(self._clock)
        head = (
            f"{what} HTTP/1.0",  # with 1.1, long answers would be chunked
            "Connection: keep-alive",
            "Content-Type: application/json",
            f"Content-Length: {len(body)}",
            f"Grpc-Timeout: {round(left * GRPC_SHARE * 1000)}m",
        )
        sock.settimeout(left)
        sock.sendall("\r\n".join((*head, "", body)).encode("ascii"))
        status, raw = read_answer(sock, self._clock, deadline, max_bytes=max_bytes)
        if status != 200:
            raise parse_error(status, raw)
        return raw

    def _context(self, credential: Path) -> ssl.SSLContext:
        """A new one for each call: certificates are renewed while keel runs."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        context.set_alpn_protocols(["http/1.1"])  # 2380 breaks streams of HTTP/2
        try:
            if self._files.trust.is_fifo() or credential.is_fifo():
                raise OSError("a named pipe is in its place")  # OpenSSL would wait for a writer
            context.load_verify_locations(self._files.trust)
            context.load_cert_chain(credential)
        except OSError as error:  # ssl.SSLError is one
            text = f"keel's own certificate can't be used: {type(error).__name__}: {error}"
            raise EtcdError(GrpcCode.UNAUTHENTICATED, text) from error
        return context


def _operations(puts: Sequence[KeyValue], deletes: Sequence[bytes]) -> list[Json]:
    operations: list[Json] = [
        {"requestPut": {"key": put.key, "value": put.value, "lease": str(put.lease)}}
        for put in puts
    ]
    return operations + [{"requestDeleteRange": {"key": key}} for key in deletes]


@contextmanager
def _network_errors(what: str) -> Iterator[None]:
    """Convert a network error into an EtcdError. The text has no address, because the caller knows
    the member's name."""
    try:
        yield
    except TimeoutError as error:
        raise EtcdError(GrpcCode.DEADLINE, f"{what} timed out") from error
    except TooLarge as error:
        raise EtcdError(GrpcCode.EXHAUSTED, "the response is too large") from error
    except OSError as error:  # also a rejected certificate, which TLS 1.3 reports at the first read
        text = f"{what} failed: {error.strerror or error}"
        raise EtcdError(GrpcCode.UNAVAILABLE, text[:MAX_ERROR_WORDS]) from error


def those_with_leader(
    at: EtcdAt, members: Sequence[IPv6Address], *, timeout_seconds: float
) -> tuple[IPv6Address, ...]:
    """The members whose etcd ever saw a leader, asked in parallel; no answer counts as no."""

    def ask(member: IPv6Address) -> bool:
        try:
            return at(member).had_leader(timeout_seconds=timeout_seconds)
        except EtcdError:
            return False

    return tuple(member for member, led in in_parallel(ask, members).items() if led)
