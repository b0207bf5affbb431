"""Each check of enrolments, grants and records, by a message that fails only that one."""

from datetime import timedelta

import pytest

from keel.mesh.etcd.ca.signing import MAX_UNEXPIRED, check_enrolment
from keel.mesh.etcdmsg import KIND_CLUSTER, KIND_ENROLMENT, KIND_REVOCATION, Enrolment, seal_by_root
from keel.mesh.etcdmsg.verify_grants import check_grant, check_record, check_signer
from keel.mesh.etcdpki import new_request
from keel.mesh.etcdpki.certs import (
    PublicKeyHash,
    Serial,
    der,
    fingerprint,
    public_key_hash,
    serial_of,
    sign_with_root,
)
from keel.mesh.etcdpki.crls import Reason, Revoked
from keel.mesh.etcdstate import Cluster, RecordState, mark_formed, start
from keel.mesh.membership import dsse
from keel.mesh.membership.records import HOLDER, SignerRecord
from keel.results.errors import Refused
from keel.values.record_types import replace
from keel.values.types import EtcdClusterId, EtcdMemberId, Fingerprint
from tests.etcdpki import make as pki
from tests.etcdpki.make import MESH, NOW, OTHER_MESH
from tests.etcdstate import make
from tests.etcdstate.make import F1, F2, NONCE, address, key, pair

HOUR = timedelta(hours=1)
SOON = timedelta(seconds=1)


def rule_of(act):
    with pytest.raises(Refused) as caught:
        act()
    assert caught.value.remedy()
    assert caught.value.summary()
    return caught.value.rule


def by_member(kind, body, *who):
    return dsse.encode(dsse.seal(kind, body, *who))


def statement(epoch, name="a"):
    """Return the signer statement that the member has accepted."""
    return SignerRecord(mesh=MESH, ed25519=key(name), epoch=epoch, generations=())


# enrolment


ENROLMENT = Enrolment(
    mesh=MESH,
    address=address("c"),
    ed25519=key("c"),
    csr=new_request(pki.key("mine"), address("c")),
    nonce=NONCE,
)
ENROLMENT_CONTEXT = {
    "mesh": MESH,
    "admitted": {key(name): address(name) for name in "abc"},
    "removed": frozenset(),
    "ledger": make.ledger(),
    "now": NOW,
}


def enrolment(**changes):
    return by_member(KIND_ENROLMENT, replace(ENROLMENT, **changes), pair("c"))


def test_a_good_enrolment_gives_its_request():
    checked, request = check_enrolment(enrolment(), **ENROLMENT_CONTEXT)
    assert checked == ENROLMENT
    assert request.der == ENROLMENT.csr


def reused():
    line = replace(
        make.grant_line("b"),
        csr_key=check_enrolment(enrolment(), **ENROLMENT_CONTEXT)[1].key,
    )
    return {**ENROLMENT_CONTEXT, "ledger": make.ledger(line)}


def flooded(**changes):
    """Return a context in which c has the maximum number of unexpired certificates."""
    lines = [
        replace(
            make.grant_line("c"), serial=Serial(f"{n:040x}"), csr_key=PublicKeyHash(f"{n:064x}")
        )
        for n in range(1, MAX_UNEXPIRED + 1)
    ]
    return {**ENROLMENT_CONTEXT, "ledger": make.ledger(*lines), **changes}


def test_a_member_at_the_limit_can_enroll_again_once_its_certificates_expire():
    later = flooded(now=make.grant_line("c").not_after)
    assert check_enrolment(enrolment(), **later)


def test_a_member_at_the_limit_can_repeat_an_earlier_enrollment():
    line = make.grant_line("c")
    csr = new_request(pki.key(f"intermediate {address('c')} 1"), address("c"))
    context = flooded()
    context["ledger"] = make.ledger(*context["ledger"].lines[1:], line)
    assert check_enrolment(enrolment(csr=csr), **context)[1].key == line.csr_key


