"""Finds the signer, whether it responds, and how long the cluster can work without it."""

import contextlib
from collections.abc import Collection
from datetime import datetime

from msgspec import Struct

from keel.mesh.channel import broadcast, rpc
from keel.mesh.etcd.ca.stale_signer import TELL, TELL_SECONDS
from keel.mesh.etcd.signer import export as signer_export
from keel.mesh.etcdmsg import Tell, TellAnswer
from keel.mesh.etcdpki import certs
from keel.mesh.etcdstate import signer
from keel.mesh.etcdstate.state import State
from keel.mesh.node.store import Node, others
from keel.ports import Host
from keel.results.errors import PkiRejected, Refused
from keel.values.types import SigningKey


class SignerView(Struct, frozen=True, kw_only=True):
    """The fields of the JSON document `keel.signer/1`."""

    signer: str
    here: bool  # This node is the signer.
    member: bool  # False if the signer was removed from the mesh.
    answers: bool
    generation: int
    since: datetime | None
    ends: datetime | None  # When the first intermediate certificate expires.
    ends_of: str | None  # The member that has that certificate.
    exported: datetime | None  # When this node last exported its keys.


def describe_signer(host: Host, node: Node) -> SignerView:
    state = State(host, node)
    key = signer.signer_of(state)
    if key is None:
        raise Refused(
            "no-signer",
            "this mesh has no signer, because etcd has no root certificate yet",
            "run `keel mesh etcd form` on a member that can run etcd",
        )
    member = node.view.by_key(key)
    record = state.signing_record
    here = key == node.key
    answers = broadcast.ping(host, node, (member,)) if member is not None and not here else {}
    capable = [other.key for other in others(node) if other.capable]
    export = signer_export.last_export(host)
    expiry, expiring_member = first_expiry(state, capable) or (None, None)
    return SignerView(
        signer=node.name_of(key),
        here=here,
        member=member is not None,
        answers=here or bool(broadcast.answered(answers)),
        generation=1 if record is None else record.signs,
        since=None if record is None else record.time,
        ends=expiry,
        ends_of=expiring_member,
        exported=None if export is None else export.time,
    )


def first_expiry(state: State, keys: Collection[SigningKey]) -> tuple[datetime, str] | None:
    """Return the earliest expiry of an intermediate certificate, and the name of its member.

    Each member reports only its own certificate, so members that do not respond are left out.
    """
    host = state.host
    node = state.node
    own = state.intermediate
    expiries = [(own[1].certificate.not_valid_after_utc, node.name)] if own else []
    asked = [member for member in others(node) if member.key in keys]
    replies = rpc.poll(host, node, asked, Tell(), TELL, TellAnswer, timeout_seconds=TELL_SECONDS)
    for member, reply in replies.items():
        with contextlib.suppress(PkiRejected):
            certificate = certs.parse_certificate(reply.intermediate or b"")
            expiries.append((certificate.not_valid_after_utc, member.display))
    return min(expiries, default=None)
