"""`keel mesh etcd credentials --bundle` signs a program's certificate without the signer."""

from collections.abc import Callable
from datetime import datetime, timedelta
from pathlib import Path

from cryptography import x509

from keel.mesh import etcdpki
from keel.mesh.etcd.credentials import programs as credentials
from keel.mesh.etcd.credentials.commands import NEW_DIRECTORY, stage_directory
from keel.mesh.etcd.signer import state as signer_state
from keel.mesh.etcd.signer.state import SignerState
from keel.mesh.etcdpki import certs
from keel.mesh.etcdpki.profile import CertificateKind
from keel.mesh.etcdstate import files, signer
from keel.mesh.etcdstate.remedies import SIGNER_SOURCES
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.addressing import address_of
from keel.mesh.node import clock_check, store
from keel.ports import Host
from keel.results import rule_names
from keel.results.errors import Refused

OFFLINE_LIFE = timedelta(days=7)  # short, because no ledger lists the certificate to revoke it


def issue_offline(
    host: Host, name: str, source: Path, open_files: Callable[[], SignerState], to: Path
) -> tuple[x509.Certificate, x509.Certificate, datetime]:
    """Write a certificate, its key and the roots to a new directory.

    `open_files` opens `source`. Returns the leaf, its root and the time of the signer's files.
    """
    store.refuse_existing(host, to, NEW_DIRECTORY)
    if host.machine.is_root():  # Only root can read keel's record of the members' clocks.
        clock_check.refuse_wrong_clock(host)
    export = open_files()
    root, trusted = _choose_root(host, source, export)
    write = f"write a certificate that is valid for a week, its key and the roots to {to}"
    host.begin((True, "write", str(to), write))
    key = files.new_key(host, certs.algorithm_of(root.certificate))
    now = host.clock.now()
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
    host: Host, source: Path, export: SignerState
) -> tuple[certs.Authority, tuple[x509.Certificate, ...]]:
    """Return the root to sign with, and the roots to trust.

    If this machine knows the mesh's roots, those roots count. Otherwise the export decides.
    """
    exported = signer_state.authorities(export)
    if not exported:
        problem = f"{source} has no key of a root certificate"
        raise Refused(rule_names.SIGNER_STATE, problem, f"name {SIGNER_SOURCES}")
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
        f"{source} has the key of root g{certs.generation_of(exported[0].certificate)}, but"
        f" according to this machine root g{certs.generation_of(signs)} signs",
        "use the recovery key or a newer export. If the signer is online, you can instead run `keel"
        " mesh etcd credentials NAME --out DIR` on a member, where NAME is the program's name",
    )
