"""What etcdpki issues, and what it refuses to issue."""

from datetime import timedelta
from ipaddress import ip_network

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

from keel.formats import codec
from keel.mesh import etcdpki
from keel.mesh.etcdpki import Credential, certs
from keel.mesh.etcdpki.certs import Authority, Generation
from keel.results.errors import Internal, PkiRejected
from keel.values.types import LOCALHOST, MeshId, Secret
from tests.cases import cases
from tests.etcdpki import make
from tests.raises import raises

HOUR = timedelta(hours=1)


def test_an_intermediate_is_bound_to_its_member_and_cannot_issue_intermediates():
    made = make.intermediate(number=3).certificate
    assert made.subject.rfc4514_string() == f"CN=keel-{make.ADDRESS.packed.hex()} int g1-3"
    assert made.not_valid_after_utc == make.NOW + timedelta(days=365)
    assert certs.find_extension(made, x509.BasicConstraints) == x509.BasicConstraints(
        ca=True, path_length=0
    )
    constraints = certs.find_extension(made, x509.NameConstraints)
    assert [each.value for each in constraints.permitted_subtrees] == [
        ip_network((make.ADDRESS, 128)),
        ip_network((LOCALHOST, 128)),
    ]
    assert constraints.excluded_subtrees == [x509.DNSName("")]


def test_no_certificate_outlives_its_issuer_or_begins_before_it():
    root = make.root()
    late = root.certificate.not_valid_after_utc - timedelta(days=5)
    under = make.intermediate(root, now=late)
    leaf = make.member(under, now=late).leaf
    assert under.certificate.not_valid_after_utc == root.certificate.not_valid_after_utc
    assert leaf.not_valid_after_utc == root.certificate.not_valid_after_utc
    at_once = make.intermediate(root, now=make.NOW + timedelta(seconds=1)).certificate
    assert at_once.not_valid_before_utc == make.NOW - HOUR + timedelta(seconds=1)
    early = make.intermediate(root, now=make.NOW - timedelta(minutes=30)).certificate
    assert early.not_valid_before_utc == root.certificate.not_valid_before_utc


@cases(
    "offset",
    {
        "after its end": timedelta(days=3651),
        "before its start": timedelta(days=-1),
    },
)
def test_an_authority_outside_its_validity_period_signs_nothing(offset):
    root = make.root()
    with raises(PkiRejected, "issuer-dates") as caught:
        make.intermediate(root, now=make.NOW + offset)
    for time in (make.NOW + offset, root.certificate.not_valid_before_utc):
        assert codec.time_text(time) in caught.value.summary()


def test_an_authority_with_another_key_signs_nothing():
    wrong = Authority(certificate=make.root().certificate, key=make.key("another"))
    with raises(PkiRejected, "key-match"):
        make.intermediate(wrong)


@cases(
    "issue, check",
    {
        "a root": (lambda: make.root(mesh=MeshId("a mesh")), "subject"),
        "an intermediate": (lambda: make.intermediate(number=0), "subject"),
        "a member's leaf": (
            lambda: make.member(make.intermediate(), address=make.OTHER_ADDRESS),
            "issuer-constraints",
        ),
        "a client's leaf": (
            lambda: make.client(make.intermediate(), address=make.OTHER_ADDRESS),
            "issuer-constraints",
        ),
    },
)
def test_a_certificate_that_violates_the_profile_is_never_issued(issue, check):
    with raises(PkiRejected, check):
        issue()


@pytest.mark.parametrize(
    "raw", [pytest.param(bytes(20), id="zeros"), pytest.param(b"\xff" * 8, id="too short")]
)
def test_a_serial_without_entropy_is_a_bug(raw):
    with pytest.raises(Internal):
        etcdpki.new_root(
            make.MESH, Generation(number=1), key=make.key("k"), serial=raw, now=make.NOW
        )


def test_the_longest_serial_still_has_twenty_octets():
    made = etcdpki.new_root(
        make.MESH, Generation(number=1), key=make.key("k"), serial=b"\xff" * 20, now=make.NOW
    )
    assert made.serial_number == (1 << 159) - 1
    assert certs.serial_of(made) == "7" + "f" * 39


