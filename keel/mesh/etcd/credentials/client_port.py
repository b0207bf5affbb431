"""Renews and reports the certificate of etcd's client port, which the root signs directly."""

from collections.abc import Container

from cryptography import x509

from keel.formats import codec
from keel.mesh.channel import rpc
from keel.mesh.etcd.ca.renew import WHAT
from keel.mesh.etcd.credentials import programs
from keel.mesh.etcdmsg import PROBE_SECONDS, Ask
from keel.mesh.etcdmsg.credential_messages import ClientPortAnswer
from keel.mesh.etcdpki import certs, profile
from keel.mesh.etcdpki.renewal_policy import Term
from keel.mesh.etcdstate import Stage, files
from keel.mesh.etcdstate.signer import algorithm, signer_member, signing_issuer
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.records import PORT_CERTIFICATE
from keel.mesh.node.store import Node, others
from keel.ports import Host
from keel.results.errors import Refused
from keel.results.outcome import StepResult, Waiting, done, nothing, waits
from keel.values.types import NAME_DOMAIN, SigningKey


def renew(state: State) -> StepResult:
    """Request the certificate when it is missing, is due, or lacks the name NAME.keel.

    A refusal is reported as waiting, because etcd can serve the member's leaf on the client port.
    """
    host = state.host
    signer = signer_member(state)
    # A member that rejoins has a certificate already, and a new root waits for its replacement.
    rejoins = state.cluster.stage is Stage.STARTING and state.server is not None
    if not (state.cluster.stage is Stage.FORMED or rejoins) or signer is None:
        return nothing("not needed until this node runs etcd and the mesh has a signer")
    is_valid = False
    if state.server is not None:
        leaf = state.server[1].leaf
        root = signing_issuer(state, leaf)
        term = Term(certificate=leaf, issuer=root, address=state.node.address)
        is_valid = root is not None and not term.is_due(host.clock.now())
        if is_valid and not _lacks_name(state.node, leaf):
            expiry = codec.format_time(leaf.not_valid_after_utc)
            return nothing(f"the certificate of etcd's client port is valid until {expiry}")
    with state.locked() as current:
        number, key = files.next_key(host, "server", algorithm(current))
    try:
        result = programs.request_certificate(host, state.node, None, key)
    except Refused as error:
        result = Waiting(what=WHAT, waiting_for=signer.display, why=error.summary())
    if is_valid and (isinstance(result, Waiting) or _lacks_name(state.node, result)):
        # The next pass asks with the same key, so the signer issues no further certificate for it.
        name = f"{state.node.name}.{NAME_DOMAIN}"
        why = result.why if isinstance(result, Waiting) else "its list of members differs"
        return nothing(f"the signer {signer.display} has not certified {name} yet: {why}")
    if isinstance(result, Waiting):
        return waits(result)
    with state.locked():
        host.files.write(host.paths.server(number) / "cert.pem", certs.pem(result))
    return done("received a new certificate for etcd's client port")


def _lacks_name(node: Node, leaf: x509.Certificate) -> bool:
    """Whether the signer could add NAME.keel to this certificate."""
    me = node.me
    if me is None or not node.view.has_own_name(me):
        return False
    return f"{me.name}.{NAME_DOMAIN}" not in profile.dns_names(leaf)


def report(host: Host) -> ClientPortAnswer:
    server = files.load_server(host)
    return ClientPortAnswer(certificate=certs.der(server[1].leaf) if server else None)


def fetch(host: Host, node: Node, members: Container[SigningKey]) -> dict[SigningKey, bytes | None]:
    """Return the members' newest certificates, unverified. Silent members are left out."""
    asked = [one for one in others(node) if one.key in members]
    replies = rpc.poll(
        host, node, asked, Ask(), PORT_CERTIFICATE, ClientPortAnswer, timeout_seconds=PROBE_SECONDS
    )
    answers = {member.key: answer for member, answer in replies.items()}
    if node.key in members:
        answers[node.key] = report(host)
    return {key: answer.certificate for key, answer in answers.items()}
