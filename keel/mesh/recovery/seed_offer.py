"""Gives the online members the encrypted seed of a new recovery key, before a record names it.

The record ends the power of votes and of the previous key. If its author died with the only copy of
the seed, the new key would be useless too.

Invariants:
* An offered file has no effect until a record in the roster names its hash.
* Offers are small, and a member accepts none once it has MAX_FILES recovery files.
"""

from msgspec import Struct

from keel.mesh.channel import rpc
from keel.mesh.channel.handler_types import Request
from keel.mesh.membership.records import RECOVERY_SEED
from keel.mesh.node import catch_up, store
from keel.mesh.node.store import Node
from keel.mesh.recovery import files
from keel.ports import Host
from keel.results.errors import PeerError

MAX_SEED_BYTES = 16 << 10  # encrypted to the largest SSH key, the seed has 3 KiB
MAX_FILES = 32  # a member normally has two


class Offer(Struct, frozen=True, kw_only=True):
    seed: bytes

    def __post_init__(self) -> None:
        if not 0 < len(self.seed) <= MAX_SEED_BYTES:
            raise ValueError("the size of the encrypted seed is out of range")


class Received(Struct, frozen=True):
    """The answer to an offer."""


def send(host: Host, node: Node, seed: bytes) -> None:
    """Offer the encrypted seed to the other members. An offline member fetches the file later.

    Raise PeerError if no member has taken the seed, and one has refused it, as for a wrong clock.
    That member would still accept the record.
    """
    offers = dict.fromkeys(store.others(node), Offer(seed=seed))
    replies = rpc.call_all(
        host, node, offers, RECOVERY_SEED, Received, timeout_seconds=files.ASK_SECONDS
    )
    errors = [reply for reply in replies.values() if isinstance(reply, PeerError)]
    if not rpc.bodies(replies):
        for reply in errors:
            if reply.signed_at is not None and not catch_up.is_catching_up(reply):
                raise reply


def answer(request: Request) -> Received:
    """Handle `recovery-seed`."""
    host = request.host
    with store.locked(host):
        if len(host.files.names(host.paths.recovery)) < MAX_FILES:
            files.save(host, request.body.seed)
    return Received()