OTHER_KIND = by_member(KIND_REVOCATION, ENROLMENT, pair("c"))
TWO_SIGNERS = by_member(KIND_ENROLMENT, ENROLMENT, pair("c"), pair("b"))
OTHER_BODY = by_member(KIND_ENROLMENT, make.grant_line("c"), pair("c"))
C_REMOVED = {**ENROLMENT_CONTEXT, "removed": frozenset({key("c")})}
NOT_ADMITTED = {**ENROLMENT_CONTEXT, "admitted": {}}
ENROLMENTS = {
    "form": (b"{}", ENROLMENT_CONTEXT, "enrolment-malformed"),
    "kind": (OTHER_KIND, ENROLMENT_CONTEXT, "enrolment-malformed"),
    "two signers": (TWO_SIGNERS, ENROLMENT_CONTEXT, "enrolment-malformed"),
    "body": (OTHER_BODY, ENROLMENT_CONTEXT, "enrolment-malformed"),
    "spelling": (enrolment() + b" ", ENROLMENT_CONTEXT, "enrolment-malformed"),
    "signer": (make.resigned(enrolment(), pair("b")), ENROLMENT_CONTEXT, "enrolment-signature"),
    "mesh": (enrolment(mesh=OTHER_MESH), ENROLMENT_CONTEXT, "enrolment-other-mesh"),
    "removed": (enrolment(), C_REMOVED, "enrolment-removed"),
    "not admitted": (enrolment(), NOT_ADMITTED, "enrolment-not-admitted"),
    "address": (enrolment(address=address("b")), ENROLMENT_CONTEXT, "enrolment-address"),
    "request": (enrolment(csr=b"\x30\x00"), ENROLMENT_CONTEXT, "enrolment-request"),
    "key of another": (enrolment(), reused(), "enrolment-key-reused"),
    "many": (enrolment(), flooded(), "enrolment-too-many"),
}


@pytest.mark.parametrize("case", ENROLMENTS)
def test_an_enrolment_is_refused(case):
    raw, context, rule = ENROLMENTS[case]
    assert rule_of(lambda: check_enrolment(raw, **context)) == rule


def test_an_enrolment_with_a_broken_signature_is_refused():
    good = dsse.decode(enrolment(), max_bytes=1 << 16)
    one = good.signatures[0]
    bad = replace(good, signatures=(replace(one, sig=bytes(64)),))
    raw = dsse.encode(bad)
    assert rule_of(lambda: check_enrolment(raw, **ENROLMENT_CONTEXT)) == "enrolment-signature"


# grant

ROOT = fingerprint(make.root().certificate)
GRANT_CONTEXT = dict(
    mesh=MESH,
    address=address("c"),
    member=key("c"),
    key=public_key_hash(make.intermediate(address=address("c")).certificate),
    pinned=frozenset({ROOT}),
    trusted=False,
    current=None,
)
STRANGER = Fingerprint("0" * 64)


def revoked_grant():
    mine = make.intermediate(address=address("c")).certificate
    revoked = Revoked(serial=serial_of(mine), reason=Reason.SUPERSEDED, at=NOW)
    return replace(make.grant(), crl=make.crl(revoked))


def of_another_root():
    return der(pki.intermediate(make.root(generation=2), address=address("c")).certificate)


@pytest.mark.parametrize(
    "context",
    [
        GRANT_CONTEXT,
        dict(GRANT_CONTEXT, pinned=frozenset(), trusted=True),
        dict(GRANT_CONTEXT, pinned=frozenset({ROOT, STRANGER})),
    ],
    ids=["pinned by the token", "first one, from a trust root", "one of two pinned"],
)
def test_a_valid_grant_is_accepted(context):
    checked = check_grant(make.grant(), NOW, **context)
    assert checked.crl_number == 1
    assert [fingerprint(root) for root in checked.roots] == [ROOT]


def test_a_second_root_beside_the_pinned_one_is_accepted_only_from_a_trust_root():
    second = make.root(generation=2)
    both = replace(make.grant(), roots=(der(second.certificate), make.grant().roots[0]))
    assert len(check_grant(both, NOW, **dict(GRANT_CONTEXT, trusted=True)).roots) == 2
    assert rule_of(lambda: check_grant(both, NOW, **GRANT_CONTEXT)) == "grant-root-unknown"


