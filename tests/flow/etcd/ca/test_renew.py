"""Certificates are renewed with new keys, and etcd serves them without a restart."""

from datetime import timedelta

import pytest

from keel.mesh import etcdpki
from keel.mesh.etcd.ca import renew
from keel.mesh.etcdpki import certs
from keel.mesh.etcdpki.renewal_policy import Term
from keel.mesh.etcdstate import files
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.records import HOLDER
from keel.mesh.node import clock_check
from keel.mesh.reconcile import apply
from keel.results.errors import Refused
from keel.results.outcome import Result
from keel.values.record_types import replace
from keel.values.types import Secret
from tests.flow.arranged import given
from tests.flow.growing import days, three_in_a_cluster
from tests.flow.held import failed, warned

world = given(three_in_a_cluster)


def tend(world, name):
    world.sync(name)
    return {one.name: one for one in world.tend(name)}


def until_due(world, name, certificate):
    due = Term(certificate=certificate, issuer=None, address=world.loaded(name).address).due
    assert due is not None
    days(world, (due - world.host(name).clock.now()) / timedelta(days=1))


def leaf(world, name):
    found = files.load_leaves(world.host(name))
    assert found is not None
    return found


def test_a_leaf_is_renewed_with_a_new_key_and_served_without_a_restart(world):
    before, running = leaf(world, "b"), world.etcd.processes["b"]
    days(world, 19)
    assert tend(world, "b")["renewal"].result is Result.NOTHING
    days(world, 3)
    found = tend(world, "b")
    assert found["renewal"].result is Result.DONE
    assert found["served"].result is Result.NOTHING
    after = leaf(world, "b")
    assert after.number == before.number + 1
    assert after.member.key != before.member.key
    assert after.client.key != before.client.key
    assert world.etcd.processes["b"] is running
    host = world.host("b")
    assert host.etcd_at(world.loaded("b").address).served()[1] == certs.der(after.member.leaf)
    assert host.overlay.laid("member.pem") == etcdpki.encode_credential(after.member)


def test_a_grant_replaces_half_a_line_that_the_first_release_left_in_the_ledger(world):
    host = world.host("a")
    before = files.load_ledger(host).lines
    host.paths.ledger.write_bytes(host.paths.ledger.read_bytes() + b'{"event":')
    files.append_grant(host, before[-1])
    assert files.load_ledger(host).lines == (*before, before[-1])


def test_a_renewed_certificate_is_a_failure_until_etcd_serves_it(world):
    world.etcd.stuck["b"] = certs.der(leaf(world, "b").member.leaf)
    days(world, 22)
    assert tend(world, "b")["served"].result is Result.FAILED
    assert failed(world, "b") == ["renewal-not-served"]
    (drift,) = certificates(world, "b")
    assert "etcd does not serve this node's newest certificate" in drift
    world.etcd.stuck.clear()
    assert tend(world, "b")["served"].result is Result.NOTHING
    assert failed(world, "b") == []


def test_old_keys_are_removed_once_etcd_serves_the_new_certificate(world):
    host = world.host("b")
    for _ in range(3):
        days(world, 22)
        tend(world, "b")
    names = host.files.names(host.paths.etcd / "leaf")
    newest = leaf(world, "b").number
    assert names == (str(newest - 1), str(newest))


def test_the_check_of_the_served_certificate_is_skipped_while_etcd_is_down(world):
    world.host("b").units.stop("etcd.service")
    world.net.nodes["b"].units.on_start["etcd.service"] = lambda: None
    assert "does not complete a TLS handshake" in tend(world, "b")["served"].text


@pytest.mark.parametrize("name", ["a", "b"], ids=["the signer's own", "another member's"])
def test_an_intermediate_is_renewed_by_the_signer_under_a_new_key(world, name):
    before = files.load_intermediate(world.host(name))
    days(world, 270)
    found = tend(world, name)
    assert found["renewal"].result is Result.DONE
    after = files.load_intermediate(world.host(name))
    assert after[0] == before[0] + 1
    assert after[1].key != before[1].key
    assert leaf(world, name).member.chain[0] == after[1].certificate
    assert found["served"].result is Result.NOTHING


def test_a_renewal_waits_a_day_for_the_signer_and_then_fails(world):
    world.net.cut("a", "b")
    held = files.load_intermediate(world.host("b"))
    until_due(world, "b", held[1].certificate)
    found = tend(world, "b")["renewal"]
    assert found.waiting[0].waiting_for == "a"
    assert failed(world, "b") == []
    days(world, 1.6)
    assert tend(world, "b")["renewal"].result is Result.FAILED
    assert failed(world, "b") == ["renewal-late"]
    world.net.heal()
    assert tend(world, "b")["renewal"].result is Result.DONE
    assert failed(world, "b") == []


def test_without_the_signer_leaves_are_renewed_and_the_new_key_waits_for_its_grant(world):
    world.net.cut("a", "b")
    days(world, 270)
    tend(world, "b")
    host = world.host("b")
    left = leaf(world, "b").member.leaf.not_valid_after_utc - host.clock.now()
    assert left > timedelta(days=29)
    waiting = (host.paths.intermediate(2) / "key.pem").read_bytes()
    world.net.heal()
    tend(world, "b")
    found = files.load_intermediate(host)
    assert found[1].key == Secret(waiting)


