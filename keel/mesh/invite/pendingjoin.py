"""The joiner's state of an unfinished join: pending-join/<mesh>/join.json, beside its new keys."""

from pathlib import Path

from keel.mesh.invite.messages import Admitted
from keel.ports import Host
from keel.publicrecord import StateRecord
from keel.types import InviteId, MeshId, SigningKey


class PendingJoin(StateRecord, frozen=True, kw_only=True):
    invite: InviteId
    inviter: SigningKey
    admitted: Admitted | None = None


def load(host: Host, mesh: MeshId) -> PendingJoin | None:
    return host.load(PendingJoin, _file(host, mesh))


def save(host: Host, mesh: MeshId, pending: PendingJoin) -> None:
    host.save(_file(host, mesh), pending)


def _file(host: Host, mesh: MeshId) -> Path:
    return host.paths.pending_join(mesh) / "join.json"
