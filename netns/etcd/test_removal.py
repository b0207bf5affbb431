"""The hazards of removal and revocation, each against Debian 13's own etcd.

What etcd does wrong by itself is shown beside what keel does about it.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from ipaddress import IPv6Address

import pytest

from keel.errors import EtcdError, PkiRejected
from keel.mesh.etcd.cluster import member_list, quorum_policy
from keel.mesh.etcd.cluster.member_list import MemberList
from keel.mesh.etcd.cluster.quorum_policy import ClusterMember, QuorumImpact
from keel.mesh.etcd.errors import GrpcCode
from keel.mesh.etcd.ids import member_id
from keel.mesh.etcdclient import GatewayClient
from keel.mesh.etcdpki.bundle import encode_bundle, parse_bundle
from keel.mesh.etcdpki.certs import serial_of
from keel.mesh.etcdpki.crls import Reason, Revoked, new_crl, read_crl
from keel.mesh.etcdstate.learnerlog import EtcdHealth
from keel.outcome import Waiting
from keel.ports import Host
from keel.system.clock import SystemClock
from keel.types import LOCALHOST, EtcdMemberId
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
from netns.process import SHORT_PATIENCE_SECONDS
from tests.etcdpki import make as pki

ID = EtcdMemberId(1)
HEARS = EtcdHealth(member_id=ID, leader=ID, commit=9, applied=9, learner=False)


class Deaf(GatewayClient):
    """A member whose answer to the next removal is lost on the way."""

    lost = 0

    def remove(self, member_id: int, *, timeout_seconds: float = 20.0) -> None:
        super().remove(member_id, timeout_seconds=timeout_seconds)
        Deaf.lost -= 1
        if Deaf.lost >= 0:
            raise EtcdError(GrpcCode.DEADLINE, "context deadline exceeded")


@dataclass(frozen=True)
class At:
    """As much of a Host as a change of the list needs: the gateways, seen from one member."""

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


def taken_out(
    network: Network, by: str, name: str, kind: type[GatewayClient] = GatewayClient
) -> bool:
    """One try; with the leader gone the list can't be read before the others elected one."""
    found = member_list.remove(At(network, by, kind).host, ident(name), (), "it")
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
    """The leader that all these members report; empty while they disagree."""
    output = {network.client(name).status().leader for name in names}
    return next((name for name in "abcde" if output == {ident(name)}), "")


def seats(network: Network, *silent: str) -> tuple[ClusterMember, ...]:
    at = next(name for name in "abc" if name not in silent)
    found = member_list.read_list(At(network, at).host)
    assert isinstance(found, MemberList)
    return tuple(
        ClusterMember(
            id=EtcdMemberId(one.id),
            name=name,
            address=address(name),
            learner=one.learner,
            health=None if name in silent else HEARS,
        )
        for one in found.members
        for name in "abc"
        if one.id == ident(name)
    )


# --- the CRL


