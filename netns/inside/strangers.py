"""Connects to another member's etcd with valid and invalid certificates. Run it on the signer.

Arguments: the address of the target member, and the address of a third member. Prints a JSON object
that maps each attempt to an HTTP status line, or to the reason why the connection failed.
"""

from __future__ import annotations

import json
import os
import socket
import ssl
import sys
import tempfile
from datetime import UTC, datetime, timedelta
from ipaddress import IPv6Address

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.x509.oid import ExtendedKeyUsageOID

from keel.entrypoints.composition_root import compose
from keel.mesh import etcdpki
from keel.mesh.etcdpki import Credential, certs
from keel.mesh.etcdpki.certs import Authority
from keel.mesh.etcdstate import files
from keel.mesh.etcdstate.state import State
from keel.mesh.node import store
from keel.values.types import LOCALHOST, MeshId, Secret

SECONDS = 60
CLIENT, PEER = 2379, 2380
PATHS = {CLIENT: "/health", PEER: "/version"}
NOW = datetime.now(tz=UTC)


def key() -> Secret:
    return certs.new_key(Secret(os.urandom(certs.KEY_ENTROPY_BYTES)))


def authority(root: Authority, address: IPv6Address) -> Authority:
    """Return an intermediate certificate for this address, signed by `root`."""
    own = key()
    certificate = etcdpki.sign_intermediate(
        root,
        etcdpki.new_request(own, address),
        address=address,
        number=1,
        serial=os.urandom(etcdpki.SERIAL_BYTES),
        now=NOW,
    )
    return Authority(certificate=certificate, key=own)


def member(under: Authority, address: IPv6Address) -> Credential:
    """Return a member certificate as keel issues it, without checking name constraints."""
    own = key()
    leaf = etcdpki.member_leaf(
        under, key=own, address=address, serial=os.urandom(etcdpki.SERIAL_BYTES), now=NOW
    )
    return Credential(leaf=leaf, chain=(under.certificate,), key=own)


def by_hand(under: Authority, addresses: tuple[IPv6Address, ...]) -> Credential:
    """Return a client and server certificate with any addresses, which keel would not issue."""
    own = key()
    builder = (
        x509.CertificateBuilder()
        .subject_name(x509.Name([]))
        .issuer_name(under.certificate.subject)
        .public_key(certs.load_key(own).public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(NOW - timedelta(minutes=5))
        .not_valid_after(NOW + timedelta(days=1))
        .add_extension(
            x509.ExtendedKeyUsage(
                [ExtendedKeyUsageOID.CLIENT_AUTH, ExtendedKeyUsageOID.SERVER_AUTH]
            ),
            critical=False,
        )
    )
    if addresses:
        names = x509.SubjectAlternativeName([x509.IPAddress(one) for one in addresses])
        builder = builder.add_extension(names, critical=True)
    leaf = builder.sign(certs.load_key(under.key), hashes.SHA256())
    return Credential(leaf=leaf, chain=(under.certificate,), key=own)


def attempt(
    address: str,
    port: int,
    credential: Credential | None,
    version: ssl.TLSVersion = ssl.TLSVersion.TLSv1_3,
) -> str:
    """Send a request, and return the outcome. TLS 1.3 reports a rejection on the first read."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.minimum_version = context.maximum_version = version
    if credential is not None:
        with tempfile.NamedTemporaryFile(dir="/run") as file:
            file.write(etcdpki.encode_credential(credential).reveal())
            file.flush()
            context.load_cert_chain(file.name)
    try:
        with (
            socket.create_connection((address, port), timeout=SECONDS) as plain,
            context.wrap_socket(plain) as tls,
        ):
            tls.sendall(f"GET {PATHS[port]} HTTP/1.0\r\nHost: etcd\r\n\r\n".encode())
            answer = tls.recv(100)
    except TimeoutError:
        return f"no response in {SECONDS} s"  # A timeout does not count as a refusal.
    except OSError as error:
        return f"refused: {error.__class__.__name__}: {str(error)[:60]}"
    return answer.decode("ascii", "replace").split("\r")[0] or "refused: closed without a response"


def main(target: str, third: str) -> None:
    host = compose(verbose=False, stderr=sys.stderr)
    own = store.require(host).address
    granted = files.load_intermediate(host)
    leaves = files.load_leaves(host)
    signer = State(host).authority
    if granted is None or leaves is None or signer is None:
        sys.exit("this program must run on the signer, which must be a member of the cluster")
    other = IPv6Address(third)
    false_key = key()
    false_root = Authority(
        certificate=etcdpki.new_root(
            MeshId("00" * 16),
            certs.Generation(number=1),
            key=false_key,
            serial=os.urandom(etcdpki.SERIAL_BYTES),
            now=NOW,
        ),
        key=false_key,
    )
    tried: dict[str, tuple[int, Credential | None]] = {
        "client port: its own client certificate": (CLIENT, leaves.client),
        "client port: none": (CLIENT, None),
        "client port: another root's": (CLIENT, member(authority(false_root, own), own)),
        "client port: for another member's /128": (CLIENT, by_hand(granted[1], (other,))),
        "peer port: its own member certificate": (PEER, leaves.member),
        "peer port: none": (PEER, None),
        "peer port: another root's": (PEER, member(authority(false_root, own), own)),
        "peer port: without a SAN": (PEER, by_hand(granted[1], ())),
        "peer port: ::1 alone": (PEER, by_hand(granted[1], (LOCALHOST,))),
        "peer port: for another member's /128": (PEER, by_hand(granted[1], (other, LOCALHOST))),
        # Signed by the real root. Only the connection's source address does not match.
        "peer port: another member's own": (PEER, member(authority(signer, other), other)),
        "peer port: the client certificate": (PEER, leaves.client),
    }
    found = {what: attempt(target, port, credential) for what, (port, credential) in tried.items()}
    old = ssl.TLSVersion.TLSv1_2
    found["client port: TLS 1.2"] = attempt(target, CLIENT, leaves.client, old)
    found["peer port: TLS 1.2"] = attempt(target, PEER, leaves.member, old)
    json.dump(found, sys.stdout)


main(*sys.argv[1:])
