"""The client for etcd's gateway, against answers recorded from real etcd."""

import gzip
import json
import os
import ssl
from ipaddress import IPv6Address

import pytest

from keel.mesh import etcdclient
from keel.mesh.etcd_errors import NAMELESS, Cause, GrpcCode, cause_of, corrupt_members
from keel.mesh.etcdclient import GatewayClient, those_with_leader
from keel.mesh.etcdclient.answers import parse_transfers
from keel.mesh.etcdclient.transport import MAX_ANSWER_BYTES
from keel.mesh.etcdpki import parse_credential
from keel.mesh.etcdpki.certs import der
from keel.ports.etcd import Alarm, EtcdMember, EtcdStatus, KeyCount, KeyValue, Transfers
from keel.results.errors import BadValue, EtcdError, Internal
from keel.values.record_types import replace
from keel.values.types import LOCALHOST, Secret
from tests.etcdclient.gateway import serve, write_files
from tests.fakes.clock import VirtualClock

HEADER = '"header":{"cluster_id":"12433456198711374685", "member_id":"10774284985251642079"}'
STATUS = (
    '{"header":{"cluster_id":"12433456198711374685", "member_id":"10774284985251642079",'
    ' "revision":"1", "raft_term":"2"}, "version":"3.5.16", "dbSize":"20480",'
    ' "leader":"18202867056464259622", "raftIndex":"8", "raftTerm":"2",'
    ' "raftAppliedIndex":"7", "dbSizeInUse":"16384"}'
)
STATUS_NO_LEADER = (
    '{"header":{"cluster_id":"12433456198711374685","member_id":"10774284985251642079",'
    '"revision":"2","raft_term":"2"},"version":"3.5.16","dbSize":"20480","raftIndex":"15",'
    '"raftTerm":"2","raftAppliedIndex":"15","errors":["etcdserver: no leader"],'
    '"isLearner":true,"dbSizeInUse":"16384"}'
)
UNSTARTED = (
    '{"ID":"17391024687927146502", "peerURLs":["https://[fd0a:1b2c:3d4e::64:1]:2380"],'
    ' "isLearner":true}'
)
STARTED = (
    '{"ID":"10774284985251642079", "name":"keel-fd0a1b2c3d4e00000000000000610001",'
    ' "peerURLs":["https://[fd0a:1b2c:3d4e::61:1]:2380"],'
    ' "clientURLs":["https://[fd0a:1b2c:3d4e::61:1]:2379"]}'
)
LEARNER = EtcdMember(
    id=17391024687927146502,
    name="",
    peer_urls=("https://[fd0a:1b2c:3d4e::64:1]:2380",),
    client_urls=(),
    learner=True,
)


@pytest.fixture
def gateway(tmp_path):
    with serve(tmp_path) as found:
        yield found


def asked(gateway):
    """First line, headers in lower case, and the JSON of the last request."""
    head, _, body = gateway.requests[-1].decode().partition("\r\n\r\n")
    first, *lines = head.split("\r\n")
    headers = dict(line.lower().split(": ", 1) for line in lines)
    return first, headers, json.loads(body) if body else None


def error_of(act):
    with pytest.raises(EtcdError) as caught:
        act()
    return caught.value


def test_keys_are_counted_at_a_revision_without_being_transferred(gateway):
    answer = '{"header":{"cluster_id":"1", "revision":"2005"}, "count":"2000"}'
    gateway.says(answer.encode())
    assert gateway.client.count_keys() == KeyCount(revision=2005, count=2000)
    _, _, request = asked(gateway)
    every = {"key": "AA==", "range_end": "AA==", "count_only": True}
    assert request == every | {"serializable": False, "revision": "0"}
    gateway.says(answer.encode())
    found = gateway.client.count_keys(revision=7, local=True)
    assert found == KeyCount(revision=7, count=2000)
    assert asked(gateway)[2] == every | {"serializable": True, "revision": "7"}


