"""Calls the v3 JSON gateway of one etcd member over TLS, with keel's client certificate.

Debian's gateway differs from upstream's. It writes 64-bit numbers as strings, omits fields that are
zero, silently ignores unknown fields in a request, and has two formats for errors.

Invariants:
* Only calls for keys, leases and the member list share connections. Every other call begins with a
  handshake, because etcd checks a certificate only then. So a status shows what a new client meets.
* A call that may change something is sent once.
* Every request has a Grpc-Timeout that is shorter than keel's deadline. Without that header,
  `member/remove` hangs forever while there is no leader (seen in etcd 3.5.16).
* Responses have a size limit, and are parsed into the records of keel.ports.etcd. No raw JSON
  leaves this package.
* Every failed request raises an EtcdError with a gRPC code. If etcd does not respond, the code is
  UNAVAILABLE or DEADLINE.
* Requests to the peer port use the member's certificate, because that port rejects certificates
  without a subject alternative name.
"""

from collections.abc import Sequence
from ipaddress import IPv6Address
from pathlib import Path
from typing import TypeVar

from msgspec import Struct

from keel.mesh.etcd_errors import Cause, GrpcCode, cause_of
from keel.mesh.etcd_ids import CLIENT_PORT, METRICS_PORT, PEER_PORT
from keel.mesh.etcdclient.answers import (
    Answer,
    KeyAnswer,
    LeaseAnswer,
    PeerPortMember,
    StatusAnswer,
    known_alarms,
    parse_answer,
    parse_error,
    parse_log_syncs,
    parse_quota,
    parse_transfers,
)
from keel.mesh.etcdclient.arguments import ipv6_address, number, read
from keel.mesh.etcdclient.transport import MAX_ANSWER_BYTES, TOO_LARGE, Connections, Json, Transport
from keel.ports import Clock, Deadline
from keel.ports.etcd import (
    Alarm,
    DataHash,
    EtcdAt,
    EtcdMember,
    EtcdStatus,
    KeyCount,
    KeyPage,
    KeyRead,
    KeyValue,
    LogSyncs,
    Transfers,
)
from keel.ports.parallel import in_parallel
from keel.results.errors import EtcdError, Internal
from keel.values.record_types import fields_of, replace

T = TypeVar("T")
# A single key has higher limits, because an operator may have raised etcd's request limit.
ONE_KEY_BYTES = 32 << 20
ONE_KEY_SECONDS = 120.0
ALARM_SECONDS = 2.0  # A status must not wait long for a quorum that may just have been lost.
NOT_DECIDED = "not_decided"
SHARED_READS = ("kv/range", "cluster/member/list", "lease/timetolive", "lease/keepalive")
SHARED_WRITES = ("kv/put", "kv/txn", "lease/grant")


class ClientFiles(Struct, frozen=True, kw_only=True):
    """The PEM files with keel's client credential, the member's credential, and the roots."""

    client: Path
    member: Path
    trust: Path


class Ports(Struct, frozen=True, kw_only=True):
    """The ports on which etcd listens. Only tests use other ports than the defaults."""

    client: int = CLIENT_PORT
    peer: int = PEER_PORT
    metrics: int = METRICS_PORT


