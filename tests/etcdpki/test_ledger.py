"""The signer's ledger."""

from datetime import timedelta
from pathlib import Path

import pytest

from keel.formats import codec
from keel.mesh.etcdpki.crls import Reason, Revoked
from keel.mesh.etcdpki.ledger import (
    Event,
    GrantLine,
    Ledger,
    first_granted,
    granted_to,
    live_grant,
    owner_of,
    read_ledger,
    unexpired_credentials,
)
from keel.results.errors import StateCorrupt
from keel.values.record_types import replace
from tests.etcdpki.make import NOW
from tests.etcdstate.make import address, grant_line, key, ledger

WHERE = Path("/var/lib/keel/etcd/grants.jsonl")
C1, C2, B1 = grant_line("c"), grant_line("c", number=2, seconds=9), grant_line("b", seconds=5)


def revoked(name, *, seconds, reason=Reason.CESSATION):
    return GrantLine(
        event=Event.REVOKED,
        address=address(name),
        ed25519=key(name),
        time=NOW + timedelta(seconds=seconds),
        reason=reason,
    )


def raw(*lines):
    return b"".join(codec.dumps(line) + b"\n" for line in lines)


def test_lines_read_back_in_order():
    lines = (C1, B1, C2, revoked("c", seconds=20))
    assert read_ledger(WHERE, raw(*lines)) == Ledger(lines=lines)
    assert read_ledger(WHERE, None) == read_ledger(WHERE, b"") == Ledger()


@pytest.mark.parametrize(
    "torn",
    [b"", b"{", codec.dumps(B1)[:-1], codec.dumps(B1)],
    ids=["none", "one byte", "all but one byte", "all but the line break"],
)
def test_a_torn_last_line_is_ignored(torn):
    assert read_ledger(WHERE, raw(C1) + torn) == ledger(C1)


@pytest.mark.parametrize(
    "bad",
    [
        b"\n",
        b"{}\n",
        codec.dumps(replace(C1, event=Event.REVOKED)).replace(b"revoked", b"lost") + b"\n",
    ],
    ids=["empty", "no fields", "unknown event"],
)
def test_a_damaged_line_is_reported_with_its_number(bad):
    with pytest.raises(StateCorrupt, match=r"line 2"):
        read_ledger(WHERE, raw(C1) + bad)


def test_a_grant_line_needs_a_serial():
    with pytest.raises(ValueError, match="a granted line needs"):
        replace(C1, serial=None)


def test_a_client_port_s_certificate_is_no_grant_and_is_revoked_with_its_member():
    grant = grant_line("b")
    own = {"event": Event.CREDENTIAL, "serial": "0" * 39 + "5", "credential": b"x"}
    port = replace(grant, intermediate=None, **own)
    with pytest.raises(ValueError, match="a credential line needs"):
        replace(port, credential=None)
    log = ledger(grant, port)
    assert live_grant(log, key("b")) == grant
    assert unexpired_credentials(log, NOW) == (port,)
    gone = ledger(grant, port, revoked("b", seconds=9))
    assert set(gone.revoked) == {grant.serial, port.serial}


def test_the_newest_grant_is_live_until_its_member_is_revoked():
    c = key("c")
    assert live_grant(ledger(), c) is None
    assert live_grant(ledger(C1, B1, C2), c) == C2
    assert live_grant(ledger(C1, revoked("c", seconds=3)), c) is None
    assert live_grant(ledger(C1, revoked("c", seconds=3), C2), c) == C2
    assert live_grant(ledger(C1, revoked("b", seconds=3)), c) == C1
    assert granted_to(ledger(C1, B1, revoked("c", seconds=6), C2), c) == (C1, C2)


def test_a_members_rank_for_a_bootstrap_is_its_first_grant_since_the_last_revocation():
    c = key("c")
    assert first_granted(ledger(B1), c) is None
    assert first_granted(ledger(C1, B1, C2), c) == C1.time
    assert first_granted(ledger(C1, revoked("c", seconds=3), C2), c) == C2.time
    assert first_granted(ledger(C1, revoked("c", seconds=3)), c) is None


def test_a_key_belongs_to_the_first_address_it_was_granted_for():
    assert C1.csr_key is not None
    stolen = replace(B1, csr_key=C1.csr_key)
    assert owner_of(ledger(C1, stolen), C1.csr_key) == address("c")
    assert owner_of(ledger(B1), C1.csr_key) is None


def test_a_superseded_certificate_is_revoked_alone():
    c = key("c")
    one = replace(revoked("c", seconds=20, reason=Reason.SUPERSEDED), serial=C1.serial)
    log = ledger(C1, B1, C2, one)
    assert list(log.revoked) == [C1.serial]
    assert next(iter(log.revoked.values())).reason is Reason.SUPERSEDED
    assert live_grant(log, c) == C2
    assert first_granted(log, c) == C1.time
    newest = replace(one, serial=C2.serial)
    assert live_grant(ledger(C1, C2, newest), c) == C1
    assert live_grant(ledger(newest, C1), c) == C1
    everything = ledger(C1, C2, one, revoked("c", seconds=30))
    assert set(everything.revoked) == {C1.serial, C2.serial}


def test_a_revocation_covers_every_grant_before_it_and_none_after():
    assert C1.serial is not None
    first = revoked("c", seconds=3, reason=None)
    log = ledger(B1, C1, first, C2)
    assert log.revoked == {
        C1.serial: Revoked(serial=C1.serial, reason=Reason.UNSPECIFIED, at=first.time)
    }
    both = ledger(C1, first, C2, revoked("c", seconds=30))
    assert [one.reason for one in both.revoked.values()] == [
        Reason.UNSPECIFIED,
        Reason.CESSATION,
    ]
