"""Every member receives the newest CRL, always keeps a CRL, and accepts only the signer's CRLs."""

from datetime import timedelta

import pytest

from keel.formats import codec
from keel.mesh.etcd.ca import enrol, revocation, signing
from keel.mesh.etcdmsg import save_received
from keel.mesh.etcdpki import crls
from keel.mesh.etcdpki.certs import Algorithm, Serial
from keel.mesh.etcdpki.ledger import Event, GrantLine
from keel.mesh.etcdstate import files
from keel.mesh.etcdstate.state import State
from keel.mesh.membership import dsse, roster
from keel.mesh.membership.records import CRL, CrlRecord
from keel.mesh.node import store
from keel.results.outcome import Result
from tests.etcdpki import make as pki
from tests.flow.arranged import given
from tests.flow.growing import three_in_a_cluster
from tests.flow.held import crl, failed
from tests.flow.world import World

DAY = 86400.0
OLD = 20


world = given(three_in_a_cluster)


def issue(world, *, above=0):
    host = world.host("a")
    with store.locked(host):
        return revocation.issue(host, store.require(host), above=above)


def installed(world, name):
    found = world.host(name).overlay.laid("crl.der")
    return found.reveal() if found else b""


def test_a_new_crl_is_installed_on_every_member_after_one_exchange(world):
    number = issue(world)
    world.settle()
    world.tend("a")
    for name in "abc":
        assert crl(world, name).number == number
        assert installed(world, name) == crl(world, name).der
    assert world.tend_step("b", "crl").result is Result.NOTHING


def test_other_members_forward_the_crl_while_the_signer_is_cut_off(world):
    world.net.cut("a", "c")
    number = issue(world)
    world.settle()
    world.sync("b")
    world.sync("c")
    world.settle()
    assert crl(world, "c").number == number


def test_an_older_crl_and_a_foreign_crl_are_ignored(world):
    number = issue(world, above=OLD)
    world.tend_step("a", "crl")
    world.settle()
    host, node = world.host("b"), world.loaded("b")
    older = next(e.raw for e in node.roster.entries.values() if e.kind == CRL)
    forged = strangers_record(world, "b", number + 9)
    with store.locked(host):
        store.save_roster(host, roster.merge(node.roster, (older, forged)).roster)
    assert world.tend_step("b", "crl").result is Result.NOTHING
    assert crl(world, "b").number == number


def strangers_record(world, name, number):
    """A member's record of a CRL that no root of this mesh signed."""
    node, now = world.loaded(name), world.host(name).clock.now()
    stranger = crls.new_crl(pki.root(now=now), (), number=number, now=now)
    body = CrlRecord(mesh=node.mesh, ed25519=node.key, generation=1, number=number, der=stranger)
    return dsse.encode(dsse.seal(CRL, body, node.identity.signing))


def test_a_foreign_crl_with_a_higher_number_does_not_block_the_signer_s_crl(world):
    host = world.host("a")
    with store.locked(host):
        store.merge_into(host, world.loaded("a"), (strangers_record(world, "b", OLD),))
    number = issue(world)
    assert number < OLD
    world.settle()
    assert [crl(world, name).number for name in "abc"] == [number] * 3


@pytest.mark.parametrize("late", [True, False], ids=["the older one", "the newer one"])
def test_the_crl_in_a_grant_is_stored_unless_the_member_has_a_newer_crl(world, late):
    a, b = world.host("a"), world.host("b")
    files.next_key(b, "intermediate", Algorithm.P256)
    request = enrol.enrolment(b, world.loaded("b"))
    newer = 0 if late else issue(world)
    grant = signing.grant(a, world.loaded("a"), request)
    if late:
        newer = issue(world)
        world.settle()
    assert (crl(world, "b").number == newer) is late
    with store.locked(b):
        taken = save_received.store_grant(b, world.loaded("b"), grant, trusted=True)
    assert (taken.crl_number < newer) is late
    found = files.load_intermediate(b)
    assert found[1].certificate == taken.intermediate
    assert crl(world, "b").number == newer


@pytest.mark.parametrize("damage", [None, b"", b"\n-----BEGIN X509 CRL-----\n", b"\x30\x03\x02"])
def test_a_damaged_or_missing_crl_is_restored_from_the_roster(world, damage):
    number = issue(world)
    world.settle()
    host = world.host("b")
    for path in (host.paths.etcd_crl, host.paths.etcd_config / "crl.der"):
        path.unlink()
        if damage is not None:
            path.write_bytes(damage)
    assert world.tend_step("b", "crl").result is Result.DONE
    assert crl(world, "b").number == number
    assert installed(world, "b") == crl(world, "b").der


