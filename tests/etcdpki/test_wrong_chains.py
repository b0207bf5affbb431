"""A chain that a TLS verifier could object to is refused by one of the profile's rules."""

from datetime import timedelta
from ipaddress import IPv4Address, ip_network

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, ObjectIdentifier

from keel.mesh.etcdpki import Credential, bundle, certs
from keel.mesh.etcdpki.chain import check_credential
from keel.mesh.etcdpki.profile import KEY_USAGES, CertificateKind
from keel.results.errors import PkiRejected
from keel.values.record_types import replace
from keel.values.types import LOCALHOST
from tests.cases import cases
from tests.etcdpki import make
from tests.etcdpki.make import ADDRESS, NOW, OTHER_ADDRESS, Changes
from tests.raises import raises

ROOT = make.root()
INTERMEDIATE = make.intermediate(ROOT)
MEMBER = make.member(INTERMEDIATE)
CLIENT = make.client(INTERMEDIATE)
MINUTE = timedelta(minutes=1)
P384 = ec.derive_private_key(0x1234567890ABCDEF << 200 | 1, ec.SECP384R1())

UNKNOWN = x509.UnrecognizedExtension(ObjectIdentifier("1.3.6.1.4.1.55555.1"), b"\x05\x00")
FOR_CLIENTS = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.CLIENT_AUTH])
OTHER_SUBJECT_ID = x509.SubjectKeyIdentifier(bytes(20))
OTHER_AUTHORITY_ID = x509.AuthorityKeyIdentifier(bytes(20), None, None)
DIRECTORY = x509.DirectoryName(certs.common_name("x"))
ALL_DNS = x509.DNSName("")


def critical(extension):
    return {type(extension): (True, extension)}


def uncritical(extension):
    return {type(extension): (False, extension)}


def usage(*wanted):
    return critical(x509.KeyUsage(**{bit: bit in wanted for bit in KEY_USAGES}))


def names(*entries):
    return uncritical(x509.SubjectAlternativeName(entries))


def networks(*addresses):
    return [x509.IPAddress(ip_network(address)) for address in addresses]


OWN_NETWORKS = networks(ADDRESS, LOCALHOST)
OWN_NAMES = [x509.IPAddress(ADDRESS), x509.IPAddress(LOCALHOST)]


def constraints(permitted=OWN_NETWORKS, excluded=(ALL_DNS,)):
    return critical(x509.NameConstraints(permitted, excluded))


def check(credential, kind=CertificateKind.MEMBER, *, root=ROOT.certificate, address=ADDRESS):
    check_credential(credential, [root], kind=kind, now=NOW, address=address)


def with_leaf(changes, *, of=MEMBER, signer=INTERMEDIATE.key):
    return replace(of, leaf=make.rebuilt(of.leaf, changes, signer=signer))


def with_intermediate(changes):
    intermediate = make.rebuilt(INTERMEDIATE.certificate, changes, signer=ROOT.key)
    return replace(MEMBER, chain=(intermediate,))


def test_certificates_that_were_rebuilt_without_a_change_are_accepted():
    """So each refusal below is caused by its change."""
    check(with_leaf(Changes()))
    check(with_leaf(Changes(), of=CLIENT), CertificateKind.CLIENT)
    check(with_intermediate(Changes()))
    root = make.rebuilt(ROOT.certificate, Changes(), signer=ROOT.key)
    assert bundle.parse_bundle(bundle.encode_bundle([root])) == (root,)