def _request(private, algorithm):
    builder = x509.CertificateSigningRequestBuilder().subject_name(x509.Name([]))
    made = builder.sign(private, algorithm)
    return made.public_bytes(serialization.Encoding.DER)


def _broken(request):
    return request[:-1] + bytes([request[-1] ^ 1])


GOOD_REQUEST = etcdpki.new_request(make.key("member's"), make.ADDRESS)


@cases(
    "raw, check",
    {
        "too large": (b"0" * 2049, "request-size"),
        "nothing": (b"", "request-form"),
        "other DER": (b"\x30\x03\x02\x01\x00", "request-form"),
        "something behind it": (GOOD_REQUEST + b"\x00", "request-form"),
        "another curve": (
            _request(ec.generate_private_key(ec.SECP384R1()), hashes.SHA256()),
            "request-key",
        ),
        "RSA": (_request(rsa.generate_private_key(65537, 2048), hashes.SHA256()), "request-key"),
        "Ed25519": (_request(ed25519.Ed25519PrivateKey.generate(), None), "request-key"),
        "another hash": (
            _request(ec.generate_private_key(ec.SECP256R1()), hashes.SHA512()),
            "request-signature",
        ),
        "a broken signature": (_broken(GOOD_REQUEST), "request-signature"),
    },
)
def test_an_invalid_request_is_rejected_by_the_matching_check(raw, check):
    with raises(PkiRejected, check):
        etcdpki.check_request(raw)


def _signed(request):
    return etcdpki.sign_intermediate(
        make.root(), request, address=make.ADDRESS, number=1, serial=make.serial("x"), now=make.NOW
    )


def test_a_valid_request_yields_the_hash_of_its_key():
    checked = etcdpki.check_request(GOOD_REQUEST)
    assert checked.der == GOOD_REQUEST
    made = _signed(GOOD_REQUEST)
    assert certs.public_key_hash(made) == checked.key


def test_the_subject_and_extensions_of_a_request_are_ignored():
    private = certs.load_key(make.key("greedy"))
    greedy = (
        x509.CertificateSigningRequestBuilder()
        .subject_name(certs.root_name(make.MESH, 1))
        .add_extension(x509.BasicConstraints(ca=True, path_length=9), critical=True)
        .add_extension(x509.SubjectAlternativeName([x509.DNSName("evil.example")]), critical=False)
        .sign(private, hashes.SHA256())
        .public_bytes(serialization.Encoding.DER)
    )
    plain = etcdpki.new_request(make.key("greedy"), make.ADDRESS)
    tbs = {_signed(request).tbs_certificate_bytes for request in (greedy, plain)}
    assert len(tbs) == 1


def test_a_credential_is_one_file_and_reads_back_equal():
    credential = make.member()
    raw = etcdpki.encode_credential(credential)
    assert raw.reveal().count(b"-----BEGIN CERTIFICATE-----") == 2
    assert raw.reveal().count(b"-----BEGIN PRIVATE KEY-----") == 1
    assert etcdpki.parse_credential(raw) == credential


CREDENTIAL_PEM = etcdpki.encode_credential(make.member()).reveal()


@cases(
    "raw, check",
    {
        "empty": (b"", "pem"),
        "key only": (make.key("member").reveal(), "pem"),
        "no key": (certs.pem(make.member().leaf), "key"),
        "truncated key": (CREDENTIAL_PEM[:-2], "key"),
        "something behind it": (CREDENTIAL_PEM + b"\n", "key"),
        "line ends": (CREDENTIAL_PEM.replace(b"\n", b"\r\n"), "pem"),
        "a damaged first line": (CREDENTIAL_PEM[1:], "pem"),
        "another key": (certs.pem(make.member().leaf) + make.key("another").reveal(), "key-match"),
        "too many": (certs.pem(make.member().leaf) * 4 + CREDENTIAL_PEM, "pem"),
    },
)
def test_a_damaged_credential_is_rejected_by_the_matching_check(raw, check):
    with raises(PkiRejected, check):
        etcdpki.parse_credential(Secret(raw))


def test_no_repr_shows_a_key():
    credential: Credential = make.member()
    shown = repr(credential) + repr(make.root())
    for secret in (credential.key, make.root().key):
        for line in secret.reveal().decode().splitlines()[1:-1]:
            assert line not in shown
