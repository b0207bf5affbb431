"""keel's settings, certificates, computed IDs and client, against Debian 13's etcd."""

from __future__ import annotations

import re
import shutil
import socket
import ssl
from collections.abc import Callable
from ipaddress import IPv6Address
from pathlib import Path

import pytest

from keel.mesh.etcd.local.start_guard import is_awaited
from keel.mesh.etcd_errors import Cause, cause_of
from keel.mesh.etcd_ids import bootstrap_cluster_id, member_id, member_name, peer_url
from keel.mesh.etcdclient import GatewayClient, those_with_leader
from keel.mesh.etcdconf import EtcdSettings, render_env
from keel.mesh.etcdmsg import new_record
from keel.mesh.etcdpki import Credential, encode_credential
from keel.mesh.etcdpki.certs import fingerprint, serial_of
from keel.mesh.etcdpki.crls import Reason, Revoked
from keel.mesh.etcdstate import RecordState
from keel.mesh.etcdstate.bootstraps import BootstrapAttempt, BootstrapMember
from keel.places.paths import Paths
from keel.ports.local_etcd import DataState
from keel.results.errors import EtcdError
from keel.system.clock import SystemClock
from keel.system.etcd import EtcdUnit
from keel.system.files import DurableFiles
from keel.system.processes import Programs
from keel.system.systemd import Systemd
from keel.values.record_types import replace
from keel.values.types import LOCALHOST, Nonce, SigningKey
from netns.etcd.cluster import (
    FORMATION,
    NOW,
    TOKEN,
    Member,
    Network,
    address,
    binary,
    credential,
    from_inside,
    install,
    run,
    unanswered,
    until,
)
from netns.machines.process import SHORT_PATIENCE_SECONDS
from tests.etcdpki import make as pki

ABC = [address(name) for name in "abc"]


def error_of(act: Callable[[], object]) -> EtcdError:
    with pytest.raises(EtcdError) as caught:
        act()
    return caught.value


def cause(act: Callable[[], object]) -> Cause:
    return cause_of(error_of(act))


def test_etcd_knows_every_variable_that_keel_sets() -> None:
    """`--help` leaves out some flags, but etcd refuses a flag that it does not know."""
    settings = EtcdSettings(address=ABC[0], members=tuple(ABC), state=RecordState.NEW, token=TOKEN)
    for line in render_env(settings).decode().splitlines()[1:]:
        name, _, value = line.removeprefix("ETCD_").partition("=")
        flag = f"--{name.lower().replace('_', '-')}={value}"
        assert "etcd Version" in run(str(binary()), flag, "--version")


def test_a_bootstrap_has_the_ids_that_keel_computed(cluster: Network) -> None:
    status = cluster.client("b").status()
    assert status.cluster_id == bootstrap_cluster_id(ABC, TOKEN)
    assert status.member_id == member_id(address("b"), TOKEN)
    assert status.version == "3.5.16"
    assert not status.learner
    assert {one.id for one in cluster.client("a").members()} == {
        member_id(each, TOKEN) for each in ABC
    }
    assert {one.name for one in cluster.client("c").members()} == {
        member_name(each) for each in ABC
    }


def test_what_is_written_through_one_member_is_read_through_another(cluster: Network) -> None:
    cluster.client("a").put(b"key", b"\x00\xff")
    assert cluster.client("c").get(b"key") == b"\x00\xff"
    assert cluster.client("c").get(b"other") is None


def test_it_listens_on_its_overlay_address_and_loopback_only(cluster: Network) -> None:
    a = cluster.members["a"]
    lines = run(*a.inside("ss", "-Hltn")).splitlines()
    assert {line.split()[3] for line in lines} == {
        f"[{a.address}]:2379",
        f"[{a.address}]:2380",
        "[::1]:2379",
        "[::1]:2381",
    }
    local = from_inside(a, lambda: cluster.client("a", local=True).status())
    assert local.cluster_id == bootstrap_cluster_id(ABC, TOKEN)


def test_the_peer_port_responds_before_a_leader_exists_and_reports_the_election(
    network: Network,
) -> None:
    for name in "abc":
        network.member(name)
    network.members["a"].start("abc")
    ask = network.client("a", of="b")
    until(lambda: not from_inside(network.members["b"], ask.had_leader))
    assert unanswered(error_of(lambda: ask.status(timeout_seconds=2)))
    network.members["c"].start("abc")
    until(lambda: from_inside(network.members["b"], ask.had_leader))


def test_a_member_that_restarts_alone_remembers_that_it_had_a_leader(cluster: Network) -> None:
    cluster.client("a").put(b"key", b"value")
    for name in "abc":
        cluster.members[name].kill()
    cluster.members["a"].start("abc")
    b = cluster.members["b"]

    def at(where: IPv6Address) -> GatewayClient:
        return GatewayClient(where, b.files, SystemClock())

    until(
        lambda: (
            from_inside(b, lambda: those_with_leader(at, [ABC[0], ABC[2]], timeout_seconds=5))
            == (ABC[0],)
        )
    )