def test_keys_are_read_a_page_at_a_time(gateway):
    one = '{"key":"YQ==", "create_revision":"2", "value":"AP8=", "lease":"7587"}'
    gateway.says(f'{{"kvs":[{one}, {{"key":"Yg=="}}], "more":true, "count":"9"}}'.encode())
    assert gateway.client.read_range(b"a", b"\0", limit=2, revision=5).keys == (
        KeyValue(key=b"a", value=b"\x00\xff", lease=7587),
        KeyValue(key=b"b", value=b""),
    )
    _, _, request = asked(gateway)
    asks = {"key": "YQ==", "range_end": "AA==", "serializable": True}
    assert request == asks | {"count_only": False, "limit": "2", "revision": "5"}


def test_a_single_key_may_be_larger_than_a_page(gateway):
    answer = b'{"kvs":[{"key":"YQ==", "value":"%s"}], "count":"9"}' % (b"AAAA" * (2 << 20))
    gateway.says(answer)
    page = gateway.client.read_range(b"a", b"b", limit=1, revision=5)
    assert (len(page.keys[0].value), page.count) == (6 << 20, 9)
    assert asked(gateway)[2]["range_end"] == "Yg=="
    gateway.says(answer)
    assert len(gateway.client.get(b"a")) == 6 << 20
    error = error_of(lambda: gateway.client.read_range(b"a", b"b", limit=2, revision=5))
    assert "too large with limit=2" in error.summary()
    assert "a smaller `limit`" in error.remedy()


@pytest.mark.parametrize(("value", "quota"), [(b"2.68435456e+08", 256 << 20), (b"-1", None)])
def test_the_quota_is_read_from_the_metrics(gateway, value, quota):
    name = b"etcd_server_quota_backend_bytes"
    gateway.says(b"# TYPE %s gauge\n%s %s\n" % (name, name, value))
    assert gateway.client.quota() == quota


QUOTA_PACKED = gzip.compress(b"etcd_server_quota_backend_bytes 2.68435456e+08\n")


def test_the_metrics_are_requested_with_gzip(gateway):
    gateway.says(QUOTA_PACKED)
    assert gateway.client.quota() == 256 << 20
    assert asked(gateway)[1]["accept-encoding"] == "gzip"


@pytest.mark.parametrize(
    ("packed", "text"),
    [
        (gzip.compress(bytes(5 << 20)), "too large"),
        (QUOTA_PACKED[:-12], "truncated"),
        (QUOTA_PACKED[:-8] + bytes(8), "malformed"),
    ],
    ids=["large", "truncated", "damaged"],
)
def test_packed_metrics_must_be_small_and_whole(gateway, packed, text):
    gateway.says(packed)
    assert text in error_of(gateway.client.quota).message


def test_the_slow_syncs_are_read_from_the_histogram(gateway):
    line = b'etcd_disk_wal_fsync_duration_seconds_bucket{le="%s"} %s\n'
    buckets = {b"0.256": b"7", b"0.512": b"1e+06", b"+Inf": b"1.000009e+06"}
    gateway.says(b"".join(line % bucket for bucket in buckets.items()))
    syncs = gateway.client.log_syncs()
    assert (syncs.total, syncs.slow) == (1_000_009, 9)


def test_the_transfers_are_read_from_the_metrics():
    metrics = b"""\
etcd_mvcc_db_total_size_in_use_in_bytes 2.0709376e+07
etcd_network_peer_received_bytes_total{From="0"} 7920
etcd_network_peer_received_bytes_total{From="8e5cd8f72c83eac5"} 1.454703e+06
etcd_network_snapshot_receive_inflights_total{From="8e5cd8f72c83eac5"} 1
etcd_network_snapshot_send_inflights_total{To="3348ebb438408427"} 0
etcd_network_snapshot_send_inflights_total{To="b"} 1
etcd_server_has_leader 1
"""
    assert parse_transfers(metrics) == Transfers(
        sends_to=frozenset({0xB}),
        receives_from=frozenset({0x8E5CD8F72C83EAC5}),
        received_bytes={0: 7920, 0x8E5CD8F72C83EAC5: 1_454_703},
        db_used_bytes=20_709_376,
        has_leader=True,
    )
    assert parse_transfers(b"") == Transfers()


