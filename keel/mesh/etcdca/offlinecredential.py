"""`keel mesh etcd credentials NAME --bundle FILE`: a certificate from an export of the signer, with
no member to ask.

For the day on which nothing of the mesh answers, on any machine. No signer knows of such a
certificate, so it lives for a week, and its name says where it comes from.
"""

from __future__ import annotations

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
from keel.outcome import Plan
from keel.ports import Host
from keel.types import Fingerprint, Secret

LIFE = timedelta(days=7)
MARK = ".offline"
"""No other program's name has a dot."""


class Offline(Struct, frozen=True, kw_only=True):
    """What was made, and of which export."""

    not_after: datetime
    generation: int
    root: Fingerprint
    exported: datetime


def make(host: Host, name: str, source: Path, ask: Callable[[], Secret], to: Path) -> Offline:
    """Certificate, key and roots in a new directory. `ask`: for the passphrase. Refused
    (bundle-old) where this machine knows a newer root than the export has."""
    credentialcommands.refuse_taken(host, to)
    host.begin(Plan.of((True, "write", str(to), "certificate for a week, key and roots")))
    refuse_wrong_clock(host)
    state = signerexport.opened(host, source, ask())
    root, trusted = _root(host, source, state)
    key, now = files.new_key(host, certs.algorithm_of(root.certificate)), host.clock.now()
    address = address_of(state.mesh, state.signer)
    made = etcdpki.sign_leaf(
        root,
        Kind.PROGRAM,
        etcdpki.new_request(key, address),
        address=address,
        name=f"{name}{MARK}",
        serial=host.random.bytes(etcdpki.SERIAL_BYTES),
        now=now,
        life=LIFE,
    )
    contents = credentials.contents(trusted, made, key)
    host.files.rename(credentialcommands.written_aside(host, to, contents), to)
    return Offline(
        not_after=made.not_valid_after_utc,
        generation=certs.generation_of(root.certificate),
        root=certs.fingerprint(root.certificate),
        exported=state.time,
    )


def _root(
    host: Host, source: Path, state: SignerState
) -> tuple[Authority, tuple[x509.Certificate, ...]]:
    """The root to sign with, and all that are to be trusted: by what this machine knows, else the
    newest in the export."""
    own = signerstate.authorities(state)
    known = tuple(one for one in files.load_roots(host) if certs.mesh_of(one) == state.mesh)
    if not known:
        return own[0], tuple(one.certificate for one in own)
    signs = signing_root(State(host), programs=True) or known[0]
    for one in own:
        if one.certificate == signs:
            return one, known
    raise Refused(
        "bundle-old",
        f"{source} has the key of root g{certs.generation_of(own[0].certificate)}, and root"
        f" g{certs.generation_of(signs)} signs now, as this machine knows",
        "look for a newer export; or `keel mesh etcd credentials NAME --out DIR`, with the signer",
    )
