"""Which requests revoke a member, what the CRL lists, and what waits for the signer."""

from datetime import timedelta

import pytest

from keel.mesh.channel import rpc
from keel.mesh.etcd.ca import revocation
from keel.mesh.etcdmsg import KIND_REVOCATION, Revocation, Revoke, RevokeAnswer
from keel.mesh.etcdpki import crls
from keel.mesh.etcdpki.crls import Reason
from keel.mesh.etcdpki.ledger import Event, granted_to, live_grant
from keel.mesh.etcdstate import files
from keel.mesh.etcdstate.state import State
from keel.mesh.membership import dsse
from keel.mesh.membership.records import CRL, CrlRecord
from keel.mesh.node import store
from keel.mesh.node.clock_check import save_highest_time
from keel.places.unit_names import SYNC_UNIT, TEND_UNIT
from keel.results.errors import Exit, PeerError, Refused
from keel.results.outcome import Result, Waiting
from keel.values.record_types import replace
from keel.values.types import MeshId
from tests.flow.arranged import arranged, given
from tests.flow.etcd.ca.revoke_kit import revoke
from tests.flow.held import crl
from tests.flow.removing import finish, sign
from tests.flow.world import World
from tests.raises import raises


@given
@arranged
def world(scratch):
    """a is the founder and the signer. a admitted b and c, and b admitted d. All have a grant."""
    made = World(scratch)
    for name in "abcd":
        made.node(name)
    made.create("a")
    for name, inviter in (("b", "a"), ("c", "a"), ("d", "b")):
        made.admit(name, inviter)
    made.rest("a", "b", "c")
    made.timers()
    assert granted(made, "d")
    return made


def granted(world, name):
    node = world.loaded(name)
    ledger = files.load_ledger(world.host("a"))
    return live_grant(ledger, node.key) is not None


def chain(world, name):
    """Whether the signer's CRL revokes the node's intermediate."""
    found = files.load_intermediate(world.host(name))
    return crl(world).revokes(found[1].certificate)


def tend_step(world, name):
    return revocation.revoke_removed(State(world.host(name), world.loaded(name)))


def client_ports(world, name):
    node, ledger = world.loaded(name), files.load_ledger(world.host("a"))
    lines = [one for one in ledger.lines if one.address == node.address]
    found = {one.serial for one in lines if one.event is Event.CREDENTIAL}
    assert len(found) == 1
    return found


# --- the signer's ledger and CRL


def test_the_next_crl_lists_every_certificate_of_a_revoked_member(world):
    host = world.host("a")
    subject = world.loaded("c")
    (first,) = granted_to(files.load_ledger(host), subject.key)
    ports = client_ports(world, "c")
    old = replace(first, serial="0" * 39 + "1", time=first.time - timedelta(days=200))
    files.append_grant(host, old)
    assert revoke(world, "c") == 2
    assert {one.serial for one in crl(world).revoked} == {first.serial, old.serial, *ports}
    assert {one.reason for one in crl(world).revoked} == {Reason.KEY_COMPROMISE}
    assert not granted(world, "c")
    assert chain(world, "c")
    assert not chain(world, "b")


def test_an_entry_leaves_the_crl_30_days_after_its_expiry_by_a_confirmed_time(world):
    host, node, subject = world.host("a"), world.loaded("a"), world.loaded("c")
    (first,) = granted_to(files.load_ledger(host), subject.key)
    now, ports = host.clock.now(), client_ports(world, "c")
    past = replace(first, serial="0" * 39 + "1", not_after=now - timedelta(days=31))
    late = replace(first, serial="0" * 39 + "2", not_after=now - timedelta(days=29))
    for one in (past, late):
        files.append_grant(host, one)
    host.paths.clock.unlink(missing_ok=True)
    assert revoke(world, "c") == 2
    kept = {first.serial, late.serial, *ports}
    assert {one.serial for one in crl(world).revoked} == {past.serial, *kept}
    save_highest_time(host, now)
    with store.locked(host):
        assert revocation.publish(host, node) == 2
        assert revocation.issue(host, node) == 3
        assert revocation.publish(host, node) == 3
    assert {one.serial for one in crl(world).revoked} == kept


def test_revoking_a_member_twice_adds_one_line_and_one_crl(world):
    assert [revoke(world, "c"), revoke(world, "c")] == [2, 2]
    lines = files.load_ledger(world.host("a")).lines
    assert [one.event for one in lines].count(Event.REVOKED) == 1


def test_the_next_crl_keeps_revocations_that_the_ledger_has_lost(world):
    host = world.host("a")
    before = host.paths.ledger.read_bytes()
    revoke(world, "c")
    first = crl(world).revoked
    host.paths.ledger.write_bytes(before)
    assert revocation.issue(host, world.loaded("a")) == 3
    assert first
    assert crl(world).revoked == first


def noted(world, name):
    """Leave the state of a signer that was killed between the ledger's line and the CRL."""
    node, host = world.loaded(name), world.host("a")
    revocation.append_revocation(host, node.address, node.key, Reason.KEY_COMPROMISE)


def test_the_tend_publishes_a_revocation_that_was_interrupted(world):
    noted(world, "c")
    assert tend_step(world, "a").result is Result.DONE
    assert crl(world).number == 2
    assert chain(world, "c")


