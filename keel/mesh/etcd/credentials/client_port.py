"""Renews the certificate of etcd's client port. The signer signs it like a program's."""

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
    """A failure here only waits: without this certificate, etcd serves the member's leaf."""
    host = state.host
    signer = signer_member(state)
    if state.cluster.stage is not Stage.FORMED or signer is None:
        return nothing("no etcd of keel's serves here, or there is no signer")
    if not signer.speaks(CREDENTIALS):
        return nothing(f"{signer.display} runs a keel that does not sign it yet")
    if state.server is not None:
        leaf = state.server[1].leaf
        root = signing_issuer(state, leaf)
        term = Term(certificate=leaf, issuer=root, address=state.node.address)
        if root is not None and not term.is_due(host.clock.now()):
            ends = codec.format_time(leaf.not_valid_after_utc)
            return nothing(f"the newest certificate ends {ends}")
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
    return done(f"{signer.display} signed the certificate of etcd's client port")