GRANTS: dict[str, tuple[dict[str, object], dict[str, object], str]] = {
    "another mesh": ({"mesh": "0" * 32}, {}, "grant-other-mesh"),
    "another address": ({"address": make.grant("b").address}, {}, "grant-not-for-me"),
    "another key": ({"ed25519": key("b")}, {}, "grant-not-for-me"),
    "no root": ({"roots": ()}, {}, "grant-roots"),
    "no certificate": ({"roots": (b"x",)}, {}, "grant-roots"),
    "another root pinned": (
        {},
        {"pinned": frozenset({STRANGER}), "trusted": True},
        "grant-root-unknown",
    ),
    "first root from a stranger": ({}, {"pinned": frozenset()}, "grant-root-unknown"),
    "another's": ({"intermediate": make.grant("b").intermediate}, {}, "grant-chain"),
    "of another root": ({"intermediate": of_another_root()}, {}, "grant-chain"),
    "no intermediate": ({"intermediate": b""}, {}, "grant-chain"),
    "CRL of another root": ({"crl": make.crl(by=make.root(generation=2))}, {}, "grant-crl"),
    "revoked": ({"crl": revoked_grant().crl}, {}, "grant-revoked"),
    "signer statement": ({}, {"current": statement(2)}, "holder-old"),
    "another signer": ({}, {"current": statement(1, "b")}, "holder-tie"),
}
"""How the grant and its receiver differ from good ones."""


@pytest.mark.parametrize("case", GRANTS)
def test_a_grant_is_refused(case):
    changes, seen, rule = GRANTS[case]
    grant = replace(make.grant(), **changes)
    context = dict(GRANT_CONTEXT, **seen)
    assert rule_of(lambda: check_grant(grant, NOW, **context)) == rule


# signer statement


@pytest.mark.parametrize(
    ("raw", "rule"),
    [
        (b"", "holder-malformed"),
        (make.sealed(make.record()), "holder-malformed"),
        (seal_by_root(HOLDER, ENROLMENT, make.root()), "holder-malformed"),
        (make.holder_statement(make.root(generation=2)), "holder-signature"),
        (by_member(HOLDER, ENROLMENT, pair("a")), "holder-signature"),
        (make.holder_statement(mesh="0" * 32), "holder-other-mesh"),
        (seal_by_root(HOLDER, statement(5), make.root()), "holder-roots"),
        (make.holder_statement(epoch=4), "holder-old"),
    ],
    ids=["form", "kind", "body", "another root", "a member", "another mesh", "no root", "epoch"],
)
def test_a_signer_statement_is_refused(raw, rule):
    roots = [make.root().certificate]
    assert rule_of(lambda: check_signer(raw, roots, current=statement(5))) == rule


def test_of_two_signers_with_the_same_epoch_the_first_is_kept():
    roots = [make.root().certificate]
    raw = make.holder_statement(epoch=5)
    first = check_signer(raw, roots, current=statement(5))
    assert first.ed25519 == key("a")
    assert rule_of(lambda: check_signer(raw, roots, current=statement(5, "b"))) == "holder-tie"
    moved = check_signer(raw, roots, current=statement(4, "b"))
    assert moved.ed25519 == key("a")


# cluster record

RECORD_CONTEXT = dict(
    address=address("c"),
    roots=(make.root().certificate,),
    cluster=Cluster(),
    change_pending=False,
    current=None,
)


def cluster_of(record, *, formed=False):
    """Return cluster.json as it is after the record was accepted."""
    begun = start(
        Cluster(),
        formation=record.formation,
        nonce=record.nonce,
        record=dsse.record_hash(dsse.decode(make.sealed(record), max_bytes=1 << 16)),
        epoch=record.epoch,
        cluster_id=record.cluster_id,
    )
    return mark_formed(begun) if formed else begun


def at(cluster):
    return dict(RECORD_CONTEXT, cluster=cluster)


FIRST = make.record()
SECOND = make.record(make.formation(name=F2), epoch=9)
LATER = make.record(epoch=2, state=RecordState.EXISTING, names="abcd")


def test_an_idle_member_accepts_a_bootstrap_record():
    checked = check_record(make.sealed(FIRST), NOW, **RECORD_CONTEXT)
    assert checked.record == FIRST
    assert checked.statement.ed25519 == key("a")
    assert not checked.again


@pytest.mark.parametrize("formed", [False, True], ids=["starting", "formed"])
def test_a_newer_record_of_the_same_formation_is_accepted(formed):
    context = at(cluster_of(FIRST, formed=formed))
    assert check_record(make.sealed(LATER), NOW, **context).record == LATER


def test_a_starting_member_accepts_a_bootstrap_record_that_was_signed_again():
    again = make.record(epoch=2)
    assert check_record(make.sealed(again), NOW, **at(cluster_of(FIRST))).record == again


@pytest.mark.parametrize("formed", [False, True], ids=["starting", "formed"])
def test_an_accepted_record_is_accepted_again_even_after_it_has_expired(formed):
    context = dict(at(cluster_of(FIRST, formed=formed)), change_pending=True)
    assert check_record(make.sealed(FIRST), NOW + 5 * HOUR, **context).again