def test_the_peer_port_lists_members_in_a_format_of_its_own(gateway):
    gateway.says(b'[{"id":16159031958264087075,"peerURLs":["https://[fd74::1]:2380"],"name":"x"}]')
    (member,) = gateway.client.peer_port_members()
    assert (member.id, str(member.address)) == (16159031958264087075, "fd74::1")


def test_metrics_without_the_histogram_are_an_error(gateway):
    gateway.says(b"")
    with pytest.raises(EtcdError, match="lack the durations"):
        gateway.client.log_syncs()


def test_keys_are_written_in_one_transaction_whose_answer_must_cover_them_all(gateway):
    gateway.says(b'{"succeeded":true, "responses":[{"response_put":{}}, {}]}')
    gateway.says(b'{"succeeded":true}')  # etcd ignores operations that it does not know
    wanted = KeyValue(key=b"a", value=b"1", lease=7)
    gateway.client.write_keys([wanted], [b"b"])
    put = {"requestPut": {"key": "YQ==", "value": "MQ==", "lease": "7"}}
    operations = [put, {"requestDeleteRange": {"key": "Yg=="}}]
    assert asked(gateway)[2] == {"success": operations}
    with pytest.raises(Internal):
        gateway.client.write_keys([wanted], ())


def test_a_lease_is_granted_under_its_old_id(gateway):
    gateway.says(b'{"ID":"7587", "TTL":"60"}')
    gateway.client.grant_lease(7587, 60)
    assert asked(gateway)[2] == {"ID": "7587", "TTL": "60"}


def test_a_status_is_read_with_its_64_bit_numbers(gateway):
    gateway.says(STATUS.encode())
    assert gateway.client.status() == EtcdStatus(
        member_id=10774284985251642079,
        cluster_id=12433456198711374685,
        leader=18202867056464259622,
        raft_term=2,
        raft_index=8,
        applied_index=7,
        learner=False,
        db_size_bytes=20480,
        db_used_bytes=16384,
        version="3.5.16",
        errors=(),
    )


MEMBERS = f'{{{HEADER}, "members":[{STARTED}]}}'


def test_look_requests_the_status_and_the_linearizable_member_list(gateway):
    gateway.says(STATUS.encode())
    gateway.says(MEMBERS.encode())
    found = gateway.client.look()
    assert found.leader == 18202867056464259622
    assert found.members is not None
    assert [one.learner for one in found.members] == [False]
    assert gateway.connections == 1
    first, asked_with, body = asked(gateway)
    assert first == "POST /v3/cluster/member/list HTTP/1.1"
    assert asked_with["grpc-timeout"] == "15000m"
    assert body == {"linearizable": True}


def test_look_requests_no_member_list_without_a_leader(gateway):
    gateway.says(STATUS_NO_LEADER.encode())
    status = gateway.client.look()
    assert (status.leader, status.learner, status.members) == (0, True, None)
    assert status.errors == ("etcdserver: no leader",)
    assert len(gateway.requests) == 1


def test_look_returns_the_status_when_the_member_list_times_out(gateway):
    gateway.says(STATUS.encode())
    gateway.says(b'{"code":4,"message":"etcdserver: request timed out"}', status=504)
    found = gateway.client.look()
    assert found.raft_index == 8
    assert found.members is None


def test_look_fails_on_an_empty_error_response(gateway):
    gateway.says(b"", status=503)
    assert error_of(gateway.client.look).grpc_code == GrpcCode.UNKNOWN


