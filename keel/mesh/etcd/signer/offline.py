"""`keel mesh etcd credentials --bundle`: signs a program's certificate with the signer's export."""

from collections.abc import Callable
from datetime import datetime, timedelta
from pathlib import Path

from cryptography import x509

from keel.errors import Refused
from keel.mesh import etcdpki
from keel.mesh.etcd.credentials import programs as credentials
from keel.mesh.etcd.credentials.commands import NEW_DIRECTORY, stage_directory
from keel.mesh.etcd.signer import export as signer_export, state as signer_state
from keel.mesh.etcdpki import certs
from keel.mesh.etcdpki.profile import CertificateKind
from keel.mesh.etcdstate import files, signer
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.addressing import address_of
from keel.mesh.node import clock_check, store
from keel.ports import Host
from keel.types import Secret

OFFLINE_LIFE = timedelta(days=7)  # short, because no ledger lists the certificate


def issue_offline(
    host: Host, name: str, source: Path, ask: Callable[[], Secret], to: Path
) -> tuple[x509.Certificate, x509.Certificate, datetime]:
    """Write certificate, key and roots to a new directory. `ask` prompts for the passphrase.
    This works on any machine, without the mesh. Returns leaf, root and the export's time."""
    store.refuse_existing(host, to, NEW_DIRECTORY)
    encrypted = signer_export.read_export(source)  # a wrong file is refused before the prompt
    host.begin((True, "write", str(to), "certificate for a week, key and roots"))
    if host.machine.is_root():  # only root can read what this machine knows of the time
        clock_check.refuse_wrong_clock(host)
    export = signer_export.decrypt(encrypted, ask())
    root, trusted = _choose_root(host, source, export)
    key, now = files.new_key(host, certs.algorithm_of(root.certificate)), host.clock.now()
    address = address_of(export.mesh, export.signer)
    leaf = etcdpki.sign_leaf(
        root,
        CertificateKind.PROGRAM,
        etcdpki.new_request(key, address),
        address=address,
        name=f"{name}.offline",  # no other program's name has a dot
        serial=host.random.bytes(etcdpki.SERIAL_BYTES),
        now=now,
        life=OFFLINE_LIFE,
    )
    contents = credentials.render_files(trusted, leaf, key)
    host.files.rename(stage_directory(host, to, contents), to)
    return leaf, root.certificate, export.time


def _choose_root(
    host: Host, source: Path, export: signer_state.SignerState
) -> tuple[certs.Authority, tuple[x509.Certificate, ...]]:
    """The root to sign with and those to trust: as this machine knows them, else as exported."""
    exported = signer_state.authorities(export)
    readable = files.load_roots(host) if host.machine.is_root() else ()
    known = tuple(root for root in readable if certs.mesh_of(root) == export.mesh)
    if not known:
        return exported[0], tuple(authority.certificate for authority in exported)
    signs = signer.signing_root(State(host), programs=True) or known[0]
    for authority in exported:
        if authority.certificate == signs:
            return authority, known
    raise Refused(
        "bundle-old",
        f"{source} has the key of root g{certs.generation_of(exported[0].certificate)}, and root"
        f" g{certs.generation_of(signs)} signs now, as this machine knows",
        "look for a newer export; or `keel mesh etcd credentials NAME --out DIR`, with the signer",
    )
