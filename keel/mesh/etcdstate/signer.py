"""Determines which member is the signer, and which root signs, as far as this node knows."""

from collections.abc import Iterable

from cryptography import x509

from keel.mesh.etcdpki import bundle, certs
from keel.mesh.etcdstate import files
from keel.mesh.etcdstate.state import State
from keel.mesh.membership import commands
from keel.mesh.membership.members import Member, View
from keel.mesh.membership.records import Generation, SignerRecord, SigningRecord
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.results.errors import Refused
from keel.results.remedy import Case, Place, Remedy, run, when
from keel.values.types import SigningKey

MAX_CANDIDATES = 8


def signer_of(state: State) -> SigningKey | None:
    """Return the signer's key. Before this node's first grant, the key is not verified."""
    return verified_signer(state) or next((member.key for member in candidates(state)), None)


def lost(state: State) -> SigningKey | None:
    """Return the signer's key if the signer was removed and has no successor."""
    node = state.node
    if node.is_removed:
        return None
    accepted = verified_signer(state)
    keys = _claimants(node) if accepted is None else (accepted,)
    if any(node.view.by_key(key) is not None for key in keys):
        return None
    return next((key for key in keys if key in node.view.removed), None)


def has_lost_key(state: State) -> bool:
    """Whether this node is the signer, and needs the root's key from a copy."""
    if verified_signer(state) != state.node.key or state.authority is not None:
        return False
    # The tend installs staged files, but only if there is a signing record.
    is_staged = state.host.files.exists(state.host.paths.signer_state)
    return state.signing_record is None or not is_staged


def why_no_signer(state: State) -> str:
    """Return the reason why no member can be asked for a certificate."""
    removed = lost(state)
    if removed is None:
        return "no signer is known yet"
    return f"{_removed_text(state.node, removed)}, and no member has replaced it"


def lost_refusal(state: State) -> Refused | None:
    """Return the error for a command that needs the signer, if the signer was removed."""
    removed = lost(state)
    if removed is None:
        return None
    command = commands.replace(state.node.view, [removed])
    # The roster does not show whether that command lacks keys, or members that are offline.
    why = "to make that member the signer, and follow the steps that it prints"
    take_over = run(command, why, on=Place.ETCD_MEMBER)
    return Refused(
        "signer-lost",
        f"{_removed_text(state.node, removed)}, so no member can issue certificates",
        Remedy.of(take_over, "see `signer-lost` in docs/trouble.md"),
    )


def revive_or_replace(view: View, signer: Member, dead: Iterable[Member] = ()) -> Remedy:
    """Return the remedy for a signer that does not respond. `dead` are to be replaced with it."""
    names = {member.key: member.display for member in (signer, *dead)}
    why = "" if view.recovery_key else "and follow the steps that it prints"
    if_lost = when(Case.LOST, names.values(), run(commands.replace(view, names), why))
    return Remedy.of(f"bring {signer.display} online", if_lost)


def candidates(state: State) -> tuple[Member, ...]:
    """Return the members to ask for a grant.

    A node without a root cannot verify a claim to be the signer. So it tries every member that
    makes such a claim.
    """
    node = state.node
    accepted = verified_signer(state)
    # An unverified claim of this node belongs to a root that this node has moved aside.
    keys = (accepted,) if accepted else [key for key in _claimants(node) if key != node.key]
    return tuple(filter(None, map(node.view.by_key, keys)))[:MAX_CANDIDATES]


def signer_member(state: State) -> Member | None:
    """Return the signer, or None if no signer is known or the signer was removed."""
    key = signer_of(state)
    return None if key is None else state.node.view.by_key(key)


def signer_epoch(state: State) -> int:
    statement = current_statement(state)
    return 0 if statement is None else statement.epoch


def verified_signer(state: State) -> SigningKey | None:
    """Return the signer's key according to a verified statement."""
    statement = current_statement(state)
    return None if statement is None else statement.ed25519


def is_published(host: Host, node: Node) -> bool:
    """Whether the signer's statement is in the roster. That is the last step of creating a root."""
    return files.load_statement_envelope(host) in node.roster.raws.values()


def _removed_text(node: Node, key: SigningKey) -> str:
    return f"the signer {node.name_of(key)} was removed from the mesh"


def _claimants(node: Node) -> tuple[SigningKey, ...]:
    """Return the keys that the signer statements in the roster name, the highest epoch first."""
    claims = [(body.epoch, body.ed25519) for body in node.roster.bodies(SignerRecord)]
    return tuple(dict.fromkeys(key for _, key in sorted(claims, reverse=True)))


def current_statement(state: State) -> SignerRecord | None:
    """Return the signer's statement. It is derived from the signing record unless that is older."""
    statement = state.statement
    record = state.signing_record
    if record is None or (statement is not None and statement.epoch > record.epoch):
        return statement
    named = generations(record)
    return SignerRecord(
        mesh=record.mesh, ed25519=record.ed25519, epoch=record.epoch, generations=named
    )


def generations(record: SigningRecord) -> tuple[Generation, ...]:
    return tuple(
        Generation(number=certs.generation_of(root), root=certs.fingerprint(root))
        for root in roots(record)
    )


def signing_root(state: State, *, programs: bool = False) -> x509.Certificate | None:
    """Return the root that signs for members or for programs; None without a signing record."""
    record = state.signing_record
    if record is None:
        return None
    signs = record.programs if programs and record.programs else record.signs
    return numbered_root(record, signs)


def numbered_root(record: SigningRecord, generation: int) -> x509.Certificate:
    return next(root for root in roots(record) if certs.generation_of(root) == generation)


def signing_issuer(
    state: State, certificate: x509.Certificate, *, programs: bool = False
) -> x509.Certificate | None:
    """Return the root that issued the certificate, if that root is still used for signing."""
    signs = signing_root(state, programs=programs)
    signing = state.roots if signs is None else (signs,)
    return next((root for root in signing if certs.is_issued_by(certificate, root)), None)


def serial_in_force(state: State) -> certs.Serial | None:
    """Return the serial number of this node's intermediate, unless its root was replaced."""
    if state.intermediate is None:
        return None
    certificate = state.intermediate[1].certificate
    is_trusted = any(root.subject == certificate.issuer for root in state.roots)
    return certs.serial_of(certificate) if is_trusted else None


def algorithm(state: State, *, programs: bool = False) -> certs.Algorithm:
    """Return the algorithm for new keys, which is the algorithm of the signing root."""
    root = signing_root(state, programs=programs)
    return certs.Algorithm.P256 if root is None else certs.algorithm_of(root)


def roots(record: SigningRecord) -> tuple[x509.Certificate, ...]:
    """Return the trusted roots, newest first. Raises PkiRejected."""
    return bundle.from_der(record.roots)
