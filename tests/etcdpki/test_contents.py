"""What keel's certificates contain, spelled out: one template both issues and checks them."""

from datetime import timedelta

from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID

from keel.mesh import etcdpki
from keel.mesh.etcdpki import certs
from keel.values.types import LOCALHOST
from tests.etcdpki import make
from tests.etcdpki.make import ADDRESS, MESH, NOW

NO_CA = x509.BasicConstraints(ca=False, path_length=None)


def test_a_root_lives_for_ten_years_and_signs_certificates_crls_and_records():
    root = make.root(generation=7).certificate
    assert root.subject.rfc4514_string() == f"CN={MESH} etcd root g7,O=keel"
    assert (certs.mesh_of(root), certs.generation_of(root)) == (MESH, 7)
    assert root.not_valid_before_utc == NOW - timedelta(hours=1)
    assert root.not_valid_after_utc == NOW + timedelta(days=3650)
    basic = certs.find_extension(root, x509.BasicConstraints)
    assert basic == x509.BasicConstraints(ca=True, path_length=None)
    usage = certs.find_extension(root, x509.KeyUsage)
    assert (usage.key_cert_sign, usage.crl_sign, usage.digital_signature) == (True, True, True)


def test_a_member_leaf_is_server_and_client_on_its_address_and_on_loopback():
    leaf = make.member().leaf
    assert leaf.subject.rfc4514_string() == "CN=keel-peer"
    assert leaf.not_valid_after_utc == NOW + timedelta(days=30)
    assert certs.find_extension(leaf, x509.BasicConstraints) == NO_CA
    names = certs.find_extension(leaf, x509.SubjectAlternativeName)
    assert [name.value for name in names] == [ADDRESS, LOCALHOST]
    usages = certs.find_extension(leaf, x509.ExtendedKeyUsage)
    assert list(usages) == [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]


def test_a_client_leaf_names_mesh_and_member_and_is_no_server():
    leaf = make.client().leaf
    assert leaf.subject.rfc4514_string() == "CN=keel-client"
    assert certs.find_extension(leaf, x509.BasicConstraints) == NO_CA
    names = certs.find_extension(leaf, x509.SubjectAlternativeName)
    uri = f"https://{MESH}.keel.internal/member/{ADDRESS.packed.hex()}"
    assert [name.value for name in names] == [uri]
    usages = certs.find_extension(leaf, x509.ExtendedKeyUsage)
    assert list(usages) == [ExtendedKeyUsageOID.CLIENT_AUTH]


def issued():
    leaves = (make.member(), make.client(), make.server(), make.program())
    authorities = (make.root(), make.intermediate())
    return [*(one.certificate for one in authorities), *(one.leaf for one in leaves)]


def test_no_subject_looks_like_a_host_name():
    for certificate in issued():
        assert "." not in certificate.subject.rfc4514_string()


def test_sizes_stay_far_below_their_limits():
    for certificate in issued():
        assert 4 * len(certs.der(certificate)) < certs.MAX_CERTIFICATE_BYTES
    assert 4 * len(etcdpki.new_request(make.key("x"), ADDRESS)) < etcdpki.MAX_REQUEST_BYTES
