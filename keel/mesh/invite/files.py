"""Reads and writes the invites on an inviter, and the unfinished join on a new node."""

from pathlib import Path

from keel.formats import codec
from keel.mesh.invite.invite_state import InviteState
from keel.mesh.invite.messages import Admitted
from keel.mesh.node.store import read_all
from keel.ports import Host
from keel.results.errors import StateCorrupt
from keel.values.record_types import StateRecord
from keel.values.types import Endpoint, InviteId, MeshId, SigningKey


def load_invites(host: Host) -> tuple[InviteState, ...]:
    """Return all open and closed invites, oldest first."""
    directory = host.paths.invites
    invites = [_parse(directory / name, raw) for name, raw in read_all(host, directory)]
    return tuple(sorted(invites, key=lambda invite: (invite.made, invite.invite)))


def load_invite(host: Host, invite: InviteId) -> InviteState | None:
    return next((state for state in load_invites(host) if state.invite == invite), None)


def save_invite(host: Host, invite: InviteState) -> None:
    host.files.make_dir(host.paths.invites)
    host.save(host.paths.invite(invite.invite), invite)


def _parse(path: Path, raw: bytes) -> InviteState:
    invite = codec.read_state(InviteState, path, raw)
    if invite is None or path.name != f"{invite.invite}.json":
        raise StateCorrupt(path, "the file does not contain the invite that its name refers to")
    return invite


class PendingJoin(StateRecord, frozen=True, kw_only=True):
    """An unfinished join. `admitted` is the inviter's answer, once it has arrived."""

    invite: InviteId
    inviter: SigningKey
    admitted: Admitted | None = None
    heard_at: Endpoint | None = None
    """The endpoint from which that answer came."""
    first_inviter: SigningKey | None = None
    """The inviter that has seen the stored keys, if that is not `inviter`."""


def load_pending_join(host: Host, mesh: MeshId) -> PendingJoin | None:
    return host.load(PendingJoin, host.paths.pending_join(mesh) / "join.json")


def save_pending_join(host: Host, mesh: MeshId, pending: PendingJoin) -> None:
    host.save(host.paths.pending_join(mesh) / "join.json", pending)
