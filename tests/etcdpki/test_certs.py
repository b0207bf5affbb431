"""Parsing of certificates and keys, names, and signatures by a root."""

import base64
import hashlib
import ssl
from datetime import timedelta

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from keel.mesh.etcd_ids import member_name
from keel.mesh.etcdpki import certs
from keel.results.errors import Internal, PkiRejected
from keel.values.types import Secret
from tests.cases import cases
from tests.etcdpki import make
from tests.raises import raises

ROOT = make.root()
DER = certs.der(ROOT.certificate)
PEM = certs.pem(ROOT.certificate)


def _pkcs8(private, encryption=None):
    return Secret(
        private.private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.PKCS8,
            encryption or serialization.NoEncryption(),
        )
    )


# -- keys


@cases(
    "raw",
    {
        "zeros": bytes(40),
        "ones": b"\xff" * 40,
        "too short": bytes(range(39)),
    },
)
def test_a_key_without_entropy_is_a_bug(raw):
    with pytest.raises(Internal):
        certs.new_key(Secret(raw))


EC_KEY = ec.generate_private_key(ec.SECP256R1())


@cases(
    "key",
    {
        "empty": Secret(b""),
        "a certificate": Secret(PEM),
        "too large": Secret(b"x" * 4097),
        "another curve": _pkcs8(ec.generate_private_key(ec.SECP384R1())),
        "RSA": _pkcs8(rsa.generate_private_key(65537, 2048)),
        "encrypted": _pkcs8(EC_KEY, serialization.BestAvailableEncryption(b"secret")),
        "SEC 1": Secret(
            EC_KEY.private_bytes(
                serialization.Encoding.PEM,
                serialization.PrivateFormat.TraditionalOpenSSL,
                serialization.NoEncryption(),
            )
        ),
        "something behind it": Secret(_pkcs8(EC_KEY).reveal() + b"\n"),
    },
)
def test_an_unsupported_key_is_rejected_without_exposing_its_bytes(key):
    with raises(PkiRejected, "key") as caught:
        certs.load_key(key)
    assert caught.value.__cause__ is None


def test_asking_for_the_algorithm_of_an_unsupported_certificate_is_a_bug():
    other = ec.generate_private_key(ec.SECP384R1())
    wrong = make.rebuilt(ROOT.certificate, make.Changes(public=other.public_key()), signer=other)
    with pytest.raises(Internal):
        certs.algorithm_of(wrong)


# -- certificates


def _with_extension(oid, value):
    unknown = x509.UnrecognizedExtension(x509.ObjectIdentifier(oid), value)
    builder = (
        x509.CertificateBuilder()
        .subject_name(ROOT.certificate.subject)
        .issuer_name(ROOT.certificate.issuer)
        .public_key(EC_KEY.public_key())
        .serial_number(5)
        .not_valid_before(make.NOW)
        .not_valid_after(make.NOW + timedelta(days=1))
        .add_extension(unknown, critical=False)
    )
    return certs.der(builder.sign(EC_KEY, hashes.SHA256()))


def _version(number):
    return DER.replace(b"\xa0\x03\x02\x01\x02", bytes([0xA0, 3, 2, 1, number]), 1)


@cases(
    "raw",
    {
        "nothing": b"",
        "an empty sequence": b"\x30\x00",
        "truncated": DER[:-1],
        "something behind it": DER + b"\x00",
        "PEM": PEM,
        "too large": b"\x30" * 5000,
        "version 2": _version(1),
        "version 10": _version(9),
        "basic constraints of garbage": _with_extension("2.5.29.19", b"\x04\x01x"),
        "an X.400 name": _with_extension("2.5.29.17", b"\x30\x04\x83\x02\x05\x00"),
        "a string of no known kind": DER.replace(b"\x13", b"\x1f"),
    },
)
def test_anything_but_exactly_one_certificate_is_rejected(raw):
    with raises(PkiRejected, "certificate"):
        certs.parse_certificate(raw)


def test_a_fingerprint_is_the_hash_of_the_der():
    assert certs.fingerprint(ROOT.certificate) == hashlib.sha256(DER).hexdigest()


@cases(
    "raw",
    {
        "nothing": b"",
        "too many": PEM * 3,
        "damaged DER": ssl.DER_cert_to_PEM_cert(DER[:-4]).encode(),
        "a truncated block": PEM[:-30],
        "line ends": PEM.replace(b"\n", b"\r\n"),
        "a comment before it": b"# a root\n" + PEM,
        "a key": make.key("x").reveal(),
        "another label": PEM.replace(b"CERTIFICATE", b"X509 CRL"),
        "an empty line behind it": PEM + b"\n",
        "first line joined": PEM.replace(b"\n", b"", 1),
        "END damaged": PEM.replace(b"-----END", b"----END"),
        "not base64": PEM[:100] + b"!" + PEM[101:],
        "other columns": PEM[:100] + b"\n" + PEM[100:],
        "too large": PEM + b" " * 40000,
        "one long line": b"-----BEGIN CERTIFICATE-----\n"
        + base64.b64encode(DER)
        + b"\n-----END CERTIFICATE-----\n",
    },
)
def test_only_canonical_pem_is_accepted(raw):
    with raises(PkiRejected, "pem"):
        certs.parse_pem_certificates(raw, most=2)


# -- names and dates


@cases(
    "name",
    {
        "empty": x509.Name([]),
        "no organisation": certs.common_name(f"{make.MESH} etcd root g1"),
        "generation 0": certs.root_name(make.MESH, 0),
        "two common names": x509.Name([*certs.root_name(make.MESH, 1), *certs.common_name("x")]),
        "someone else": certs.common_name("someone"),
    },
)
def test_a_name_that_is_not_a_roots_name_is_rejected(name):
    with raises(PkiRejected, "subject"):
        certs.parse_root_name(name)


def test_common_names_have_no_dot_and_fit_in_64_characters():
    label = certs.common_name(f"{member_name(make.ADDRESS)} int g{999999}-{999999}")
    (part,) = label
    assert "." not in str(part.value)
    assert len(str(part.value)) <= 64


# -- signatures by a root

MESSAGE = b"DSSEv1 28 application/vnd.keel.x+json 2 {}"


@cases(
    "certificate, message, signature",
    {
        "another message": (ROOT.certificate, MESSAGE + b"x", None),
        "another root": (make.root(generation=2).certificate, MESSAGE, None),
        "no signature": (ROOT.certificate, MESSAGE, b""),
        "tiny": (ROOT.certificate, MESSAGE, b"\x30\x06\x02\x01\x01\x02\x01\x01"),
    },
)
def test_a_signature_that_is_not_the_roots_does_not_verify(certificate, message, signature):
    good = certs.sign_with_root(ROOT, MESSAGE)
    assert certs.verify_root_signature(ROOT.certificate, MESSAGE, good)
    made = good if signature is None else signature
    assert not certs.verify_root_signature(certificate, message, made)