def test_the_next_crl_is_numbered_above_a_newer_crl_in_the_roster(world):
    host = world.host("a")
    found = State(host).authority
    node = world.loaded("a")
    newer = crls.new_crl(found, (), number=7, now=host.clock.now())
    body = CrlRecord(mesh=node.mesh, ed25519=node.key, generation=1, number=7, der=newer)
    with store.locked(host):
        node, merged = store.merge_into(
            host, node, (dsse.encode(dsse.seal(CRL, body, node.identity.signing)),)
        )
    assert merged.added
    known = revocation.newest_known(State(host, node))
    assert known.number == 7
    with store.locked(host):
        assert revocation.issue(host, node) == 8
        assert revocation.issue(host, node, above=20) == 21


def test_a_lost_crl_is_rebuilt_from_the_ledger(world):
    noted(world, "c")
    host = world.host("a")
    host.paths.etcd_crl.unlink()
    world.net.nodes["a"].overlay.lay({})
    with store.locked(host):
        assert revocation.publish(host, world.loaded("a")) == 1
    assert chain(world, "c")


def test_only_the_signer_revokes(world):
    with pytest.raises(Refused) as refused:
        revocation.issue(world.host("b"), world.loaded("b"))
    assert (refused.value.rule, refused.value.exit) == ("not-the-holder", Exit.REFUSED)


# --- a removal authorizes the revocation


@pytest.mark.parametrize("fault", ["malformed", "signature", "other-mesh", "not-yours", "old"])
def test_an_invalid_request_is_refused_with_the_matching_rule(world, fault):
    host, b, d = world.host("b"), world.loaded("b"), world.loaded("d")
    body = Revocation(
        mesh=MeshId("0" * 32) if fault == "other-mesh" else b.mesh,
        address=d.address,
        ed25519=d.key,
        by=d.key if fault == "signature" else b.key,
        reason=Reason.CESSATION,
        time=host.clock.now() - timedelta(days=1),
        nonce=host.nonce(),
    )
    if fault == "old":
        sign(world, "b", "d")
    raw = b"{}" if fault == "malformed" else b.seal(KIND_REVOCATION, body)
    request = Revoke(revocation=raw, records=tuple(world.loaded("b").roster.raws.values()))
    with raises(PeerError, f"revocation-{fault}"):
        rpc.call(host, b, world.member("b", "a"), revocation.REVOKE, request, RevokeAnswer)
    world.settle()  # the signer's pass revokes a removed member in spite of the refusal
    assert chain(world, "d") == (fault == "old")


def test_a_removal_does_not_wait_to_revoke_a_member_without_certificates(world):
    host, key = world.host("a"), world.loaded("d").key.encode()
    lines = host.files.read(host.paths.ledger).splitlines(keepends=True)
    host.files.write(host.paths.ledger, b"".join(line for line in lines if key not in line))
    sign(world, "b", "d")
    said = finish(world, "b", "d").holds
    assert said[-1] == (
        "the signer did not revoke the etcd certificates of d: no certificate was issued to d"
    )


def test_the_signer_revokes_at_once_if_the_request_contains_the_removal(world):
    subject = world.loaded("d").key
    sign(world, "b", "d")
    signer = world.net.nodes["a"]
    signer.effects.done.clear()
    assert revocation.ask_signer(world.host("b"), world.loaded("b"), subject) == 2
    assert {f"start {SYNC_UNIT}", f"start {TEND_UNIT}"} <= set(signer.effects.done)
    assert subject in world.loaded("a").view.removed
    assert chain(world, "d")
    left = revocation.ask_signer(world.host("b"), world.loaded("b"), world.loaded("c").key)
    assert isinstance(left, Waiting)
    assert "the signer does not know that c was removed" in left.why
    assert not chain(world, "c")


def test_an_unreachable_signer_revokes_when_it_receives_the_removal(world):
    sign(world, "b", "d")
    world.net.cut("a", "b")
    host, node, subject = world.host("b"), world.loaded("b"), world.loaded("d").key
    found = revocation.ask_signer(host, node, subject)
    assert isinstance(found, Waiting)
    assert (found.waiting_for, found.why) == ("a", "no answer")
    signer = world.loaded("a").key
    view = replace(node.view, members=tuple(one for one in node.view.members if one.key != signer))
    found = revocation.ask_signer(host, replace(node, view=view), subject)
    assert isinstance(found, Waiting)
    assert found.waiting_for == "a signer"
    world.net.heal()
    world.sync("b")
    world.settle()
    assert chain(world, "d")


def test_the_pass_that_revokes_also_installs_and_publishes_the_crl(world):
    sign(world, "b", "d")
    world.sync("b")
    world.kicks.clear()
    world.tend("a")
    found = crl(world, "a")
    assert chain(world, "d")
    told = [one.body for one in world.loaded("a").roster.entries.values() if one.kind == CRL]
    assert [one.der for one in told if isinstance(one, CrlRecord)] == [found.der]
    installed = world.host("a").overlay.laid("crl.der")
    assert installed.reveal() == found.der


def test_a_signer_with_a_wrong_clock_revokes_no_member(world):
    sign(world, "b", "d")
    world.sync("b")
    world.net.nodes["a"].clock.wrong_by = timedelta(seconds=600)
    world.sync("a")
    found = tend_step(world, "a")
    assert (found.result, found.waiting[0].waiting_for) == (Result.WAITING, "a correct clock")
    assert not chain(world, "d")
