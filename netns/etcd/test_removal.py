"""The hazards of removal and revocation, against Debian 13's etcd.

Each test shows what etcd does without protection, and how keel prevents the harm.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from ipaddress import IPv6Address

import pytest

from keel.mesh.etcd.cluster import member_list, quorum_policy
from keel.mesh.etcd.cluster.member_list import MemberList
from keel.mesh.etcd.cluster.quorum_policy import ClusterMember, QuorumImpact
from keel.mesh.etcd_errors import GrpcCode
from keel.mesh.etcd_ids import member_id
from keel.mesh.etcdclient import GatewayClient
from keel.mesh.etcdpki.bundle import encode_bundle, parse_bundle
from keel.mesh.etcdpki.certs import serial_of
from keel.mesh.etcdpki.crls import Reason, Revoked, new_crl, read_crl
from keel.mesh.etcdstate.learner_log import EtcdHealth
from keel.ports import Host
from keel.results.errors import EtcdError, PkiRejected
from keel.results.outcome import Waiting
from keel.system.clock import SystemClock
from keel.values.types import LOCALHOST, EtcdMemberId
from netns.etcd.cluster import (
    ELECTIONS,
    NOW,
    TOKEN,
    Network,
    address,
    credential,
    install,
    panics,
    unanswered,
    until,
)
from netns.machines.process import SHORT_PATIENCE_SECONDS
from tests.etcdpki import make as pki

ID = EtcdMemberId(1)
HEALTHY = EtcdHealth(member_id=ID, leader=ID, commit=9, applied=9, learner=False)


class LossyClient(GatewayClient):
    """A client that loses the responses to the next `lost` removals."""

    lost = 0

    def remove(self, member_id: int, *, timeout_seconds: float = 20.0) -> None:
        super().remove(member_id, timeout_seconds=timeout_seconds)
        LossyClient.lost -= 1
        if LossyClient.lost >= 0:
            raise EtcdError(GrpcCode.DEADLINE, "context deadline exceeded")


@dataclass(frozen=True)
class At:
    """The etcd clients of the member `me`."""

    network: Network
    me: str
    kind: type[GatewayClient] = GatewayClient
    names: Mapping[IPv6Address, str] = field(
        default_factory=lambda: {address(name): name for name in "abcde"}
    )

    def etcd_at(self, where: IPv6Address) -> GatewayClient:
        name = self.me if where == LOCALHOST else self.names[where]
        return self.kind(address(name), self.network.members[self.me].files, SystemClock())

    @property
    def host(self) -> Host:
        return self.network.host(self.etcd_at)


def ident(name: str) -> EtcdMemberId:
    return EtcdMemberId(member_id(address(name), TOKEN))


def try_remove(
    network: Network, by: str, name: str, kind: type[GatewayClient] = GatewayClient
) -> bool:
    """Attempt a removal once. After a leader is lost, attempts fail until the next election."""
    found = member_list.remove(At(network, by, kind).host, ident(name), (), "the removal")
    return not isinstance(found, Waiting)


def refused(act: Callable[[], object]) -> bool:
    try:
        act()
    except EtcdError as error:
        return unanswered(error)
    return False


def revocation_of(network: Network, name: str) -> Revoked:
    mine = credential(name, network.root, kind="client").chain[0]
    return Revoked(serial=serial_of(mine), reason=Reason.CESSATION, at=NOW)


def leader(network: Network, *names: str) -> str:
    """Return the leader that all these members report, or "" if they disagree."""
    output = {network.client(name).status().leader for name in names}
    return next((name for name in "abcde" if output == {ident(name)}), "")


def cluster_members(network: Network, *offline: str) -> tuple[ClusterMember, ...]:
    at = next(name for name in "abc" if name not in offline)
    found = member_list.read_list(At(network, at).host)
    assert isinstance(found, MemberList)
    return tuple(
        ClusterMember(
            id=EtcdMemberId(one.id),
            name=name,
            address=address(name),
            learner=one.learner,
            health=None if name in offline else HEALTHY,
        )
        for one in found.members
        for name in "abc"
        if one.id == ident(name)
    )


# --- The CRL


@pytest.mark.parametrize(
    "damage",
    [
        pytest.param(None, id="missing"),
        pytest.param(b"", id="empty"),
        pytest.param(b"\0" * 40, id="garbage"),
        pytest.param(b"# a comment\n-----BEGIN X509 CRL-----\n", id="a comment before a PEM"),
    ],
)
def test_every_handshake_is_refused_until_a_damaged_crl_is_installed_again(
    cluster: Network, damage: bytes | None
) -> None:
    crl = cluster.members["b"].scratch / "crl.der"
    good = crl.read_bytes()
    crl.unlink() if damage is None else crl.write_bytes(damage)
    assert refused(cluster.client("b", of="a").status)
    with pytest.raises(PkiRejected):
        read_crl(damage or b"", [cluster.root.certificate])
    crl.write_bytes(good)
    until(lambda: cluster.client("b", of="a").status().leader)


def test_an_older_crl_readmits_a_revoked_member_and_has_a_lower_number(cluster: Network) -> None:
    entry = revocation_of(cluster, "a")
    older = (cluster.members["b"].scratch / "crl.der").read_bytes()
    install(cluster.members["b"], cluster.root, entry, number=2)
    assert refused(cluster.client("b", of="a").status)
    (cluster.members["b"].scratch / "crl.der").write_bytes(older)
    until(lambda: cluster.client("b", of="a").status().leader)
    roots = [cluster.root.certificate]
    newer = read_crl(new_crl(cluster.root, [entry], number=2, now=NOW), roots)
    assert read_crl(older, roots).number < newer.number


def test_etcd_applies_a_crl_of_another_root_and_keel_rejects_that_crl(cluster: Network) -> None:
    stranger = pki.root(generation=2, now=NOW)
    forged = new_crl(stranger, [revocation_of(cluster, "a")], number=9, now=NOW)
    (cluster.members["b"].scratch / "crl.der").write_bytes(forged)
    assert refused(cluster.client("b", of="a").status)
    with pytest.raises(PkiRejected):
        read_crl(forged, [cluster.root.certificate])


def test_etcd_starts_with_a_truncated_trust_file_and_keel_rejects_that_file(
    cluster: Network,
) -> None:
    other = pki.root(generation=2, now=NOW)
    both = encode_bundle([cluster.root.certificate, other.certificate])
    cut = both[: both.rindex(b"-----END") - 20]
    c = cluster.members["c"]
    c.kill()
    (c.scratch / "trust.pem").write_bytes(cut)
    c.start("abc")
    until(lambda: b"signed by unknown authority" in c.log.read_bytes())  # g1 is not trusted.
    with pytest.raises(PkiRejected):
        parse_bundle(cut)


# --- The member list


def test_a_removal_whose_response_is_lost_is_reported_as_done(cluster: Network) -> None:
    LossyClient.lost = 1
    until(lambda: try_remove(cluster, "a", "c", LossyClient))
    assert LossyClient.lost == 0
    assert {one.id for one in cluster.client("b").members()} == {ident("a"), ident("b")}


def test_a_member_that_the_quorum_needs_is_not_removed(cluster: Network) -> None:
    until(lambda: leader(cluster, "a", "b", "c"))
    cluster.members["b"].kill()
    until(lambda: leader(cluster, "a", "c") in ("a", "c"))  # b may have been the leader.
    found = cluster_members(cluster, "b")
    assert quorum_policy.impact_of(found, address("c")) is QuorumImpact.NO_QUORUM
    assert quorum_policy.impact_of(found, address("b")) is QuorumImpact.OPEN
    # etcd also refuses the removal, once it has noticed that b is offline.
    assert not try_remove(cluster, "a", "c")
    until(lambda: try_remove(cluster, "a", "b"))
    cluster.client("a").put(b"after", b"1")


def test_one_of_two_voters_can_be_removed_while_both_are_running(
    cluster: Network,
) -> None:
    until(lambda: try_remove(cluster, "a", "c"))
    until(lambda: leader(cluster, "a", "b") in ("a", "b"))
    until(lambda: try_remove(cluster, "a", "b"))
    until(lambda: cluster.client("a").status().leader)
    cluster.client("a").put(b"alone", b"1")
    b = cluster.members["b"]
    assert b.process is not None
    # A removed member exits with status 0, so its unit is not `failed`.
    assert b.process.wait(SHORT_PATIENCE_SECONDS) == 0


def test_a_revoked_leader_leads_on_until_it_is_taken_out_of_the_list(cluster: Network) -> None:
    for elected in ELECTIONS:
        until(lambda: leader(cluster, "a", "b", "c"))
        leads, term = leader(cluster, "a", "b", "c"), cluster.client("a").status().raft_term
        one, other = (name for name in "abc" if name != leads)
        for name in (one, other):
            crl = revocation_of(cluster, leads)
            install(cluster.members[name], cluster.root, crl, number=2 + 2 * elected)
        assert refused(cluster.client(one, of=leads).status)
        for number in range(20):
            cluster.client(one).put(b"committed", str(number).encode())
        if cluster.client(one).status().raft_term == term:
            break
        # On a busy machine an unrelated election can happen. That proves nothing, so retry.
        for name in (one, other):
            install(cluster.members[name], cluster.root, number=3 + 2 * elected)
    assert leader(cluster, one, other) == leads
    until(lambda: try_remove(cluster, one, leads))
    until(lambda: leader(cluster, one, other) in (one, other))
    assert cluster.client(other).get(b"committed") == b"19"
    gone = cluster.members[leads]
    assert gone.process is not None
    assert gone.process.wait(SHORT_PATIENCE_SECONDS) == 0


def test_a_removed_member_that_starts_with_its_old_data_exits(cluster: Network) -> None:
    c = cluster.members["c"]
    c.kill()
    until(lambda: try_remove(cluster, "a", "c"))
    c.start("abc")
    assert c.process is not None
    assert c.process.wait(SHORT_PATIENCE_SECONDS) == 0
    assert {one.id for one in cluster.client("b").members()} == {ident("a"), ident("b")}


def restore_old_data(cluster: Network) -> None:
    """Restore an old copy of c's data, after c has acknowledged fifty more writes."""
    c = cluster.members["c"]
    cluster.client("a").put(b"week", b"last")
    until(lambda: cluster.client("c").get(b"week") == b"last")
    c.kill()
    until(lambda: leader(cluster, "a", "b") in ("a", "b"))  # c must not become the leader again.
    shutil.rmtree(c.scratch / "old", ignore_errors=True)
    shutil.copytree(c.scratch / "data", c.scratch / "old")
    c.start("abc")
    until(lambda: cluster.client("c").status().leader)
    for number in range(50):
        cluster.client("c").put(b"week", str(number).encode())
    c.kill()
    until(lambda: leader(cluster, "a", "b") in ("a", "b"))
    c.wipe()
    (c.scratch / "old").rename(c.scratch / "data")


def test_an_old_disk_makes_etcd_panic_while_the_leader_remembers(cluster: Network) -> None:
    """The old data has the same IDs, but the leader knows what the member acknowledged later."""
    c = cluster.members["c"]
    for _ in ELECTIONS:
        restore_old_data(cluster)
        if panics(c, cluster.client("a"), lambda: c.start("abc")):
            break
        until(lambda: cluster.client("c").get(b"week") == b"49")
    else:
        raise AssertionError("etcd did not panic in any attempt")
    assert b"Was the raft log corrupted, truncated, or lost?" in c.log.read_bytes()


def test_a_restarted_leader_accepts_a_member_with_an_old_disk(
    cluster: Network,
) -> None:
    """etcd does not notice the lost acknowledgments, so keel's guard has to."""
    restore_old_data(cluster)
    for name in "ab":
        cluster.members[name].kill()
        cluster.members[name].start("abc")
    until(lambda: leader(cluster, "a", "b") in ("a", "b"))
    cluster.members["c"].start("abc")
    until(lambda: cluster.client("c").get(b"week") == b"49")