def test_a_request_can_use_another_credential(gateway, tmp_path):
    gateway.says(STATUS.encode())
    gateway.client.status(credential=gateway.files.member)
    other = write_files(tmp_path, generation=2).client
    refused = error_of(lambda: gateway.client.status(credential=other))
    assert refused.grpc_code == GrpcCode.UNAVAILABLE


@pytest.mark.parametrize("own_copy", [False, True], ids=["the list", "a member's own copy"])
def test_the_member_list_is_read_linearizably_or_from_the_local_copy(gateway, own_copy):
    gateway.says(f'{{{HEADER},\n "members":[{STARTED},  {UNSTARTED}]}}'.encode())
    ask = gateway.client.listed if own_copy else gateway.client.members
    started, unstarted = ask()
    assert started.name == "keel-fd0a1b2c3d4e00000000000000610001"
    assert not started.learner
    assert unstarted == LEARNER
    assert asked(gateway)[2] == {"linearizable": not own_copy}


def test_a_learner_that_etcd_adds_as_a_voter_is_a_bug(gateway):
    gateway.says(f'{{{HEADER}, "member":{UNSTARTED}, "members":[]}}'.encode())
    gateway.says(f'{{{HEADER}, "member":{STARTED}}}'.encode())
    url = LEARNER.peer_urls[0]
    assert gateway.client.add_learner(url) == LEARNER
    assert asked(gateway)[2] == {"peerURLs": [url], "isLearner": True}
    with pytest.raises(Internal, match="as a voter"):
        gateway.client.add_learner(url)


ID = str(LEARNER.id)


@pytest.mark.parametrize(
    ("call", "path", "sent"),
    [
        (lambda client: client.status(), "maintenance/status", {}),
        (lambda client: client.promote(LEARNER.id), "cluster/member/promote", {"ID": ID}),
        (lambda client: client.remove(LEARNER.id), "cluster/member/remove", {"ID": ID}),
        (
            lambda client: client.move_leader(LEARNER.id),
            "maintenance/transfer-leadership",
            {"targetID": ID},
        ),
        (
            lambda client: client.disarm(LEARNER.id),
            "maintenance/alarm",
            {"action": "DEACTIVATE", "memberID": ID, "alarm": "CORRUPT"},
        ),
        (lambda client: client.compact(7), "kv/compaction", {"revision": "7", "physical": True}),
        (lambda client: client.defragment(), "maintenance/defragment", {}),
    ],
    ids=["status", "promote", "remove", "move leader", "disarm", "compact", "defragment"],
)
def test_each_call_uses_etcds_path_and_a_timeout_below_the_clients(gateway, call, path, sent):
    gateway.says(STATUS.encode())
    call(gateway.client)
    first, headers, body = asked(gateway)
    assert (first, body) == (f"POST /v3/{path} HTTP/1.1", sent)
    assert headers["grpc-timeout"] == "15000m"


def test_compacting_an_already_compacted_revision_succeeds(gateway):
    said = '{"code":11, "message":"etcdserver: mvcc: required revision has been compacted"}'
    gateway.says(said.encode(), status=400)
    gateway.says(b'{"code":8, "message":"etcdserver: too many requests"}', status=429)
    gateway.client.compact(7)
    with pytest.raises(EtcdError):
        gateway.client.compact(7)


def test_the_data_hash_is_read_as_a_plain_number(gateway):
    header = b'"header":{"cluster_id":"1","member_id":"2","revision":"7"}'
    gateway.says(b"{" + header + b',"hash":3735928559,"compact_revision":"4"}')
    assert gateway.client.data_hash() == (7, 4, 0xDEADBEEF)
    assert asked(gateway)[0] == "POST /v3/maintenance/hashkv HTTP/1.1"


def test_a_hash_that_is_not_a_number_is_an_error(gateway):
    gateway.says(f'{{{HEADER},"hash":"many"}}'.encode())
    assert cause_of(error_of(gateway.client.data_hash)) is Cause.OTHER


