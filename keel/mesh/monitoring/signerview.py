"""The signer as this node sees it: who signs, whether it answers, how long all works without it.

Owns the asking: the other members of the cluster say what the signer once granted them. Each tells
of its own certificate alone, so none can make another's look older.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection
from datetime import datetime

from msgspec import Struct

from keel.errors import PkiRejected, Refused
from keel.mesh.channel import broadcast, rpc
from keel.mesh.etcdca import signerexport
from keel.mesh.etcdca.stalesigner import TELL, TELL_SECONDS
from keel.mesh.etcdmsg import Tell, TellAnswer
from keel.mesh.etcdpki import certs
from keel.mesh.etcdstate import files, signer
from keel.mesh.etcdstate.state import State
from keel.mesh.membership import members
from keel.mesh.node.store import Node, others
from keel.ports import Host
from keel.types import Capability, SigningKey


class SignerView(Struct, frozen=True, kw_only=True):
    """keel.signer/1. `answers`: just now; `member`: False once it was removed. `ends`: when the
    first certificate does that it alone renews, and whose. `exported`: when its keys were, None
    where they never were or where another one signs."""

    signer: str
    here: bool
    member: bool
    answers: bool
    generation: int
    since: datetime | None
    ends: datetime | None
    ends_of: str | None
    exported: datetime | None


def look(host: Host, node: Node) -> SignerView:
    """Refused (no-signer) in a mesh without a root."""
    key = signer.signer_of(State(host, node))
    if key is None:
        raise Refused(
            "no-signer", "this mesh has no etcd root, and no signer", "`keel mesh etcd form`"
        )
    member, record = node.view.by_key(key), files.load_signing_record(host)
    here = key == node.key
    heard = broadcast.ping(host, node, (member,)) if member is not None and not here else {}
    capable = [one.key for one in others(node) if one.capability is Capability.ETCD]
    made = signerexport.last_export(host)
    ends, ends_of = first_end(host, node, capable) or (None, None)
    return SignerView(
        signer=members.name_of(node.roster, key),
        here=here,
        member=member is not None,
        answers=here or bool(broadcast.answered(heard)),
        generation=1 if record is None else record.signs,
        since=None if record is None else record.time,
        ends=ends,
        ends_of=ends_of,
        exported=None if made is None else made.time,
    )


class SignerLoss(Struct, frozen=True, kw_only=True):
    """`name`: what the signer was called; `ends`: when the first certificate does that nobody can
    renew, and of which member; None when no certificate is known here."""

    name: str
    ends: tuple[datetime, str] | None


def find(state: State, in_cluster: Collection[SigningKey]) -> SignerLoss | None:
    """None while there is a signer, and where there is no cluster: there a new root can be made.
    `in_cluster`: who said just now that it runs etcd, this node too."""
    gone = signer.lost(state)
    if gone is None or not in_cluster:
        return None
    name = members.name_of(state.node.roster, gone)
    return SignerLoss(name=name, ends=first_end(state.host, state.node, in_cluster))


def first_end(
    host: Host, node: Node, in_cluster: Collection[SigningKey]
) -> tuple[datetime, str] | None:
    """When the first certificate ends that the signer renews, and whose it is."""
    own = files.load_intermediate(host)
    ends = _ask(host, node, in_cluster)
    if own is not None:
        ends.append((own[1].certificate.not_valid_after_utc, node.name))
    return min(ends, default=None)


def _ask(host: Host, node: Node, in_cluster: Collection[SigningKey]) -> list[tuple[datetime, str]]:
    """When each of these members' certificates ends, of those that say it."""
    asked = [member for member in others(node) if member.key in in_cluster]
    told = rpc.poll(host, node, asked, Tell(), TELL, TellAnswer, timeout_seconds=TELL_SECONDS)
    found = []
    for member, said in told.items():
        with contextlib.suppress(PkiRejected):
            certificate = certs.parse_certificate(said.intermediate or b"")
            found.append((certificate.not_valid_after_utc, member.display))
    return found
