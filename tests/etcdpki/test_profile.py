"""Each rule of keel's profile rejects a deliberately wrong certificate."""

import pytest
from cryptography import x509

from keel.mesh.etcdpki import certs
from keel.mesh.etcdpki.profile import CertificateKind, profile_check
from keel.results.errors import Internal, PkiRejected
from keel.values.types import LOCALHOST
from tests.etcdpki import make
from tests.etcdpki.defects import CERTIFICATES
from tests.etcdpki.make import Changes
from tests.raises import raises


@pytest.mark.parametrize("defect", CERTIFICATES, ids=lambda defect: defect.name)
def test_a_wrong_certificate_is_refused_by_the_rule_it_breaks(defect):
    issuer = make.root() if defect.kind is CertificateKind.INTERMEDIATE else make.intermediate()
    with raises(PkiRejected, defect.check):
        profile_check(defect.kind, defect.certificate, issuer.certificate, address=make.ADDRESS)


@pytest.mark.parametrize(("name", "called"), [("b", ["b", f"b.{make.MESH}"]), ("", [])])
def test_the_client_port_has_the_names_that_clients_use(name, called):
    leaf, root = make.server(name=name).leaf, make.root().certificate
    profile_check(CertificateKind.SERVER, leaf, root, address=make.ADDRESS)
    names = certs.find_extension(leaf, x509.SubjectAlternativeName)
    assert names.get_values_for_type(x509.IPAddress) == [make.ADDRESS, LOCALHOST]
    assert names.get_values_for_type(x509.DNSName) == ["localhost", *called]


def test_a_program_is_named_with_its_member_and_has_no_address():
    leaf, root = make.program(name="patroni").leaf, make.root().certificate
    profile_check(CertificateKind.PROGRAM, leaf, root, address=make.ADDRESS)
    names = certs.find_extension(leaf, x509.SubjectAlternativeName)
    assert names is not None
    (uri,) = [one.value for one in names]
    assert uri == f"{certs.client_uri(make.MESH, make.ADDRESS)}/patroni"


PORT = [x509.IPAddress(make.ADDRESS), x509.IPAddress(LOCALHOST), x509.DNSName("localhost")]


@pytest.mark.parametrize(
    ("kind", "names"),
    [
        (CertificateKind.SERVER, PORT[2:]),
        (
            CertificateKind.SERVER,
            [*PORT, x509.DNSName("b"), x509.DNSName(f"b.{make.MESH}"), PORT[2]],
        ),
        (CertificateKind.SERVER, [x509.IPAddress(make.OTHER_ADDRESS), *PORT[1:]]),
        (CertificateKind.SERVER, None),
        (CertificateKind.PROGRAM, [x509.UniformResourceIdentifier("https://elsewhere/patroni")]),
        (CertificateKind.PROGRAM, None),
    ],
    ids=["no address", "a name more", "another's address", "none", "another's URI", "no URI"],
)
def test_other_names_are_refused(kind, names):
    root, extension = make.root(), x509.SubjectAlternativeName
    good = make.server() if kind is CertificateKind.SERVER else make.program()
    changes = (
        Changes(without=(extension,))
        if names is None
        else Changes(extensions={extension: (False, extension(names))})
    )
    wrong = make.rebuilt(good.leaf, changes, signer=root.key)
    with raises(PkiRejected, "alternative-name"):
        profile_check(kind, wrong, root.certificate, address=make.ADDRESS)


def test_an_intermediate_is_not_checked_without_its_address():
    with pytest.raises(Internal):
        profile_check(
            CertificateKind.INTERMEDIATE,
            make.intermediate().certificate,
            make.root().certificate,
            address=None,
        )


def test_a_serial_needs_enough_entropy_and_may_have_twenty_octets():
    for bits, sound in ((95, False), (96, True), (159, True)):
        leaf = make.rebuilt(
            make.member().leaf, Changes(serial=1 << (bits - 1)), signer=make.intermediate().key
        )
        issuer = make.intermediate().certificate
        if sound:
            profile_check(CertificateKind.MEMBER, leaf, issuer, address=make.ADDRESS)
        else:
            with pytest.raises(PkiRejected):
                profile_check(CertificateKind.MEMBER, leaf, issuer, address=make.ADDRESS)


def test_names_are_compared_by_their_bytes():
    """RFC 5280 treats two encodings of one name as equal.

    Matching a CRL's issuer or a root in etcd's pool must not depend on a program implementing that.
    """
    root = make.root()
    printable = x509.Name(
        [
            x509.NameAttribute(part.oid, part.value, _type=x509.name._ASN1Type.PrintableString)
            for part in root.certificate.subject
        ]
    )
    made = make.rebuilt(
        root.certificate, Changes(subject=printable, issuer=printable), signer=root.key
    )
    assert made.subject == certs.root_name(make.MESH, 1)
    with raises(PkiRejected, "subject"):
        profile_check(CertificateKind.ROOT, made, made, address=None)
