"""Python's ssl, in strict mode, accepts both ends' certificates for every root algorithm."""

import ssl
from datetime import UTC, datetime

import pytest

from keel.mesh import etcdpki
from keel.mesh.etcdpki import certs
from keel.mesh.etcdpki.certs import Algorithm
from tests.etcdpki import make


def context(place, protocol, root, own):
    file = place / f"{int(protocol)}.pem"
    file.write_bytes(etcdpki.encode_credential(own).reveal())
    made = ssl.SSLContext(protocol)
    made.minimum_version = ssl.TLSVersion.TLSv1_3
    made.verify_mode = ssl.CERT_REQUIRED
    made.verify_flags |= ssl.VERIFY_X509_STRICT
    made.load_verify_locations(cadata=certs.der(root.certificate))
    made.load_cert_chain(file)
    return made


@pytest.mark.parametrize("algorithm", list(Algorithm))
@pytest.mark.parametrize("ends", ["members", "programs"])
def test_client_and_server_accept_each_others_certificates(tmp_path, algorithm, ends):
    now = datetime.now(UTC)
    root = make.root(algorithm=algorithm, now=now)
    member = make.member(make.intermediate(root, now=now), now=now)
    called, calling = member, member
    if ends == "programs":
        called, calling = make.server(root, now=now), make.program(root, now=now)
    assert certs.algorithm_of(calling.leaf) is algorithm
    there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = context(tmp_path, ssl.PROTOCOL_TLS_CLIENT, root, calling).wrap_bio(
        back, there, server_hostname=make.ADDRESS.compressed
    )
    server = context(tmp_path, ssl.PROTOCOL_TLS_SERVER, root, called).wrap_bio(
        there, back, server_side=True
    )
    with pytest.raises(ssl.SSLWantReadError):
        client.do_handshake()
    with pytest.raises(ssl.SSLWantReadError):
        server.do_handshake()
    client.do_handshake()
    server.do_handshake()
    assert server.getpeercert(binary_form=True) == certs.der(calling.leaf)