@cases(
    "changes, rule",
    {
        "signed with SHA-512": (Changes(hash=hashes.SHA512()), "algorithm"),
        "named root": (Changes(subject=certs.common_name("root")), "subject"),
        "another issuer's name": (Changes(issuer=certs.common_name("someone")), "issuer"),
        "expired": (Changes(not_after=NOW - MINUTE), "chain-dates"),
        "a CA": (
            Changes(extensions=critical(x509.BasicConstraints(True, None))),
            "basic-constraints",
        ),
        "no key usage": (Changes(without=(x509.KeyUsage,)), "key-usage"),
        "may not sign": (Changes(extensions=usage("crl_sign")), "key-usage"),
        "no extended key usage": (Changes(without=(x509.ExtendedKeyUsage,)), "extended-key-usage"),
        "for clients only": (Changes(extensions=uncritical(FOR_CLIENTS)), "extended-key-usage"),
        "no names": (Changes(without=(x509.SubjectAlternativeName,)), "alternative-name"),
        "loopback only": (Changes(extensions=names(OWN_NAMES[1])), "alternative-name"),
        "another member's address as well": (
            Changes(extensions=names(*OWN_NAMES, x509.IPAddress(OTHER_ADDRESS))),
            "alternative-name",
        ),
        "an IPv4 address as well": (
            Changes(extensions=names(*OWN_NAMES, x509.IPAddress(IPv4Address("192.0.2.1")))),
            "alternative-name",
        ),
        "a network as well": (
            Changes(extensions=names(*OWN_NAMES, *networks("fd0a::/64"))),
            "alternative-name",
        ),
        "a DNS name as well": (
            Changes(extensions=names(*OWN_NAMES, x509.DNSName("a.example"))),
            "alternative-name",
        ),
        "another key's identifier": (
            Changes(extensions=uncritical(OTHER_SUBJECT_ID)),
            "subject-key-identifier",
        ),
        "no authority key identifier": (
            Changes(without=(x509.AuthorityKeyIdentifier,)),
            "authority-key-identifier",
        ),
        "another authority's key identifier": (
            Changes(extensions=uncritical(OTHER_AUTHORITY_ID)),
            "authority-key-identifier",
        ),
        "an unknown critical extension": (Changes(extensions=critical(UNKNOWN)), "extensions"),
    },
)
def test_a_wrong_member_leaf_is_refused(changes, rule):
    with raises(PkiRejected, rule):
        check(with_leaf(changes))


def test_a_leaf_that_another_key_signed_is_refused():
    with raises(PkiRejected, "signature"):
        check(with_leaf(Changes(), signer=make.key("x")))


OF_OTHER_MESH = x509.UniformResourceIdentifier(certs.client_uri(make.OTHER_MESH, ADDRESS))
OF_OTHER_MEMBER = x509.UniformResourceIdentifier(certs.client_uri(make.MESH, OTHER_ADDRESS))


@cases(
    "changes, rule",
    {
        "named root": (Changes(subject=certs.common_name("root")), "subject"),
        "of another mesh": (Changes(extensions=names(OF_OTHER_MESH)), "alternative-name"),
        "of another member": (Changes(extensions=names(OF_OTHER_MEMBER)), "alternative-name"),
    },
)
def test_a_wrong_client_leaf_is_refused(changes, rule):
    with raises(PkiRejected, rule):
        check(with_leaf(changes, of=CLIENT), CertificateKind.CLIENT)


def test_a_member_leaf_is_no_client_leaf():
    with raises(PkiRejected, "subject"):
        check(MEMBER, CertificateKind.CLIENT)


@cases(
    "changes, rule",
    {
        "another member's name": (
            Changes(subject=make.intermediate(ROOT, address=OTHER_ADDRESS).certificate.subject),
            "subject",
        ),
        "expired before its leaf": (Changes(not_after=NOW - MINUTE), "not-after"),
        "13 months": (Changes(not_after=NOW + timedelta(days=396)), "life"),
        "no basic constraints": (Changes(without=(x509.BasicConstraints,)), "basic-constraints"),
        "no CA": (
            Changes(extensions=critical(x509.BasicConstraints(False, None))),
            "basic-constraints",
        ),
        "no path length": (
            Changes(extensions=critical(x509.BasicConstraints(True, None))),
            "basic-constraints",
        ),
        "no key usage": (Changes(without=(x509.KeyUsage,)), "key-usage"),
        "may not sign certificates": (Changes(extensions=usage("crl_sign")), "key-usage"),
        "for clients only": (Changes(extensions=uncritical(FOR_CLIENTS)), "extended-key-usage"),
        "no name constraints": (Changes(without=(x509.NameConstraints,)), "name-constraints"),
        "the whole mesh permitted": (
            Changes(extensions=constraints(networks("fd0a:1b2c:3d4e::/64", LOCALHOST))),
            "name-constraints",
        ),
        "only IPv4 permitted": (
            Changes(extensions=constraints(networks("192.0.2.0/24"))),
            "name-constraints",
        ),
        "a directory name permitted": (
            Changes(extensions=constraints([*OWN_NETWORKS, DIRECTORY])),
            "name-constraints",
        ),
        "a directory name excluded": (
            Changes(extensions=constraints(excluded=[ALL_DNS, DIRECTORY])),
            "name-constraints",
        ),
        "an address excluded": (
            Changes(extensions=constraints(excluded=networks(OTHER_ADDRESS))),
            "name-constraints",
        ),
        "an alternative name": (Changes(extensions=names(*OWN_NAMES)), "alternative-name"),
        "no key identifier": (
            Changes(without=(x509.SubjectKeyIdentifier,)),
            "subject-key-identifier",
        ),
        "no authority key identifier": (
            Changes(without=(x509.AuthorityKeyIdentifier,)),
            "authority-key-identifier",
        ),
        "another authority's key identifier": (
            Changes(extensions=uncritical(OTHER_AUTHORITY_ID)),
            "authority-key-identifier",
        ),
    },
)
def test_a_wrong_intermediate_is_refused(changes, rule):
    with raises(PkiRejected, rule):
        check(with_intermediate(changes))