def changed(**changes):
    return make.sealed(replace(FIRST, **changes))


def malformed_members():
    envelope = dsse.decode(make.sealed(FIRST), max_bytes=1 << 16)
    swapped = envelope.payload.replace(b'"members":["', b'"members":["fd0a:1b2c:3d4e::63:1","', 1)
    bare = replace(envelope, payload=swapped, signatures=())
    value = sign_with_root(make.root(), dsse.message(bare))
    return dsse.encode(dsse.with_signature(bare, dsse.root_key_id(ROOT), value))


OF_OTHERS = make.sealed(make.record(make.formation("abe"), names="abe"))
OF_TWO = make.sealed(make.record(make.formation("ac"), names="ac"))
BEGUN, FORMED = at(cluster_of(FIRST)), at(cluster_of(FIRST, formed=True))
STRANGE_ID = EtcdClusterId(7)
OTHER_ID = make.sealed(replace(LATER, cluster_id=STRANGE_ID))
AHEAD = {"issued": NOW + 301 * SOON, "expires": NOW + HOUR + 301 * SOON}
AGAIN = {"issued": NOW + SOON, "expires": NOW + HOUR + SOON}
RECORDS = {
    "form": (b"[]", RECORD_CONTEXT, "record-malformed"),
    "kind": (make.holder_statement(), RECORD_CONTEXT, "record-malformed"),
    "members not in order": (malformed_members(), RECORD_CONTEXT, "record-malformed"),
    "root": (make.sealed(FIRST, make.root(generation=2)), RECORD_CONTEXT, "record-signature"),
    "a member": (by_member(KIND_CLUSTER, FIRST, pair("a")), RECORD_CONTEXT, "record-signature"),
    "signer's epoch": (changed(), dict(RECORD_CONTEXT, current=statement(2)), "holder-old"),
    "another signer": (changed(), dict(RECORD_CONTEXT, current=statement(1, "b")), "holder-tie"),
    "names another root": (changed(root=STRANGER), RECORD_CONTEXT, "record-root"),
    "token": (make.sealed(replace(LATER, token=SECOND.token)), RECORD_CONTEXT, "record-token"),
    "a bootstrap of two": (OF_TWO, RECORD_CONTEXT, "record-size"),
    "lives longer": (changed(expires=NOW + 2 * HOUR), RECORD_CONTEXT, "record-life"),
    "another ID": (changed(cluster_id=STRANGE_ID), RECORD_CONTEXT, "record-cluster-id"),
    "not the one held": (OTHER_ID, BEGUN, "record-cluster-id"),
    "names others": (OF_OTHERS, RECORD_CONTEXT, "record-not-for-me"),
    "future": (changed(**AHEAD), RECORD_CONTEXT, "record-from-future"),
    "expired": (changed(issued=NOW - HOUR, expires=NOW), RECORD_CONTEXT, "record-expired"),
    "given up": (changed(), at(Cluster(given_up=(F1,))), "record-given-up"),
    "in another cluster": (make.sealed(SECOND), FORMED, "record-other-cluster"),
    "starting another": (make.sealed(SECOND), BEGUN, "record-other-formation"),
    "same epoch": (changed(**AGAIN), BEGUN, "record-not-newer"),
    "formed already": (changed(epoch=2), FORMED, "record-second-birth"),
    "window": (changed(), dict(RECORD_CONTEXT, change_pending=True), "record-window"),
}


@pytest.mark.parametrize("case", RECORDS)
def test_a_cluster_record_is_refused(case):
    raw, context, rule = RECORDS[case]
    assert rule_of(lambda: check_record(raw, NOW, **context)) == rule


@pytest.mark.parametrize("issued", [-3599, 300])
def test_a_cluster_record_lives_for_an_hour_and_a_clock_may_be_five_minutes_off(issued):
    begins = NOW + issued * SOON
    checked = check_record(changed(issued=begins, expires=begins + HOUR), NOW, **RECORD_CONTEXT)
    assert not checked.again


def test_an_epoch_has_an_upper_limit():
    with pytest.raises(ValueError, match="out of range"):
        replace(FIRST, epoch=2**63)


def test_a_bootstrap_record_cannot_replace_a_member():
    with pytest.raises(ValueError, match="cannot replace a member"):
        replace(FIRST, replaces=EtcdMemberId(1))
    assert replace(LATER, replaces=EtcdMemberId(1)).replaces == 1