class GatewayClient:
    """A client for the etcd at `address`. ::1 is this node's etcd. A failure raises EtcdError."""

    def __init__(
        self, address: IPv6Address, files: ClientFiles, clock: Clock, *, ports: Ports | None = None
    ) -> None:
        self._address = ipv6_address("address", address)
        self._files = files
        self._clock = clock
        self._ports = ports or Ports()
        self._transport = Transport(self._address, files.trust, clock)

    def status(
        self, *, credential: Path | None = None, timeout_seconds: float = 20.0
    ) -> EtcdStatus:
        """Query the status. `credential` is a PEM file with a certificate and a key, to use instead
        of keel's own."""
        deadline = Deadline.after(self._clock, timeout_seconds)
        with self._connections(credential) as own:
            answer = self._call(own, "maintenance/status", {}, deadline, StatusAnswer)
        return self._with_alarm_list(answer.to_status(), deadline)

    def look(self, *, timeout_seconds: float = 20.0) -> EtcdStatus:
        """Query the status, and also the members if this etcd is a voter and has a leader. Both
        requests use one connection."""
        deadline = Deadline.after(self._clock, timeout_seconds)
        status = None
        members = None
        try:
            with self._connections() as own:
                answer = self._call(own, "maintenance/status", {}, deadline, StatusAnswer)
                status = answer.to_status()
                if status.leader and not status.learner:
                    request = {"linearizable": True}
                    members = self._call(
                        own, "cluster/member/list", request, deadline, Answer
                    ).members
        except EtcdError:
            if status is None:
                raise
        return self._with_alarm_list(replace(status, members=members), deadline)

    def _with_alarm_list(self, status: EtcdStatus, deadline: Deadline) -> EtcdStatus:
        """Prefer etcd's structured list of alarms to the texts in its status.

        Only a voter with a quorum returns that list, and each request adds an entry to etcd's log.
        So a status without errors causes no request, and the texts count if the request fails.
        """
        if not status.errors or not status.leader or status.learner:
            return status
        seconds = min(ALARM_SECONDS, deadline.remaining(self._clock))
        try:
            answer = self._post("maintenance/alarm", {"action": "GET"}, seconds)
        except EtcdError:
            return status
        return replace(status, alarms=known_alarms(answer.alarms))

    def members(self, *, timeout_seconds: float = 20.0) -> tuple[EtcdMember, ...]:
        """List the members with a linearizable read. etcd's default read could miss a learner that
        was just added."""
        return self._post("cluster/member/list", {"linearizable": True}, timeout_seconds).members

    def listed(self, *, timeout_seconds: float = 20.0) -> tuple[EtcdMember, ...]:
        """Read this etcd's own copy of the member list. It needs no quorum, and may be stale."""
        return self._post("cluster/member/list", {"linearizable": False}, timeout_seconds).members

    def commit_noop(self, *, timeout_seconds: float = 20.0) -> None:
        """Add an entry to the log, and wait until this voter applies it. The request for the alarms
        does that without a new revision, and works while an alarm stops other writes."""
        self._post("maintenance/alarm", {"action": "GET"}, timeout_seconds)

    def add_learner(self, peer_url: str, *, timeout_seconds: float = 20.0) -> EtcdMember:
        request = {"peerURLs": [peer_url], "isLearner": True}
        added = self._post("cluster/member/add", request, timeout_seconds).member
        if added is None or not added.learner:
            raise Internal(f"etcd added {peer_url} as a voter instead of a learner")
        return added.to_member()

    def promote(self, member_id: int, *, timeout_seconds: float = 20.0) -> None:
        self._post(
            "cluster/member/promote", {"ID": number("member_id", member_id)}, timeout_seconds
        )

    def remove(self, member_id: int, *, timeout_seconds: float = 20.0) -> None:
        self._post("cluster/member/remove", {"ID": number("member_id", member_id)}, timeout_seconds)

    def move_leader(self, member_id: int) -> None:
        """Transfer the leadership to that voter. Only the leader accepts this call."""
        self._post("maintenance/transfer-leadership", {"targetID": number("member_id", member_id)})

    def disarm(
        self, member_id: int, alarm: Alarm = Alarm.CORRUPT, *, timeout_seconds: float = 20.0
    ) -> None:
        """Clear a member's alarm, if it is raised."""
        request = {
            "action": "DEACTIVATE",
            "memberID": number("member_id", member_id),
            "alarm": alarm.value,
        }
        self._post("maintenance/alarm", request, timeout_seconds)

    def raise_corruption_alarm(self, member_id: int, *, timeout_seconds: float = 20.0) -> None:
        """Notify all members that the data of `member_id` is corrupt. The call is idempotent."""
        request = {
            "action": "ACTIVATE",
            "memberID": number("member_id", member_id),
            "alarm": Alarm.CORRUPT.value,
        }
        self._post("maintenance/alarm", request, timeout_seconds)

    def compact(self, revision: int, *, timeout_seconds: float = 20.0) -> None:
        """Drop the history before that revision, and wait until it is gone. This is idempotent."""
        request = {"revision": number("revision", revision), "physical": True}
        try:
            self._post("kv/compaction", request, timeout_seconds)
        except EtcdError as error:
            if cause_of(error) is not Cause.COMPACTED:
                raise

    def defragment(self, *, timeout_seconds: float = 20.0) -> None:
        """Shrink this member's database. The member does not respond until that is done."""
        self._post("maintenance/defragment", {}, timeout_seconds)

    def data_hash(self, *, revision: int = 0, timeout_seconds: float = 20.0) -> DataHash:
        """Hash this member's keys and values at a revision. Revision 0 is the newest.

        Learners refuse this call. etcd's other hash is not used, because it also covers the member
        list, which differs between healthy members after an upgrade.
        """
        answer = self._post(
            "maintenance/hashkv", {"revision": number("revision", revision)}, timeout_seconds
        )
        return revision or answer.header.revision, answer.compact_revision, answer.hash

    def put(self, key: bytes, value: bytes, *, timeout_seconds: float = 20.0) -> None:
        self._post(
            "kv/put", {"key": _key(key), "value": read("value", value, bytes)}, timeout_seconds
        )

    def get(self, key: bytes, *, timeout_seconds: float = 20.0) -> bytes | None:
        """Return the key's value from a linearizable read, or None if the key does not exist."""
        kvs = self._post("kv/range", {"key": _key(key)}, timeout_seconds, ONE_KEY_BYTES).kvs
        return kvs[0].value if kvs else None

    def count_keys(self, *, revision: int = 0, local: bool = False) -> KeyCount:
        """Count all keys. Revision 0 is the newest. The read is linearizable unless `local`."""
        request = {"key": b"\0", "range_end": b"\0", "count_only": True, "serializable": local}
        answer = self._post("kv/range", {**request, "revision": number("revision", revision)})
        return KeyCount(revision=revision or answer.header.revision, count=answer.count)

    def read_key(self, key: bytes, *, revision: int = 0, timeout_seconds: float) -> KeyRead:
        """Read one key with a linearizable read. Revision 0 is the newest."""
        request = {"key": _key(key), "revision": number("revision", revision)}
        return parse_answer(self._send("kv/range", request, timeout_seconds), KeyAnswer).to_read()

    def read_range(self, start: bytes, end: bytes, *, limit: int, revision: int) -> KeyPage:
        """Read up to `limit` keys from this member's own data, from `start` to before `end`. With a
        limit of 0, the keys are only counted. Several keys together may have about 3 MB."""
        limit = read("limit", limit, int)
        request = {
            "key": _key(start),
            "range_end": _key(end),
            "serializable": True,
            "count_only": not limit,
        }
        limits = {"limit": number("limit", limit), "revision": number("revision", revision)}
        seconds, max_bytes = (
            (ONE_KEY_SECONDS, ONE_KEY_BYTES) if limit == 1 else (20.0, MAX_ANSWER_BYTES)
        )
        try:
            answer = self._post("kv/range", request | limits, seconds, max_bytes)
        except EtcdError as error:
            if limit == 1 or error.message != TOO_LARGE:
                raise
            raise EtcdError(
                GrpcCode.EXHAUSTED,
                f"the response is too large with limit={limit}: it exceeds {max_bytes >> 20} MB",
                remedy="pass a smaller `limit`, and start the next call after the last key",
            ) from error
        return KeyPage(keys=answer.kvs, count=answer.count)

    def write_keys(self, puts: Sequence[KeyValue], deletes: Sequence[bytes]) -> None:
        """Write and delete keys in one transaction."""
        operations = _operations(puts, deletes)
        if len(self._post("kv/txn", {"success": operations}).responses) != len(operations):
            raise Internal("etcd did not confirm every operation of a transaction")

    def rehearse_write(self, puts: Sequence[KeyValue], deletes: Sequence[bytes]) -> None:
        """Fail if `write_keys` would exceed a limit. No key changes, because a transaction without
        conditions never runs its `failure` branch."""
        self._post("kv/txn", {"failure": _operations(puts, deletes)})

    def create_keys(self, puts: Sequence[KeyValue], *, rehearse: bool = False) -> None:
        """In one transaction, write each key that does not exist. `rehearse` only checks the
        limits, as `rehearse_write` does."""
        rehearse = read("rehearse", rehearse, bool)
        operations = [_unless_present(put) for put in puts]
        answer = self._post("kv/txn", {"failure" if rehearse else "success": operations})
        if not rehearse and len(answer.responses) != len(operations):
            raise Internal("etcd did not confirm every operation of a transaction")

    def quota(self, *, timeout_seconds: float = 20.0) -> int | None:
        """Read the running etcd's database quota in bytes. Returns None if there is no quota."""
        return parse_quota(self._metrics(timeout_seconds))

    def log_syncs(self, *, timeout_seconds: float = 20.0) -> LogSyncs:
        """Count the syncs of etcd's log since etcd's start, and the slow ones among them."""
        return parse_log_syncs(self._metrics(timeout_seconds))

    def transfers(self, *, timeout_seconds: float = 20.0) -> Transfers:
        """Read what etcd exchanges with the other members. At ::1 this uses the port for metrics,
        because the client port does not respond before a new member has its data."""
        if not self._address.is_loopback:
            return parse_transfers(self._metrics(timeout_seconds))
        deadline = Deadline.after(self._clock, timeout_seconds)
        with self._transport.plain_connections(self._ports.metrics) as own:
            return parse_transfers(self._transport.metrics(own, deadline))

    def peer_port_members(self, *, timeout_seconds: float = 20.0) -> tuple[EtcdMember, ...]:
        """Read this etcd's own copy of the member list from the peer port, which also responds on a
        learner and during the start."""
        raw = self._from_peer_port("/members", timeout_seconds)
        listed = parse_answer(raw, tuple[PeerPortMember, ...])
        return tuple(EtcdMember(**fields_of(member)) for member in listed)

    def _metrics(self, timeout_seconds: float) -> bytes:
        deadline = Deadline.after(self._clock, timeout_seconds)
        with self._connections() as own:
            return self._transport.metrics(own, deadline)

    def _from_peer_port(self, path: str, timeout_seconds: float) -> bytes:
        deadline = Deadline.after(self._clock, timeout_seconds)
        with self._transport.connections(self._ports.peer, self._files.member) as own:
            return self._transport.request(own, deadline, path)

    def grant_lease(self, lease: int, seconds: int) -> None:
        self._post("lease/grant", {"ID": number("lease", lease), "TTL": number("seconds", seconds)})

    def renew_lease(self, lease: int, *, timeout_seconds: float) -> frozenset[bytes] | None:
        """Restart the lease's TTL, and return its keys. None if the lease does not exist."""
        request = {"ID": number("lease", lease)}
        raw = self._send("lease/timetolive", request | {"keys": True}, timeout_seconds)
        found = parse_answer(raw, LeaseAnswer)
        if not found.granted_seconds:
            return None
        raw = self._send("lease/keepalive", request, timeout_seconds)
        if parse_answer(raw, LeaseAnswer).result is None:  # A stream has its error in the body.
            raise parse_error(200, raw)
        return frozenset(found.keys)

    def had_leader(self, *, timeout_seconds: float = 20.0) -> bool:
        """Whether this etcd has ever seen a leader. The request goes to the peer port, because the
        client port does not respond before the first leader is elected."""
        answer = parse_answer(self._from_peer_port("/version", timeout_seconds), Answer)
        # The first leader writes the cluster's version to the log, and the version stays set.
        return answer.etcdcluster not in ("", NOT_DECIDED)

    def served(self, *, timeout_seconds: float = 20.0) -> tuple[bytes, bytes]:
        """The unverified certificates (DER) that the client port and the peer port present."""
        deadline = Deadline.after(self._clock, timeout_seconds)
        client, _ = self._transport.handshake(self._ports.client, self._files.client, deadline)
        peer, _ = self._transport.handshake(self._ports.peer, self._files.member, deadline)
        return client, peer

    def accepts(self, *, timeout_seconds: float = 20.0) -> frozenset[bytes]:
        """The names (DER) of the CAs that the running etcd accepts on both ports."""
        deadline = Deadline.after(self._clock, timeout_seconds)
        _, client = self._transport.handshake(self._ports.client, self._files.member, deadline)
        _, peer = self._transport.handshake(self._ports.peer, self._files.member, deadline)
        return client & peer

    def peer_port_accepts(self, *, timeout_seconds: float = 20.0) -> frozenset[bytes]:
        """The same for the peer port alone, which also responds while etcd waits for a quorum."""
        deadline = Deadline.after(self._clock, timeout_seconds)
        return self._transport.handshake(self._ports.peer, self._files.member, deadline)[1]

    def _connections(self, credential: Path | None = None) -> Connections:
        return self._transport.connections(self._ports.client, credential or self._files.client)

    def _post(
        self,
        path: str,
        request: Json,
        timeout_seconds: float = 20.0,
        max_bytes: int = MAX_ANSWER_BYTES,
    ) -> Answer:
        return parse_answer(self._send(path, request, timeout_seconds, max_bytes), Answer)

    def _send(
        self, path: str, request: Json, timeout_seconds: float, max_bytes: int = MAX_ANSWER_BYTES
    ) -> bytes:
        deadline = Deadline.after(self._clock, timeout_seconds)
        if path not in (*SHARED_READS, *SHARED_WRITES):
            with self._connections() as own:
                return self._transport.request(own, deadline, f"/v3/{path}", request)
        return self._transport.post_shared(
            self._ports.client,
            self._files.client,
            deadline,
            f"/v3/{path}",
            request,
            is_read=path in SHARED_READS,
            max_bytes=max_bytes,
        )

    def _call(
        self, own: Connections, path: str, request: Json, deadline: Deadline, kind: type[T]
    ) -> T:
        return parse_answer(self._transport.request(own, deadline, f"/v3/{path}", request), kind)


def _key(key: bytes) -> bytes:
    return read("key", key, bytes)


def _operations(puts: Sequence[KeyValue], deletes: Sequence[bytes]) -> list[Json]:
    operations: list[Json] = [
        {
            "requestPut": {
                "key": _key(put.key),
                "value": read("value", put.value, bytes),
                "lease": number("lease", put.lease),
            }
        }
        for put in puts
    ]
    return operations + [{"requestDeleteRange": {"key": _key(key)}} for key in deletes]


def _unless_present(put: KeyValue) -> Json:
    absent = {"key": _key(put.key), "target": "CREATE", "result": "EQUAL", "createRevision": "0"}
    return {"requestTxn": {"compare": [absent], "success": _operations([put], ())}}


def those_with_leader(
    at: EtcdAt, members: Sequence[IPv6Address], *, timeout_seconds: float
) -> tuple[IPv6Address, ...]:
    """Query the members in parallel, and return those whose etcd has ever seen a leader. A member
    that does not respond is left out."""

    def ask(member: IPv6Address) -> bool:
        try:
            return at(member).had_leader(timeout_seconds=timeout_seconds)
        except EtcdError:
            return False

    return tuple(member for member, led in in_parallel(ask, members).items() if led)
