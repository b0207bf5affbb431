"""Building and verifying the CRL."""

from datetime import timedelta

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.x509 import ReasonFlags
from hypothesis import given, settings, strategies as st

from keel.mesh.etcdpki import certs, crls
from keel.mesh.etcdpki.certs import Authority
from keel.mesh.etcdpki.crls import Reason, Revoked
from keel.results.errors import Internal, PkiRejected
from tests.cases import cases
from tests.etcdpki import make
from tests.raises import raises

ROOT = make.root()
TWO = make.root(generation=2)
INTERMEDIATE = make.intermediate()


def _revoked(number=1, reason=Reason.SUPERSEDED, at=make.NOW):
    return Revoked(serial=certs.format_serial(number), reason=reason, at=at)


def _crl(*revoked, number=5, root=ROOT):
    return crls.new_crl(root, revoked, number=number, now=make.NOW)


def test_an_empty_crl_is_valid():
    raw = _crl()
    crl = crls.read_crl(raw, [ROOT.certificate])
    assert (crl.der, crl.number, crl.revoked) == (raw, 5, ())
    assert crl.this_update == make.NOW - timedelta(hours=1)
    assert crl.next_update == make.NOW + timedelta(days=30)
    assert crl.signer == certs.fingerprint(ROOT.certificate)


def test_revoked_entries_read_back_unchanged():
    entries = crls.unite(_revoked(number, reason) for number, reason in enumerate(Reason, 1))
    crl = crls.read_crl(_crl(*entries), [ROOT.certificate])
    assert crl.revoked == entries


def test_a_crl_that_was_read_before_is_still_rejected_under_another_root():
    raw = crls.read_crl(_crl(), [ROOT.certificate]).der
    with raises(PkiRejected, "crl-signer"):
        crls.read_crl(raw, [TWO.certificate])


def test_the_current_root_signs_the_serials_of_every_generation():
    of_one = make.intermediate(ROOT).certificate
    entry = Revoked(serial=certs.serial_of(of_one), reason=Reason.KEY_COMPROMISE, at=make.NOW)
    crl = crls.read_crl(_crl(entry, root=TWO, number=6), [TWO.certificate, ROOT.certificate])
    assert crl.revokes(of_one)
    assert crl.signer == certs.fingerprint(TWO.certificate)


# -- uniting


def test_of_two_entries_for_a_serial_the_earlier_is_kept():
    later = make.NOW + timedelta(days=1)
    united = crls.unite(
        [_revoked(1, Reason.KEY_COMPROMISE, later)],
        [_revoked(1, Reason.SUPERSEDED, make.NOW), _revoked(2)],
    )
    assert united == (_revoked(1, Reason.SUPERSEDED, make.NOW), _revoked(2))


ENTRIES = st.builds(
    _revoked,
    st.integers(1, 6),
    st.sampled_from(list(Reason)),
    st.integers(-1000, 1000).map(lambda minutes: make.NOW + timedelta(minutes=minutes)),
)


@given(st.lists(ENTRIES, max_size=12), st.randoms(use_true_random=False))
@settings(max_examples=100)
def test_uniting_has_one_result_in_any_order_and_split(entries, chance):
    shuffled = list(entries)
    chance.shuffle(shuffled)
    at = len(shuffled) // 2
    united = crls.unite(entries)
    assert crls.unite(shuffled[:at], shuffled[at:]) == united
    assert crls.unite(united, entries) == united
    assert {entry.serial for entry in united} == {entry.serial for entry in entries}


# -- making


@cases(
    "root, number",
    {
        "number 0": (ROOT, 0),
        "another key": (Authority(certificate=ROOT.certificate, key=make.key("x")), 1),
    },
)
def test_a_crl_without_number_or_key_is_a_bug(root, number):
    with pytest.raises(Internal):
        crls.new_crl(root, (), number=number, now=make.NOW)


def test_a_root_is_never_put_on_a_crl():
    entry = Revoked(
        serial=certs.serial_of(ROOT.certificate), reason=Reason.KEY_COMPROMISE, at=make.NOW
    )
    with raises(PkiRejected, "crl-root"):
        _crl(entry)


