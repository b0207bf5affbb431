"""The keys of a node whose join is unfinished (keel.mesh.lifecycle.joiner).

The first inviter sees the stored keys. Any other inviter sees keys that are derived from the stored
ones. So no key gets a second admitter, and every inviter recognizes a repeated attempt.

Only the machine that has made the keys uses them. The inviter would take a copy of that machine for
the same node.
"""

import hmac
from pathlib import Path

from keel.mesh.invite.files import PendingJoin, load_pending_join, save_pending_join
from keel.mesh.invite.token import Token
from keel.mesh.membership import key_pairs
from keel.mesh.node import own_machine, store
from keel.mesh.node.store import Identity
from keel.ports import Host
from keel.values.types import MeshId, Secret


def files(host: Host, mesh: MeshId) -> tuple[Path, Path]:
    directory = host.paths.pending_join(mesh)
    return directory / "signing.key", directory / "wireguard.key"


def are_foreign(host: Host, mesh: MeshId) -> bool:
    return own_machine.is_foreign(host, _machine_file(host, mesh))


def _machine_file(host: Host, mesh: MeshId) -> Path:
    return host.paths.pending_join(mesh) / host.paths.machine.name


def attempt_with(host: Host, token: Token) -> PendingJoin:
    """Return the record of an attempt with this token, which has no answer yet."""
    earlier = load_pending_join(host, token.mesh)
    first = (earlier.first_inviter or earlier.inviter) if earlier else None
    other = None if first == token.inviter else first
    return PendingJoin(invite=token.invite, inviter=token.inviter, first_inviter=other)


def begin_attempt(host: Host, token: Token) -> None:
    """Store the attempt. etcd's key must be new, because the signer certifies a key only once."""
    earlier = load_pending_join(host, token.mesh)
    if earlier is not None and earlier.inviter != token.inviter:
        host.files.remove(host.paths.pending_etcd_key(token.mesh))
    save_pending_join(host, token.mesh, attempt_with(host, token))


def identity_for(host: Host, token: Token) -> Identity:
    """Return the keys for the token's inviter. The first call creates the stored keys."""
    own_machine.remember(host, _machine_file(host, token.mesh))
    stored = store.make_identity(host, *files(host, token.mesh))
    if attempt_with(host, token).first_inviter is None:
        return stored

    def derived(key: Secret) -> Secret:
        return Secret(hmac.digest(key.reveal(), f"keel/1 join {token.inviter}".encode(), "sha256"))

    return Identity(
        signing=key_pairs.signing_pair(derived(stored.signing.seed)),
        wireguard=key_pairs.wg_pair(derived(stored.wireguard.private)),
    )
