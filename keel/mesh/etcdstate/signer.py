"""Who holds the etcd root: by the record or the statement that this node obeys, else by the
roster's hint; and whether that member was removed, so that nobody signs any more."""

from __future__ import annotations

from cryptography import x509

from keel.errors import Refused
from keel.mesh.etcdpki import bundle, certs
from keel.mesh.etcdpki.certs import Algorithm
from keel.mesh.etcdstate import files
from keel.mesh.etcdstate.state import State
from keel.mesh.membership import members
from keel.mesh.membership.members import Member
from keel.mesh.membership.records import Generation, SignerRecord, SigningRecord
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.types import Fingerprint, SigningKey

UNKNOWN = "no signer of the etcd root is known here yet"
MOST_ASKED = 8
"""Of those that claim to hold the root, while this node can tell none from the others."""


def signer_of(state: State) -> SigningKey | None:
    """The signer's signing key; None when this mesh has no root that this node has heard of.

    Before a node's first grant it has no root to judge a statement by; the roster's is then only
    a hint whom to ask, and the grant that comes back is judged by its own rules.
    """
    return obeyed(state) or next((one.key for one in candidates(state)), None)


def lost(state: State) -> SigningKey | None:
    """The signer that was removed from the mesh, with no other in its place: nobody can grant,
    renew or revoke. None as well on a node that is no member itself."""
    node = state.node
    if node.is_removed:
        return None
    held = obeyed(state)
    named = _named(node) if held is None else (held,)
    if any(node.view.by_key(key) is not None for key in named):
        return None
    return next((key for key in named if key in node.view.removed), None)


def why_none(state: State) -> str:
    """Why there is no signer to be asked."""
    gone = lost(state)
    return UNKNOWN if gone is None else f"{_removed(state.node, gone)}, and nobody else has the key"


def lost_refusal(state: State) -> Refused | None:
    """What is to be said to whoever wants what a signer alone can give; None while there is one."""
    gone = lost(state)
    if gone is None:
        return None
    return Refused(
        "signer-lost",
        f"{_removed(state.node, gone)}: nobody can grant a certificate any more",
        "`keel mesh etcd signer replace` on a member of the cluster: it signs instead;"
        " docs/trouble.md says more under signer-lost",
    )


def candidates(state: State) -> tuple[Member, ...]:
    """Whom to ask for a grant: the signer that this node obeys; before it has a root, every other
    member that the roster's statements name, the highest epoch first. Any member can say so, and
    nobody can tell who lies: ask the next one as well."""
    node = state.node
    held = obeyed(state)
    # this node's own would be its held one, unless its root gave way to another's
    keys = (held,) if held else [key for key in _named(node) if key != node.key]
    found = (node.view.by_key(key) for key in keys)
    return tuple(one for one in found if one is not None)[:MOST_ASKED]


def signer_member(state: State) -> Member | None:
    """The signer as a live member; None when none is known here, or it is a member no more."""
    key = signer_of(state)
    return None if key is None else state.node.view.by_key(key)


def held_epoch(state: State) -> int:
    """The epoch of the statement that this node obeys; an older one is never obeyed again."""
    held = obeyed_statement(state)
    return 0 if held is None else held.epoch


def obeyed(state: State) -> SigningKey | None:
    """Whom the statement names that this node obeys."""
    held = obeyed_statement(state)
    return None if held is None else held.ed25519


def obeyed_root(state: State) -> Fingerprint | None:
    """The newest root that the statement names which this node obeys."""
    held = obeyed_statement(state)
    return None if held is None else max(held.generations, key=lambda one: one.number).root


def is_told(host: Host, node: Node) -> bool:
    """Whether the statement that this node obeys is in its roster: the last that the making of a
    root does, before which nothing may hang on that root."""
    return files.load_signer_statement(host) in node.roster.raws.values()


def _removed(node: Node, key: SigningKey) -> str:
    return f"the signer, {members.name_of(node.roster, key)}, was removed"


def _named(node: Node) -> tuple[SigningKey, ...]:
    """Whom the roster's statements name, members or not, the highest epoch first."""
    bodies = [one.body for one in node.roster.entries.values()]
    found = [body for body in bodies if isinstance(body, SignerRecord)]
    found.sort(key=lambda one: (one.epoch, one.ed25519), reverse=True)
    return tuple(dict.fromkeys(one.ed25519 for one in found))


def obeyed_statement(state: State) -> SignerRecord | None:
    """The statement, or what the record comes to where that is the newer one."""
    statement, record = state.statement, state.signing_record
    if record is None or (statement is not None and statement.epoch > record.epoch):
        return statement
    return SignerRecord(
        mesh=record.mesh,
        ed25519=record.ed25519,
        epoch=record.epoch,
        generations=generations(record),
    )


def generations(record: SigningRecord) -> tuple[Generation, ...]:
    """The roots that a record names, as a statement has them."""
    return tuple(
        Generation(number=certs.generation_of(one), root=certs.fingerprint(one))
        for one in roots(record)
    )


def signing_root(state: State, *, programs: bool = False) -> x509.Certificate | None:
    """The root that signs now (programs' certificates, if wanted), by the record; None where there
    is none: there is one root then."""
    record = state.signing_record
    if record is None:
        return None
    signs = record.programs if programs and record.programs else record.signs
    return next(one for one in roots(record) if certs.generation_of(one) == signs)


def root_of(
    state: State, certificate: x509.Certificate, *, programs: bool = False
) -> x509.Certificate | None:
    """The root that signed this; None when it signs no more, or this node does not trust it."""
    signs = signing_root(state, programs=programs)
    signing = state.roots if signs is None else (signs,)
    return next((one for one in signing if certs.issued(certificate, one)), None)


def algorithm(state: State, *, programs: bool = False) -> Algorithm:
    """Of the keys that are made now: that of the root that signs them."""
    root = signing_root(state, programs=programs)
    return Algorithm.P256 if root is None else certs.algorithm_of(root)


def roots(record: SigningRecord) -> tuple[x509.Certificate, ...]:
    """What a record wants in every bundle; PkiRejected when it is none."""
    return bundle.trusted(record.roots)