# -- reading


def _impostor():
    key = make.key("x")
    changes = make.Changes(public=certs.load_key(key).public_key())
    return Authority(certificate=make.rebuilt(ROOT.certificate, changes, signer=key), key=key)


KEY_ID, NUMBER = (one.value for one in x509.load_der_x509_crl(_crl()).extensions)
OTHER_KEY_ID = x509.AuthorityKeyIdentifier(bytes(20), None, None)


def _signed(*serials, extensions=(KEY_ID, NUMBER), days=1, digest=hashes.SHA256, critical=False):
    """Return a CRL that the root signed but keel would not build.

    `critical` applies to the entries' reasons.
    """
    now = make.NOW.replace(tzinfo=None)
    reason = [x509.Extension(x509.CRLReason.oid, critical, x509.CRLReason(ReasonFlags.superseded))]
    entries = [x509.RevokedCertificateBuilder(serial, now, reason).build() for serial in serials]
    listed = [x509.Extension(value.oid, False, value) for value in extensions]
    name, ends = ROOT.certificate.subject, now + timedelta(days=days)
    builder = x509.CertificateRevocationListBuilder(name, now, ends, listed, entries)
    return builder.sign(certs.load_key(ROOT.key), digest()).public_bytes(serialization.Encoding.DER)


@cases(
    "raw, check",
    {
        "nothing": (b"", "crl-form"),
        "PEM": (b"-----BEGIN X509 CRL-----\n", "crl-form"),
        "a certificate": (certs.der(ROOT.certificate), "crl-form"),
        "something behind it": (_crl() + b"\0", "crl-form"),
        "another digest": (_signed(digest=hashes.SHA384), "crl-algorithm"),
        "no life": (_signed(days=0), "crl-dates"),
        "no number": (_signed(extensions=[KEY_ID]), "crl-extensions"),
        "another key's": (_signed(extensions=[OTHER_KEY_ID, NUMBER]), "crl-key-identifier"),
        "number 0": (_signed(extensions=[KEY_ID, x509.CRLNumber(0)]), "crl-number"),
        "a serial twice": (_signed(1, 1), "crl-entry"),
        "a critical reason": (_signed(1, critical=True), "crl-entry"),
        "the root's serial": (_signed(ROOT.certificate.serial_number), "crl-root"),
        "too large": (bytes(crls.MAX_CRL_BYTES + 1), "crl-size"),
        "another root's": (_crl(root=TWO), "crl-signer"),
        "a member's own": (_crl(root=INTERMEDIATE), "crl-signer"),
        "another's under the root's name": (_crl(root=_impostor()), "crl-signer"),
    },
)
def test_an_invalid_crl_is_rejected_by_the_matching_check(raw, check):
    with raises(PkiRejected, check):
        crls.read_crl(raw, [ROOT.certificate])


GOOD = _crl(_revoked(1), _revoked(2, Reason.UNSPECIFIED))


@given(st.integers(0, len(GOOD) - 1), st.integers(1, 255))
@settings(max_examples=400)
def test_no_changed_byte_of_a_crl_goes_unnoticed(position, difference):
    changed = bytearray(GOOD)
    changed[position] ^= difference
    with pytest.raises(PkiRejected):
        crls.read_crl(bytes(changed), [ROOT.certificate])


def test_a_signature_with_unused_bits_is_rejected():
    """Half of all signatures end in a zero bit, which DER could declare as unused."""
    while (raw := _crl(_revoked(1)))[-1] & 1:
        pass
    signature = x509.load_der_x509_crl(raw).signature
    changed = bytearray(raw)
    changed[len(raw) - len(signature) - 1] = 1
    with pytest.raises(PkiRejected, match="crl-form"):
        crls.read_crl(bytes(changed), [ROOT.certificate])


def test_ten_thousand_entries_fit():
    entries = [
        _revoked(int.from_bytes(make.bytes_of(f"{number}", 20), "big") >> 1)
        for number in range(10_000)
    ]
    raw = _crl(*entries)
    assert len(raw) < crls.MAX_CRL_BYTES
    assert len(crls.read_crl(raw, [ROOT.certificate]).revoked) == 10_000
