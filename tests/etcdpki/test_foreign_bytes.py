"""CRLs and trust files that keel did not write."""

from datetime import timedelta

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from hypothesis import given, settings, strategies as st

from keel.mesh.etcdpki import bundle, certs, crls
from keel.results.errors import PkiRejected
from tests.cases import cases
from tests.etcdpki import make
from tests.raises import raises

ROOT = make.root()
REVOKED = make.intermediate(ROOT).certificate
NOW = make.NOW.replace(tzinfo=None)
GOOD = crls.new_crl(ROOT, (), number=5, now=make.NOW)
KEY_ID, NUMBER = ((extension.value, False) for extension in x509.load_der_x509_crl(GOOD).extensions)
PARTIAL = x509.IssuingDistributionPoint(None, None, False, True, None, False, False)
BUNDLE = bundle.encode_bundle([ROOT.certificate, make.root(generation=2).certificate])


def crl_with(*extensions, entries=(), key=None):
    """Each extension is a pair of its value and whether it is critical."""
    listed = [x509.Extension(value.oid, critical, value) for value, critical in extensions]
    builder = x509.CertificateRevocationListBuilder(
        ROOT.certificate.subject, NOW, NOW + timedelta(days=1), listed, list(entries)
    )
    crl = builder.sign(key or certs.load_key(ROOT.key), hashes.SHA256())
    return crl.public_bytes(serialization.Encoding.DER)


@cases(
    "raw, rule",
    {
        "truncated": (GOOD[:-1], "crl-form"),
        "signed by another kind of key": (
            crl_with(KEY_ID, NUMBER, key=ec.generate_private_key(ec.SECP384R1())),
            "crl-signer",
        ),
        "no key identifier": (crl_with(NUMBER), "crl-extensions"),
        "a critical number": (crl_with(KEY_ID, (x509.CRLNumber(5), True)), "crl-extensions"),
        "only a part of the list": (crl_with(KEY_ID, NUMBER, (PARTIAL, True)), "crl-extensions"),
        "a number of 21 octets": (
            crl_with(KEY_ID, (x509.CRLNumber(1 << 159), False)),
            "crl-number",
        ),
    },
)
def test_a_wrong_crl_is_refused(raw, rule):
    with raises(PkiRejected, rule):
        crls.read_crl(raw, [ROOT.certificate])


@cases(
    "extension",
    {
        "a reason that takes the revocation back": x509.CRLReason(x509.ReasonFlags.remove_from_crl),
        "the reason unspecified": x509.CRLReason(x509.ReasonFlags.unspecified),
        "an invalidity date": x509.InvalidityDate(NOW),
    },
)
def test_an_entry_revokes_whatever_its_uncritical_extensions_say(extension):
    """etcd compares only serials, so keel must not read such an entry as harmless."""
    entry = x509.RevokedCertificateBuilder(REVOKED.serial_number, NOW)
    entry = entry.add_extension(extension, critical=False)
    crl = crls.read_crl(crl_with(KEY_ID, NUMBER, entries=[entry.build()]), [ROOT.certificate])
    assert crl.revokes(REVOKED)
    assert not crl.revokes(make.member().leaf)
    assert [entry.reason for entry in crl.revoked] == [crls.Reason.UNSPECIFIED]


@given(st.binary(max_size=500))
@settings(max_examples=50)
def test_arbitrary_bytes_are_neither_a_crl_nor_a_bundle(raw):
    with pytest.raises(PkiRejected):
        crls.read_crl(raw, [ROOT.certificate])
    with pytest.raises(PkiRejected):
        bundle.parse_bundle(raw)


@given(st.integers(0, len(BUNDLE)), st.binary(min_size=1, max_size=80))
@settings(max_examples=100)
def test_nothing_can_be_inserted_into_a_bundle(position, more):
    with pytest.raises(PkiRejected):
        bundle.parse_bundle(BUNDLE[:position] + more + BUNDLE[position:])