def test_etcd_starts_as_new_without_its_log_and_keel_detects_the_missing_log(
    cluster: Network, tmp_path: Path
) -> None:
    c, paths = cluster.members["c"], Paths(root=tmp_path / "root")
    paths.etcd_data.parent.mkdir(parents=True)
    paths.etcd_data.symlink_to(c.scratch / "data")
    proc = Programs()
    unit = EtcdUnit(paths, files=DurableFiles(), units=Systemd(proc), proc=proc)
    assert unit.data_state() is DataState.PRESENT
    c.kill()
    before = c.log.stat().st_size
    shutil.rmtree(paths.etcd_log)
    assert unit.data_state() is DataState.NO_LOG
    c.start("abc", RecordState.EXISTING)
    until(lambda: list(paths.etcd_log.glob("*.wal")))
    until(lambda: b'"starting local member"' in c.log.read_bytes()[before:])


def test_a_third_member_that_starts_late_joins_the_existing_cluster(network: Network) -> None:
    record = new_record(
        bootstrap_of_three(),
        mesh=pki.MESH,
        epoch=1,
        nonce=Nonce("ab" * 16),
        state=RecordState.NEW,
        members=ABC,
        root=fingerprint(network.root.certificate),
        crl_number=1,
        holder=b"",
        now=NOW,
    )
    for name in "abc":
        network.member(name)
    network.members["a"].start("abc")
    network.members["c"].start("abc")
    until(lambda: network.client("a").status().leader)
    network.client("a").put(b"early", b"kept")

    def at(where: IPv6Address) -> GatewayClient:
        return GatewayClient(where, network.members["b"].files, SystemClock())

    def awaited() -> bool:
        return is_awaited(at, [ABC[0], ABC[2]], record, ABC[1])

    assert awaited()
    network.members["b"].start("abc", RecordState.EXISTING)
    until(lambda: network.client("b").get(b"early") == b"kept")
    assert network.client("b").status().member_id == member_id(ABC[1], TOKEN)
    assert not awaited()


def bootstrap_of_three() -> BootstrapAttempt:
    return BootstrapAttempt(
        formation=FORMATION,
        nonce=Nonce("ab" * 16),
        members=tuple(BootstrapMember(address=each, key=SigningKey("00" * 32)) for each in ABC),
        cluster_id=bootstrap_cluster_id(ABC, TOKEN),
        reserved=NOW,
        expires=NOW,
    )


def test_a_learner_is_added_refused_promoted_and_removed(cluster: Network) -> None:
    d = cluster.member("d")
    client = cluster.client("a")
    until(lambda: client.add_learner(peer_url(d.address)))  # Refused for 5 s after a bootstrap.
    [added] = [one for one in client.members() if one.learner]
    assert (added.name, added.client_urls) == ("", ())
    assert cause(lambda: client.add_learner(peer_url(address("e")))) is Cause.TOO_MANY_LEARNERS
    assert cause(lambda: client.add_learner(peer_url(d.address))) in (
        Cause.ALREADY_THERE,
        Cause.TOO_MANY_LEARNERS,
    )
    assert cause(lambda: client.promote(added.id)) is Cause.NOT_IN_SYNC
    d.start("abcd", RecordState.EXISTING)
    until(lambda: cluster.client("d").status().learner)
    assert (
        "rpc not supported for learner" in error_of(lambda: cluster.client("d").members()).message
    )

    def promoted() -> bool:
        try:
            client.promote(added.id)
        except EtcdError as error:
            return "can only promote" in error.message and cause_of(error) is not Cause.NOT_IN_SYNC
        return True

    until(promoted)
    until(lambda: not cluster.client("d").status().learner)

    def removed() -> bool:
        client.remove(added.id)
        return True

    until(removed)
    assert "member not found" in error_of(lambda: client.remove(added.id)).message


def test_without_a_quorum_nothing_is_read_or_written_and_it_says_so(cluster: Network) -> None:
    cluster.members["b"].kill()
    cluster.members["c"].kill()
    client = cluster.client("a")
    until(lambda: client.status().leader == 0)
    assert "etcdserver: no leader" in client.status().errors
    assert unanswered(error_of(lambda: client.get(b"k", timeout_seconds=4)))
    assert unanswered(error_of(lambda: client.remove(1, timeout_seconds=4)))


# --- Rejected clients


def with_files(
    cluster: Network, made: Credential, tmp_path: Path, **changes: Path
) -> GatewayClient:
    (tmp_path / "other.pem").write_bytes(encode_credential(made).reveal())
    other = tmp_path / "other.pem"
    files = replace(cluster.members["a"].files, client=other, member=other, **changes)
    return GatewayClient(address("b"), files, SystemClock())


