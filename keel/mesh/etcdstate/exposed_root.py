"""Finds out whether a removed machine had the key of a root that is still trusted.

The roster does not say whether a machine was stolen or has died, so the remedy has a condition.
A machine that has left the mesh by itself was in the operator's hands.
"""

from collections.abc import Iterable
from contextlib import suppress
from itertools import chain

from keel.mesh.etcdpki import certs
from keel.mesh.etcdstate import signer
from keel.mesh.etcdstate.remedies import if_stolen as if_stolen, replace_root as replace_root
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.records import SignerRecord, SigningRecord
from keel.mesh.membership.succession import has_left
from keel.results.errors import PkiRejected
from keel.values.types import SigningKey


def had_key(state: State, subject: SigningKey) -> bool:
    """Whether the member is the signer, or has been the signer of a root that is still trusted."""
    roster = state.node.roster
    trusted = _trusted_roots(state)
    held = [one.generations for one in roster.bodies(SignerRecord) if one.ed25519 == subject]
    for record in roster.bodies(SigningRecord):
        if record.ed25519 == subject:
            with suppress(PkiRejected):  # The thief may have signed anything.
                held.append(signer.generations(record))
    return subject == signer.lost(state) or any(one.root in trusted for one in chain(*held))


def _trusted_roots(state: State) -> set[str]:
    """Return the roots' fingerprints. A member without etcd has only the newest signer's claim."""
    if state.roots:
        return {certs.fingerprint(root) for root in state.roots}
    claims = list(state.node.roster.bodies(SignerRecord))
    newest = max((claim.epoch for claim in claims), default=0)
    return {one.root for claim in claims if claim.epoch == newest for one in claim.generations}


def holders(state: State, removed: Iterable[SigningKey]) -> tuple[str, ...]:
    """Return the names of those removed machines that had the key, and may be stolen.

    keel lets no signer leave, so a signer that has left is suspect too.
    """
    node, lost = state.node, signer.lost(state)
    suspects = (key for key in removed if key == lost or not has_left(node.roster, node.view, key))
    return tuple(sorted({node.name_of(key) for key in suspects if had_key(state, key)}))
