"""`keel mesh etcd credentials NAME --bundle FILE`: issues a certificate from a signer's export.

It works on any machine, without the mesh. No ledger lists the certificate, so it is short-lived.
"""

from collections.abc import Callable
from datetime import datetime, timedelta
from pathlib import Path

from cryptography import x509
from msgspec import Struct

from keel.errors import Refused
from keel.mesh import etcdpki
from keel.mesh.etcdca import credentialcommands, credentials, signerexport, signerstate
from keel.mesh.etcdca.signerstate import SignerState
from keel.mesh.etcdpki import certs
from keel.mesh.etcdpki.certs import Authority
from keel.mesh.etcdpki.profile import Kind
from keel.mesh.etcdstate import files
from keel.mesh.etcdstate.signer import signing_root
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.addressing import address_of
from keel.mesh.node.clockcheck import refuse_wrong_clock
from keel.ports import Host
from keel.types import Fingerprint, Secret

LIFE = timedelta(days=7)


class Offline(Struct, frozen=True, kw_only=True):
    not_after: datetime
    generation: int
    root: Fingerprint
    exported: datetime


def make(host: Host, name: str, source: Path, ask: Callable[[], Secret], to: Path) -> Offline:
    """Write certificate, key and roots to a new directory. `ask` prompts for the passphrase."""
    credentialcommands.refuse_existing(host, to)
    host.begin((True, "write", str(to), "certificate for a week, key and roots"))
    refuse_wrong_clock(host)
    export = signerexport.decrypt(host, source, ask())
    root, trusted = _choose_root(host, source, export)
    key, now = files.new_key(host, certs.algorithm_of(root.certificate)), host.clock.now()
    address = address_of(export.mesh, export.signer)
    leaf = etcdpki.sign_leaf(
        root,
        Kind.PROGRAM,
        etcdpki.new_request(key, address),
        address=address,
        name=f"{name}.offline",  # no other program's name has a dot
        serial=host.random.bytes(etcdpki.SERIAL_BYTES),
        now=now,
        life=LIFE,
    )
    contents = credentials.render_files(trusted, leaf, key)
    host.files.rename(credentialcommands.stage_directory(host, to, contents), to)
    return Offline(
        not_after=leaf.not_valid_after_utc,
        generation=certs.generation_of(root.certificate),
        root=certs.fingerprint(root.certificate),
        exported=export.time,
    )


def _choose_root(
    host: Host, source: Path, export: SignerState
) -> tuple[Authority, tuple[x509.Certificate, ...]]:
    """The root to sign with and those to trust: as this machine knows them, else as exported."""
    exported = signerstate.authorities(export)
    known = tuple(root for root in files.load_roots(host) if certs.mesh_of(root) == export.mesh)
    if not known:
        return exported[0], tuple(authority.certificate for authority in exported)
    signs = signing_root(State(host), programs=True) or known[0]
    for authority in exported:
        if authority.certificate == signs:
            return authority, known
    raise Refused(
        "bundle-old",
        f"{source} has the key of root g{certs.generation_of(exported[0].certificate)}, and root"
        f" g{certs.generation_of(signs)} signs now, as this machine knows",
        "look for a newer export; or `keel mesh etcd credentials NAME --out DIR`, with the signer",
    )