def test_without_a_roster_record_the_crl_is_restored_from_etcd_s_copy(world):
    host, before = world.host("b"), crl(world, "b")
    assert not [one for one in world.loaded("b").roster.entries.values() if one.kind == CRL]
    host.paths.etcd_crl.unlink()
    assert world.tend_step("b", "crl").result is Result.DONE
    assert crl(world, "b") == before


def test_a_member_without_any_copy_of_the_crl_reports_a_failure(world):
    host = world.host("b")
    host.paths.etcd_crl.unlink()
    (host.paths.etcd_config / "crl.der").unlink()
    assert world.tend_step("b", "crl").result is Result.FAILED
    assert "crl-missing" in failed(world, "b")


def test_the_signer_renews_the_crl_when_a_third_of_its_life_is_left(world):
    before = crl(world, "a")
    world.net.clock.leap(19.5 * DAY)
    assert world.tend_step("a", "crl").result is Result.NOTHING
    world.net.clock.leap(1 * DAY)
    assert world.tend_step("a", "crl").result is Result.DONE
    world.settle()
    for name in "abc":
        assert crl(world, name).number == before.number + 1
        assert crl(world, name).next_update > before.next_update


def test_a_signer_with_a_wrong_clock_signs_no_crl(world):
    world.net.clock.leap(21 * DAY)
    world.net.nodes["a"].clock.wrong_by = timedelta(minutes=10)
    world.sync("a")
    assert world.tend_step("a", "crl").waiting[0].waiting_for == "a correct clock"


@pytest.mark.simulated_hours
@pytest.mark.parametrize("ago", [20, 730], ids=["days", "years"])
def test_the_crl_is_kept_and_can_be_replaced_while_all_clocks_predate_the_root(world, ago):
    """A hypervisor gives all its machines the same wrong time. The members need some rounds to
    reconnect, because WireGuard remembers a later time for each peer."""
    before = crl(world, "a")
    for name in "abc":
        world.net.nodes[name].clock.wrong_by = -timedelta(days=ago)
    world.timers(*"abc", rounds=5)
    assert world.tend_step("a", "crl").result is not Result.FAILED
    assert crl(world, "a").number == before.number
    assert issue(world) == before.number + 1
    assert crl(world, "a").this_update < crl(world, "a").next_update
    world.tend_step("a", "crl")
    assert crl(world, "a").number == before.number + 1
    for name in "abc":
        world.net.nodes[name].clock.wrong_by = timedelta()
    world.sync("a")
    world.tend_step("a", "crl")
    world.settle()
    assert crl(world, "a").next_update - world.net.clock.now() > revocation.REFRESH
    assert failed(world, "a") == []


def test_a_crl_that_is_too_large_for_a_record_is_reported_as_a_failure(world):
    host = world.host("a")
    before = host.files.read(host.paths.ledger)
    line = files.load_ledger(host).lines[0]
    many = [
        codec.dumps(
            GrantLine(
                event=Event.REVOKED,
                address=line.address,
                ed25519=line.ed25519,
                time=line.time,
                serial=Serial(f"{number + 2**158:040x}"),
            )
        )
        for number in range(1, 1500)
    ]
    host.files.write(host.paths.ledger, before + b"\n".join(many) + b"\n")
    assert world.tend_step("a", "revocation").result is Result.FAILED
    assert "crl-too-large" in failed(world, "a")


def test_a_node_without_a_root_skips_the_crl_step(tmp_path):
    made = World(tmp_path)
    made.node("a", mode="local")
    made.create("a")
    made.net.nodes["a"].overlay_etcd_installed = True
    made.net.nodes["a"].paths.spec.write_text("installation: {mode: cloud_advanced}\n")
    assert made.tend_step("a", "crl").result is Result.NOTHING


def test_a_crl_that_release_0_1_stored_but_did_not_publish_reaches_every_member(world):
    host = world.host("a")
    der = crls.new_crl(State(host).authority, (), number=9, now=host.clock.now())
    host.paths.etcd_crl.write_bytes(der)
    world.timers(*"abc", rounds=2)
    assert [State(world.host(name)).crl.number for name in "abc"] == [10, 10, 10]