def test_keys_and_values_are_bytes(gateway):
    gateway.says(f"{{{HEADER}}}".encode())
    gateway.says(f'{{{HEADER}, "kvs":[{{"key":"a2V5", "value":"AP8="}}], "count":"1"}}'.encode())
    gateway.says(f'{{{HEADER}, "kvs":[{{"key":"a2V5"}}], "count":"1"}}'.encode())
    gateway.says(f"{{{HEADER}}}".encode())
    client = gateway.client
    client.put(b"key", b"\x00\xff")
    assert asked(gateway)[2] == {"key": "a2V5", "value": "AP8="}
    assert client.get(b"key") == b"\x00\xff"
    assert client.get(b"key") == b""
    assert client.get(b"other") is None


@pytest.mark.parametrize(
    ("version", "led"),
    [("not_decided", False), ("3.5.0", True), ("", False)],
)
def test_a_cluster_version_shows_that_there_was_a_leader(gateway, version, led):
    gateway.says(f'{{"etcdserver":"3.5.16","etcdcluster":"{version}"}}'.encode())
    assert gateway.client.had_leader() is led
    assert asked(gateway)[0] == "GET /version HTTP/1.1"


def status_with(*errors, **fields):
    return json.dumps(json.loads(STATUS) | {"errors": errors} | fields).encode()


@pytest.mark.parametrize("call", [GatewayClient.status, GatewayClient.look])
def test_the_alarms_come_from_etcds_list_whatever_their_texts_are(gateway, call):
    gateway.says(status_with("a format of the future"))
    if call is GatewayClient.look:
        gateway.says(MEMBERS.encode())
    listed = [
        {"memberID": str(2**64 - 1), "alarm": "NOSPACE"},
        {"alarm": "CORRUPT"},
        {"memberID": "7", "alarm": "OF_THE_FUTURE"},
    ]
    gateway.says(json.dumps({"alarms": listed}).encode())
    status = call(gateway.client)
    assert status.alarms == ((NAMELESS, Alarm.CORRUPT), (2**64 - 1, Alarm.FULL))
    assert corrupt_members(status) == {NAMELESS}
    first, _, body = asked(gateway)
    assert (first, body) == ("POST /v3/maintenance/alarm HTTP/1.1", {"action": "GET"})


def test_a_status_without_errors_adds_nothing_to_etcds_log(gateway):
    gateway.says(STATUS.encode())
    assert gateway.client.status().alarms == ()
    assert len(gateway.requests) == 1


@pytest.mark.parametrize("fields", [{"leader": "0"}, {"isLearner": True}], ids=str)
@pytest.mark.parametrize(
    ("said", "alarms"),
    [
        ("memberID:18446744073709551615 alarm:NOSPACE ", [(2**64 - 1, Alarm.FULL)]),  # 3.5, 3.6
        ("memberID:7 alarm:NOSPACE", [(7, Alarm.FULL)]),  # one build of 3.7
        ("memberID:7  alarm:NOSPACE", [(7, Alarm.FULL)]),  # another build of 3.7
        ("memberID:7 alarm:CORRUPT ", [(7, Alarm.CORRUPT)]),
        ("alarm:CORRUPT ", [(NAMELESS, Alarm.CORRUPT)]),
        ("memberID:x alarm:CORRUPT ", []),
        ("memberID:18446744073709551616 alarm:CORRUPT ", []),
        ("memberID:7 alarm:NONE ", []),
        ("etcdserver: no leader", []),
    ],
)
def test_the_texts_count_where_etcd_has_no_list_of_alarms(gateway, fields, said, alarms):
    gateway.says(status_with(said, **fields))
    assert list(gateway.client.status().alarms) == alarms
    assert len(gateway.requests) == 1


def test_the_texts_count_if_the_list_of_alarms_times_out(gateway):
    gateway.says(status_with("memberID:7  alarm:NOSPACE"))
    gateway.says(b'{"code":4,"message":"etcdserver: request timed out"}', status=504)
    assert gateway.client.status().alarms == ((7, Alarm.FULL),)
    assert asked(gateway)[1]["grpc-timeout"] == "1500m"