@cases(
    "credential, kind",
    {"member": (MEMBER, CertificateKind.MEMBER), "client": (CLIENT, CertificateKind.CLIENT)},
)
def test_another_members_chain_is_refused(credential, kind):
    with raises(PkiRejected, "subject"):
        check(credential, kind, address=OTHER_ADDRESS)


@cases(
    "subject",
    {"named": certs.common_name("below"), "self-issued": INTERMEDIATE.certificate.subject},
)
def test_a_ca_below_an_intermediate_is_refused(subject):
    """Whether or not the chain shows the intermediate that signed it."""
    key = make.key("below")
    changes = Changes(
        subject=subject,
        issuer=INTERMEDIATE.certificate.subject,
        public=certs.load_key(key).public_key(),
    )
    below = make.rebuilt(INTERMEDIATE.certificate, changes, signer=INTERMEDIATE.key)
    leaf = make.rebuilt(MEMBER.leaf, Changes(issuer=subject), signer=key)
    with raises(PkiRejected, "chain-length"):
        check(Credential(leaf=leaf, chain=(below, INTERMEDIATE.certificate), key=MEMBER.key))
    with raises(PkiRejected, "chain-root"):
        check(Credential(leaf=leaf, chain=(below,), key=MEMBER.key))


def test_a_chain_is_refused_under_the_root_of_another_mesh():
    with raises(PkiRejected, "chain-root"):
        check(MEMBER, root=make.root(mesh=make.OTHER_MESH).certificate)


def test_a_chain_is_refused_under_a_root_that_is_not_valid_yet():
    root = make.rebuilt(ROOT.certificate, Changes(not_before=NOW + MINUTE), signer=ROOT.key)
    with raises(PkiRejected, "not-before"):
        check(MEMBER, root=root)


NO_GENERATION = x509.Name.from_rfc4514_string(f"CN={make.MESH} etcd root,O=keel")


@cases(
    "changes, rule",
    {
        "no generation": (Changes(subject=NO_GENERATION, issuer=NO_GENERATION), "subject"),
        "a P-384 key": (Changes(public=P384.public_key()), "public-key"),
        "11 years": (Changes(not_after=NOW + timedelta(days=11 * 365)), "life"),
        "a path length": (
            Changes(extensions=critical(x509.BasicConstraints(True, 1))),
            "basic-constraints",
        ),
        "no key usage": (Changes(without=(x509.KeyUsage,)), "key-usage"),
        "may not sign records": (
            Changes(extensions=usage("key_cert_sign", "crl_sign")),
            "key-usage",
        ),
        "name constraints": (Changes(extensions=constraints()), "name-constraints"),
        "no key identifier": (
            Changes(without=(x509.SubjectKeyIdentifier,)),
            "subject-key-identifier",
        ),
    },
)
def test_a_wrong_root_is_never_trusted(changes, rule):
    """Chains, CRLs and records are verified only under roots that came from a bundle."""
    root = make.rebuilt(ROOT.certificate, changes, signer=ROOT.key)
    with raises(PkiRejected, rule):
        bundle.from_der((certs.der(root),))
    with raises(PkiRejected, rule):
        bundle.parse_bundle(certs.pem(root))


@cases("certificate", {"an intermediate": INTERMEDIATE.certificate, "a leaf": MEMBER.leaf})
def test_only_a_root_is_trusted(certificate):
    with raises(PkiRejected, "subject"):
        bundle.from_der((certs.der(certificate),))