def test_a_member_with_a_wrong_clock_renews_nothing(world):
    before = leaf(world, "b").number
    until_due(world, "b", leaf(world, "b").member.leaf)
    world.net.nodes["b"].clock.wrong_by = timedelta(minutes=10)
    found = tend(world, "b")["renewal"]
    assert (found.result, found.waiting[0].waiting_for) == (Result.WAITING, "a correct clock")
    assert leaf(world, "b").number == before


AHEAD = timedelta(days=300)


def boots_unheard(world, wrong_by):
    """Boot the signer when its leaf is due for renewal, with no link to another member."""
    until_due(world, "a", leaf(world, "a").member.leaf)
    world.net.nodes["a"].power_off()
    world.net.cut("a", "b")
    world.net.cut("a", "c")
    world.net.nodes["a"].clock.wrong_by = wrong_by
    world.boot("a")
    world.net.clock.sleep(60)


@pytest.mark.simulated_hours
def test_a_signer_renews_nothing_until_its_clock_is_confirmed_after_a_boot(world):
    before, crl = leaf(world, "a").number, files.load_crl(world.host("a"))
    boots_unheard(world, AHEAD)
    world.sync("a")
    for _ in range(2):
        results = tend(world, "a")
        assert "no other member has responded since the boot" in results["renewal"].text
        assert "no other member has responded since the boot" in results["crl"].text
    assert leaf(world, "a").number == before
    assert files.load_crl(world.host("a")) == crl
    why, remedy = clock_check.explain_clock(world.host("a"))
    assert "neither a member nor NTP has confirmed the time" in why
    assert "--accept-clock" in remedy
    world.net.heal()
    world.net.nodes["a"].clock.wrong_by = timedelta()
    world.sync("a")
    assert tend(world, "a")["renewal"].result is Result.DONE
    assert leaf(world, "a").number > before


VOUCHED = {
    "NTP": lambda world: setattr(world.net.nodes["a"].machine, "ntp", True),
    "the operator": lambda world: clock_check.accept_clock(world.host("a")),
    "a member": lambda world: (world.net.heal(), world.sync("a")),
}


@pytest.mark.simulated_hours
@pytest.mark.parametrize("who", VOUCHED)
def test_the_renewal_continues_once_the_clock_is_confirmed(world, who):
    boots_unheard(world, timedelta())
    assert tend(world, "a")["renewal"].result is Result.WAITING
    VOUCHED[who](world)
    assert tend(world, "a")["renewal"].result is Result.DONE


@pytest.mark.simulated_hours
def test_no_certificate_outlives_its_issuer(world):
    """The signer stays unreachable. The last leaf expires with its intermediate certificate, and is
    not renewed repeatedly."""
    world.net.cut("a", "b")
    for _ in range(26):
        days(world, 14)
        tend(world, "b")
    found = files.load_intermediate(world.host("b"))
    ends = found[1].certificate.not_valid_after_utc
    assert leaf(world, "b").member.leaf.not_valid_after_utc == ends
    before = leaf(world, "b").number
    tend(world, "b")
    assert leaf(world, "b").number == before


def certificates(world, name):
    found = apply.compare(world.host(name)).differences
    return [one.now for one in found if one.name == "etcd.certificates"]


def test_diff_shows_a_certificate_that_expires_within_a_week(world):
    assert certificates(world, "b") == []
    days(world, 23.5)
    (drift,) = certificates(world, "b")
    assert "the member certificate expires at 2026-01-31" in drift
    tend(world, "b")
    assert certificates(world, "b") == []


def test_a_late_renewal_reports_that_no_signer_is_known(world):
    days(world, 270)
    host, node = world.host("b"), world.loaded("b")
    host.paths.signer_statement.unlink()
    entries = {h: e for h, e in node.roster.entries.items() if e.kind != HOLDER}
    alone = replace(node, roster=replace(node.roster, entries=entries))
    with pytest.raises(Refused) as caught:
        renew.renew(State(host, alone))
    assert "no signer is known yet" in caught.value.summary()


ROOTS = {
    "not valid yet": (-400, "root-not-valid", "is not valid before", "keel mesh doctor"),
    "valid": (100, None, "", ""),
    "expires soon": (3600, "root-ends", "expires at", "rotate-ca"),
    "expired": (3700, "root-not-valid", "expired at", "replace-ca-now"),
}


@pytest.mark.parametrize("when", ROOTS)
def test_the_warning_about_an_invalid_or_expiring_root_does_not_advise_a_renewal(world, when):
    days_on, code, words, remedy = ROOTS[when]
    world.net.nodes["b"].clock.wrong_by = timedelta(days=days_on)
    found = warned(world, "b")
    warnings = [one for one in found if one["code"].startswith("root-")]
    assert [one["code"] for one in warnings] == ([code] if code else [])
    for one in warnings:
        assert words in one["text"]
        assert remedy in one["remedy"]
        assert "tend" not in one["remedy"]
    expiring = [one["text"] for one in found if one["code"] == "certificate-ends"]
    assert not any("root certificate" in text for text in expiring)
    assert not any("root certificate" in text for text in certificates(world, "b"))
