"""Requests and answers of /v1/etcd for `keel mesh etcd reset`."""

from datetime import datetime

from msgspec import Struct

from keel.mesh.membership.records import RESET
from keel.types import FormationId

KNOWN = f"{RESET}.v1"  # in the self record of a member that understands these messages
LOG = "log"


class LogAnswer(Struct, frozen=True, kw_only=True):
    """The end of a member's Raft log. `revision` and `records` are the database's, and may lag."""

    term: int
    index: int
    member: int
    voters: tuple[int, ...]
    revision: int
    records: int
    written: datetime


class AskReset(Struct, frozen=True, kw_only=True):
    """Asks the signer for a new cluster, made from the sender's data."""

    formation: FormationId


class ResetAnswer(Struct, frozen=True, kw_only=True):
    record: bytes  # a cluster record that names only the sender
