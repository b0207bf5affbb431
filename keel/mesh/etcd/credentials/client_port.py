"""Renews the certificate of etcd's client port, which the signer signs directly with the root."""

from keel import codec
from keel.errors import Refused
from keel.mesh.etcd.ca.renew import WHAT
from keel.mesh.etcd.credentials import programs
from keel.mesh.etcdpki import certs
from keel.mesh.etcdpki.renewalpolicy import Term
from keel.mesh.etcdstate import Stage, files
from keel.mesh.etcdstate.signer import algorithm, signer_member, signing_issuer
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.records import CREDENTIALS
from keel.outcome import StepResult, Waiting, done, nothing, waits


def renew(state: State) -> StepResult:
    """Request the certificate when it is missing or due.

    A refusal is reported as waiting, because etcd can serve the member's leaf on the client port.
    """
    host = state.host
    signer = signer_member(state)
    if state.cluster.stage is not Stage.FORMED or signer is None:
        return nothing("not needed until this node runs etcd and the mesh has a signer")
    if not signer.speaks(CREDENTIALS):
        return nothing(f"keel on the signer {signer.display} is too old to sign this certificate")
    if state.server is not None:
        leaf = state.server[1].leaf
        root = signing_issuer(state, leaf)
        term = Term(certificate=leaf, issuer=root, address=state.node.address)
        if root is not None and not term.is_due(host.clock.now()):
            expiry = codec.format_time(leaf.not_valid_after_utc)
            return nothing(f"the certificate of etcd's client port is valid until {expiry}")
    with state.locked() as current:
        number, key = files.next_key(host, "server", algorithm(current))
    try:
        result = programs.request_certificate(host, state.node, None, key)
    except Refused as error:
        result = Waiting(what=WHAT, waiting_for=signer.display, why=error.summary())
    if isinstance(result, Waiting):
        return waits(result)
    with state.locked():
        host.files.write(host.paths.server(number) / "cert.pem", certs.pem(result))
    return done("received a new certificate for etcd's client port")
