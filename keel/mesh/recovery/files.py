"""The encrypted recovery files on this node, and their transfer between members.

A file is named by its SHA-256. A signed record in the roster names that hash, so a member may fetch
the file from any other member without trusting it. The files are outside the roster, because a
ledger can outgrow a record, and because the files of a replaced key must be deletable.

Invariants:
* A file is stored only if its hash is the one that was asked for.
* (F1) A file is used only if its content still has the hash in its name.
"""

import hashlib
from collections.abc import Collection, Iterable
from contextlib import suppress

from msgspec import Struct

from keel.mesh.channel import rpc
from keel.mesh.channel.handler_types import Request
from keel.mesh.membership.members import Member
from keel.mesh.membership.records import MAX_RECOVERY_FILE_BYTES, RECOVERY_FILE, FileRef, in_range
from keel.mesh.node.store import Node
from keel.ports import Deadline, Host
from keel.results import rule_names
from keel.results.errors import PeerError, StateCorrupt
from keel.values.types import RecordHash

PIECE_BYTES = 96 << 10  # encoded in base64 twice, a piece still fits in a message of 256 KiB
FETCH_SECONDS = 60.0  # a slow member must not delay the alerts, which follow this step
ASK_SECONDS = 10.0


class AskPiece(Struct, frozen=True, kw_only=True):
    digest: RecordHash
    offset: int

    def __post_init__(self) -> None:
        in_range(self.offset, "offset")


class PieceAnswer(Struct, frozen=True, kw_only=True):
    piece: bytes | None = None
    """None if the member does not have the file. Empty beyond the end of the file."""


def save(host: Host, data: bytes) -> FileRef:
    ref = FileRef(digest=_digest(data), size=len(data))
    host.files.make_dir(host.paths.recovery)
    host.files.write(host.paths.recovery / ref.digest, data)
    return ref


def load(host: Host, ref: FileRef) -> bytes | None:
    """None if the file is missing or damaged (F1)."""
    with suppress(StateCorrupt):
        data = host.files.read(host.paths.recovery / ref.digest, max_bytes=ref.size)
        if data is not None and _digest(data) == ref.digest:
            return data
    return None


def obtain(host: Host, node: Node, ref: FileRef, members: Iterable[Member]) -> bytes | None:
    """The file from this node's disk, or else from one of these members. None if none has it.

    Raise PeerError if a member has the file, but the transfer times out. A caller would otherwise
    use an older file, or replace the root.
    """
    if (data := load(host, ref)) is not None:
        return data
    deadline = Deadline.after(host.clock, FETCH_SECONDS)
    late = None
    for member in holders(host, node, ref, members):
        try:
            data = _download(host, node, member, ref, deadline)
        except PeerError as error:
            late = member if error.reason == rule_names.TIMEOUT else late
            continue
        if _digest(data) == ref.digest:
            save(host, data)
            return data
        late = member if deadline.passed(host.clock) else late
    if late is not None:
        text = "the transfer of a recovery file timed out"
        remedy = f"try again. If the link is too slow, run the command on {late.display}"
        raise PeerError(late.display, rule_names.TIMEOUT, text, remedy=remedy)
    return None


def holders(
    host: Host, node: Node, ref: FileRef, members: Iterable[Member], seconds: float = ASK_SECONDS
) -> list[Member]:
    """Those of the members that say they have the file."""
    question = AskPiece(digest=ref.digest, offset=ref.size)
    answers = rpc.poll(
        host, node, members, question, RECOVERY_FILE, PieceAnswer, timeout_seconds=seconds
    )
    return [member for member, answer in answers.items() if answer.piece is not None]


def answer(request: Request) -> PieceAnswer:
    """Handle `recovery-file`. Any member may read any of the files, because all are encrypted."""
    host, body = request.host, request.body
    path = host.paths.recovery / body.digest
    if not host.files.exists(path):
        return PieceAnswer(piece=None)
    with host.files.reading(path) as file:
        file.seek(min(body.offset, MAX_RECOVERY_FILE_BYTES))
        return PieceAnswer(piece=file.read(PIECE_BYTES))


def keep_only(host: Host, refs: Collection[FileRef]) -> None:
    wanted = {ref.digest for ref in refs}
    for name in host.files.names(host.paths.recovery):
        if name not in wanted:
            host.files.remove(host.paths.recovery / name)


def _download(host: Host, node: Node, member: Member, ref: FileRef, deadline: Deadline) -> bytes:
    """As much of the file as the member sends before the deadline."""
    data = b""
    while len(data) < ref.size and not deadline.passed(host.clock):
        question = AskPiece(digest=ref.digest, offset=len(data))
        piece = rpc.call(host, node, member, RECOVERY_FILE, question, PieceAnswer).body.piece
        if not piece:
            break
        data += piece
    return data


def _digest(data: bytes) -> RecordHash:
    return RecordHash(hashlib.sha256(data).hexdigest())