@pytest.mark.parametrize(
    ("status", "body", "cause"),
    [
        (503, '{"code":14, "message":"etcdserver: unhealthy cluster"}', Cause.UNHEALTHY),
        (503, '{"code":14, "message":"etcdserver: request timed out"}', Cause.OTHER),
        (
            400,
            '{"code":9, "message":"etcdserver: too many learner members in cluster"}',
            Cause.TOO_MANY_LEARNERS,
        ),
        (
            400,
            '{"code":9,  "message":"etcdserver: can only promote a learner member'
            ' which is in sync with leader"}',
            Cause.NOT_IN_SYNC,
        ),
        (400, '{"code":9, "message":"etcdserver: can only promote a learner member"}', Cause.OTHER),
        (400, '{"code":9, "message":"etcdserver: Peer URLs already exists"}', Cause.ALREADY_THERE),
        (400, '{"code":9, "message":"etcdserver: member ID already exist"}', Cause.ALREADY_THERE),
        (429, '{"error":"x","code":8,"message":"mvcc: database space exceeded"}', Cause.OTHER),
        (500, '{"error":{"grpc_code":13,"message":"boom"}}', Cause.OTHER),
        (400, "CommonName of client sending a request will be ignored", Cause.AUTH_REQUIRED),
        (500, '{"code":"14","message":7}', Cause.OTHER),
        (500, "[]", Cause.OTHER),
    ],
    ids=[
        "unhealthy", "timed out", "learners", "not in sync",
        "no learner", "URL exists", "ID exists", "full, upstream's form",
        "a stream's form", "plain text", "odd types", "no object",
    ],
)  # fmt: skip
def test_errors_of_debians_and_upstreams_gateway_are_classified(gateway, status, body, cause):
    gateway.says(body.encode(), status=status)
    error = error_of(gateway.client.status)
    assert cause_of(error) is cause
    assert error.summary()


@pytest.mark.parametrize(
    "body",
    [
        b"",
        b"{",
        b"[]",
        b"{}",
        b'{"header":[]}',
        STATUS.replace('"8"', '"-8"').encode(),
        STATUS.replace('"version":"3.5.16"', '"version":3').encode(),
        STATUS_NO_LEADER.replace('["etcdserver: no leader"]', "[1]").encode(),
        STATUS_NO_LEADER.replace('["etcdserver: no leader"]', '"x"').encode(),
        b"[" * 100_000,
    ],
    ids=[
        "empty", "torn", "a list", "no header", "header is a list", "negative",
        "version is a number", "errors of numbers", "errors are a text", "deep",
    ],
)  # fmt: skip
def test_a_malformed_status_is_an_error(gateway, body):
    gateway.says(body)
    assert error_of(gateway.client.status).grpc_code == GrpcCode.INTERNAL


@pytest.mark.parametrize(
    "body",
    ['{"kvs":{}}', '{"kvs":[1]}', '{"kvs":[{"value":"%"}]}'],
    ids=["no list", "no object", "no base64"],
)
def test_a_malformed_value_is_an_error(gateway, body):
    gateway.says(body.encode())
    assert error_of(lambda: gateway.client.get(b"k")).grpc_code == GrpcCode.INTERNAL


def test_an_oversized_answer_is_an_error(gateway):
    gateway.says(b" " * (MAX_ANSWER_BYTES + 1))
    assert error_of(gateway.client.status).grpc_code == GrpcCode.EXHAUSTED