def test_no_certificate_another_root_and_tls_1_2_are_refused(
    cluster: Network, tmp_path: Path
) -> None:
    stranger = pki.root(generation=2, now=NOW)
    foreign = with_files(cluster, credential("a", stranger, kind="client"), tmp_path)
    assert unanswered(error_of(foreign.status))
    trust = cluster.members["a"].files.trust
    for settings in ({}, {"maximum_version": ssl.TLSVersion.TLSv1_2}):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(trust)
        for name, value in settings.items():
            context.load_cert_chain(cluster.members["a"].files.client)
            setattr(context, name, value)
        with pytest.raises(OSError, match=r"(?i)ssl|alert|reset|certificate"):
            _request_status(context)


def _request_status(context: ssl.SSLContext) -> bytes:
    with (
        socket.create_connection(
            (address("b").compressed, 2379), timeout=SHORT_PATIENCE_SECONDS
        ) as plain,
        context.wrap_socket(plain, server_hostname=address("b").compressed) as tls,
    ):
        tls.sendall(
            b"POST /v3/maintenance/status HTTP/1.1\r\nHost: b\r\nContent-Length: 2\r\n\r\n{}"
        )
        return tls.recv(100)


def test_the_peer_port_rejects_client_certificates_and_those_of_another_address(
    cluster: Network, tmp_path: Path
) -> None:
    a = cluster.members["a"]
    good = GatewayClient(address("b"), a.files, SystemClock())
    assert from_inside(a, good.had_leader)
    no_address = GatewayClient(address("b"), replace(a.files, member=a.files.client), SystemClock())
    assert unanswered(error_of(lambda: from_inside(a, no_address.had_leader)))
    another = with_files(cluster, credential("c", cluster.root, kind="member"), tmp_path)
    assert unanswered(error_of(lambda: from_inside(a, another.had_leader)))


def test_a_revoked_intermediate_is_refused_at_once(cluster: Network) -> None:
    mine = credential("a", cluster.root, kind="client").chain[0]
    revoked = Revoked(serial=serial_of(mine), reason=Reason.CESSATION, at=NOW)
    client = cluster.client("b", of="a")
    until(lambda: client.status().leader)
    install(cluster.members["b"], cluster.root, revoked, number=2)
    assert unanswered(error_of(client.status))
    until(lambda: cluster.client("c", of="a").status().leader)


def test_a_program_reads_and_writes_and_is_no_member(cluster: Network, tmp_path: Path) -> None:
    a, made = cluster.members["a"], pki.program(cluster.root, address=address("a"), now=NOW)
    program = with_files(cluster, made, tmp_path)
    program.put(b"by", b"a program")
    assert program.get(b"by") == b"a program"
    assert unanswered(error_of(lambda: from_inside(a, program.had_leader)))
    revoked = Revoked(serial=serial_of(made.leaf), reason=Reason.CESSATION, at=NOW)
    install(cluster.members["b"], cluster.root, revoked, number=2)
    assert unanswered(error_of(program.status))


def test_users_that_somebody_enabled_bar_keel_until_its_line_is_typed(cluster: Network) -> None:
    a, client = cluster.members["a"], cluster.client("a")
    for words in ("user add root:x", "role add root", "user grant-role root root", "auth enable"):
        run(*a.inside(*etcdctl(a), *words.split()))
    until(lambda: cause(client.status) is Cause.AUTH_REQUIRED)
    assert cause(lambda: client.remove(1)) is Cause.AUTH_REQUIRED
    run(*a.inside(*etcdctl(a), "--user=root:x", "auth", "disable"))
    until(lambda: client.status().leader)


def etcdctl(of: Member) -> list[str]:
    """Return an etcdctl command with the settings of `keel mesh etcd env`."""
    files = of.files
    return [
        str(binary().with_name("etcdctl")),
        f"--endpoints=https://[{LOCALHOST}]:2379",
        f"--cacert={files.trust}",
        f"--cert={files.client}",
        f"--key={files.client}",
        "--dial-timeout=30s",  # A login runs bcrypt, which is slow on a busy machine.
        "--command-timeout=30s",
    ]


PROBED = "etcd_network_peer_round_trip_time_seconds_bucket"
"""A metric that appears once etcd has run for half a minute."""


def test_etcd_has_every_metric_that_the_alerts_and_the_dashboard_use(cluster: Network) -> None:
    output = run(*cluster.members["a"].inside("curl", "-s", "http://[::1]:2381/metrics"))
    for path in (Path(__file__).parents[2] / "debian" / "monitoring").iterdir():
        asked = set(re.findall(r"\betcd_\w+", path.read_text()))
        assert asked, path
        assert {name for name in asked if f"\n{name}" not in output} <= {PROBED}, path