@pytest.mark.parametrize(
    "damage",
    [
        pytest.param(None, id="missing"),
        pytest.param(b"", id="empty"),
        pytest.param(b"\0" * 40, id="garbage"),
        pytest.param(b"# a comment\n-----BEGIN X509 CRL-----\n", id="a comment before a PEM"),
    ],
)
def test_without_a_crl_every_handshake_is_refused_until_it_is_laid_again(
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


def test_an_older_crl_lets_a_revoked_member_in_again_so_keel_takes_none(cluster: Network) -> None:
    entry = revocation_of(cluster, "a")
    older = (cluster.members["b"].scratch / "crl.der").read_bytes()
    install(cluster.members["b"], cluster.root, entry, number=2)
    assert refused(cluster.client("b", of="a").status)
    (cluster.members["b"].scratch / "crl.der").write_bytes(older)
    until(lambda: cluster.client("b", of="a").status().leader)
    roots = [cluster.root.certificate]
    newer = read_crl(new_crl(cluster.root, [entry], number=2, now=NOW), roots)
    assert read_crl(older, roots).number < newer.number


def test_a_stranger_s_crl_revokes_so_keel_lays_only_the_root_s(cluster: Network) -> None:
    stranger = pki.root(generation=2, now=NOW)
    forged = new_crl(stranger, [revocation_of(cluster, "a")], number=9, now=NOW)
    (cluster.members["b"].scratch / "crl.der").write_bytes(forged)
    assert refused(cluster.client("b", of="a").status)
    with pytest.raises(PkiRejected):
        read_crl(forged, [cluster.root.certificate])


def test_a_truncated_trust_file_starts_with_fewer_roots_so_the_guard_looks_first(
    cluster: Network,
) -> None:
    other = pki.root(generation=2, now=NOW)
    both = encode_bundle([cluster.root.certificate, other.certificate])
    cut = both[: both.rindex(b"-----END") - 20]
    c = cluster.members["c"]
    c.kill()
    (c.scratch / "trust.pem").write_bytes(cut)
    c.start("abc")
    until(lambda: b"signed by unknown authority" in c.log.read_bytes())  # it runs without g1
    with pytest.raises(PkiRejected):
        parse_bundle(cut)


# --- the list


def test_a_removal_whose_answer_is_lost_is_seen_to_be_done(cluster: Network) -> None:
    Deaf.lost = 1
    until(lambda: taken_out(cluster, "a", "c", Deaf))
    assert Deaf.lost == 0
    assert {one.id for one in cluster.client("b").members()} == {ident("a"), ident("b")}


def test_the_peer_that_would_cost_the_quorum_is_not_taken_out(cluster: Network) -> None:
    until(lambda: leader(cluster, "a", "b", "c"))
    cluster.members["b"].kill()
    until(lambda: leader(cluster, "a", "c") in ("a", "c"))  # it may have been b
    found = seats(cluster, "b")
    assert quorum_policy.impact_of(found, address("c")) is QuorumImpact.NO_QUORUM
    assert quorum_policy.impact_of(found, address("b")) is QuorumImpact.OPEN
    # and etcd itself, once it has noticed
    assert not taken_out(cluster, "a", "c")
    until(lambda: taken_out(cluster, "a", "b"))
    cluster.client("a").put(b"after", b"1")


def test_of_two_voters_one_is_taken_out_while_both_serve_and_never_afterwards(
    cluster: Network,
) -> None:
    until(lambda: taken_out(cluster, "a", "c"))
    until(lambda: leader(cluster, "a", "b") in ("a", "b"))
    until(lambda: taken_out(cluster, "a", "b"))
    until(lambda: cluster.client("a").status().leader)
    cluster.client("a").put(b"alone", b"1")
    b = cluster.members["b"]
    assert b.process is not None
    # a removed member ends well: the unit is not `failed`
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
        # on a busy machine they elected again by themselves, which says nothing: once more
        for name in (one, other):
            install(cluster.members[name], cluster.root, number=3 + 2 * elected)
    assert leader(cluster, one, other) == leads
    until(lambda: taken_out(cluster, one, leads))
    until(lambda: leader(cluster, one, other) in (one, other))
    assert cluster.client(other).get(b"committed") == b"19"
    gone = cluster.members[leads]
    assert gone.process is not None
    assert gone.process.wait(SHORT_PATIENCE_SECONDS) == 0


def test_a_removed_member_that_comes_back_with_its_old_data_ends_at_once(cluster: Network) -> None:
    c = cluster.members["c"]
    c.kill()
    until(lambda: taken_out(cluster, "a", "c"))
    c.start("abc")
    assert c.process is not None
    assert c.process.wait(SHORT_PATIENCE_SECONDS) == 0
    assert {one.id for one in cluster.client("b").members()} == {ident("a"), ident("b")}


def put_back_an_old_disk(cluster: Network) -> None:
    """Last week's data for c, which has acknowledged fifty writes since."""
    c = cluster.members["c"]
    cluster.client("a").put(b"week", b"last")
    until(lambda: cluster.client("c").get(b"week") == b"last")
    c.kill()
    until(lambda: leader(cluster, "a", "b") in ("a", "b"))  # c itself may have led, and would again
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
    """Last week's data has the same IDs; the leader knows what this member acknowledged since."""
    c = cluster.members["c"]
    for _ in ELECTIONS:
        put_back_an_old_disk(cluster)
        if panics(c, cluster.client("a"), lambda: c.start("abc")):
            break
        until(lambda: cluster.client("c").get(b"week") == b"49")
    else:
        raise AssertionError("never a panic")
    assert b"Was the raft log corrupted, truncated, or lost?" in c.log.read_bytes()


def test_an_old_disk_is_taken_without_a_word_by_a_leader_that_never_heard_it(
    cluster: Network,
) -> None:
    """etcd does not notice the lost acknowledgements, so keel's guard has to."""
    put_back_an_old_disk(cluster)
    for name in "ab":
        cluster.members[name].kill()
        cluster.members[name].start("abc")
    until(lambda: leader(cluster, "a", "b") in ("a", "b"))
    cluster.members["c"].start("abc")
    until(lambda: cluster.client("c").get(b"week") == b"49")