def test_an_answer_without_a_length_is_read_until_the_connection_closes(gateway):
    gateway.answers.append(b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n" + STATUS.encode())
    assert gateway.client.status().raft_index == 8


def test_an_empty_response_means_unavailable(gateway):
    gateway.answers.append(b"")
    assert error_of(gateway.client.status).grpc_code == GrpcCode.UNAVAILABLE


def test_a_closed_port_means_unavailable(tmp_path):
    files = write_files(tmp_path)
    with serve(tmp_path) as gone:
        port = gone.port
    client = GatewayClient(
        LOCALHOST, files, VirtualClock(), ports=etcdclient.Ports(client=port, peer=port)
    )
    assert error_of(client.status).grpc_code == GrpcCode.UNAVAILABLE
    assert error_of(client.served).grpc_code == GrpcCode.UNAVAILABLE


@pytest.mark.parametrize("address", ["localhost", "127.0.0.1", "[::1]", None])
def test_the_client_needs_an_ipv6_address(tmp_path, address):
    with pytest.raises(BadValue, match="expected an IPv6 address"):
        GatewayClient(address, write_files(tmp_path), VirtualClock())


class Hurried(VirtualClock):
    """A clock that advances by ten seconds at every reading."""

    def monotonic(self):
        self.sleep(10)
        return super().monotonic()


def test_the_deadline_covers_the_whole_exchange(gateway):
    gateway.says(STATUS.encode())
    gateway.clock = Hurried()
    assert error_of(lambda: gateway.client.served(timeout_seconds=5)).grpc_code == GrpcCode.DEADLINE
    assert error_of(lambda: gateway.client.status(timeout_seconds=5)).grpc_code == GrpcCode.DEADLINE


def test_tls_1_2_is_never_used(tmp_path):
    with serve(tmp_path, latest=ssl.TLSVersion.TLSv1_2) as old:
        old.says(STATUS.encode())
        assert error_of(old.client.status).grpc_code == GrpcCode.UNAVAILABLE
        assert old.requests == []


def test_nothing_is_sent_to_a_server_of_another_root(gateway, tmp_path):
    other = tmp_path / "other"
    other.mkdir()
    gateway.says(STATUS.encode())
    gateway.files = write_files(other, generation=2)
    assert error_of(gateway.client.status).grpc_code == GrpcCode.UNAVAILABLE
    assert gateway.requests == []


@pytest.mark.parametrize("name", ["client", "trust"])
def test_nothing_is_sent_without_the_clients_certificates(gateway, name):
    getattr(gateway.files, name).unlink()
    assert error_of(gateway.client.status).grpc_code == GrpcCode.UNAUTHENTICATED
    os.mkfifo(getattr(gateway.files, name))
    assert error_of(gateway.client.status).grpc_code == GrpcCode.UNAUTHENTICATED
    assert gateway.requests == []


def test_the_peer_port_is_queried_with_the_member_certificate(gateway):
    gateway.says(b'{"etcdcluster":"3.5.0"}')
    gateway.files = replace(gateway.files, client=gateway.files.client.with_name("none.pem"))
    assert gateway.client.had_leader()


def test_an_unreachable_member_counts_as_having_no_leader(gateway):
    gateway.says(b'{"etcdcluster":"3.5.0"}')
    silent, led = IPv6Address("fd00::1"), IPv6Address("fd00::2")

    def at(member):
        if member == silent:
            raise EtcdError(GrpcCode.UNAVAILABLE, "nobody")
        return gateway.client

    assert those_with_leader(at, [silent, led], timeout_seconds=5) == (led,)
    assert those_with_leader(at, [], timeout_seconds=5) == ()


def test_the_servers_certificate_is_read_without_being_trusted(gateway, tmp_path):
    shown = der(parse_credential(Secret(gateway.files.member.read_bytes())).leaf)
    stranger = write_files(tmp_path, generation=2)
    gateway.files = replace(gateway.files, trust=stranger.trust)
    assert gateway.client.served() == (shown, shown)


def test_a_server_that_names_no_root_yields_no_accepted_roots(gateway):
    """Python's server names no root. The lab tests the roots that etcd names."""
    assert gateway.client.accepts() == frozenset()
