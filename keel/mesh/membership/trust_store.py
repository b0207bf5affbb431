"""trust.json: this node's trust roots, and the members that this node blocks.

A trust root is a member from which this node accepts an etcd root certificate that it does not know
yet, and the requests of `keel mesh etcd form`. Most other requests are accepted from any member.

Invariants:
* Trust never decides which keys are members. Only the roster does.
* A new node's first trust root is its inviter. All other trust roots are added by the operator.
* Only trust roots that the operator added are published in the self record. So only those can be
  mutual, and give two members the right to remove each other.
* A block is local. The blocked member is not a WireGuard peer of this node and is not trusted, and
  the block is not sent to any other member.
"""

from datetime import datetime
from enum import StrEnum

from keel.values.record_types import StateRecord, replace
from keel.values.types import SigningKey


class Origin(StrEnum):
    JOINED = "joined"
    OPERATOR = "operator"


class TrustRoot(StateRecord, frozen=True, kw_only=True):
    key: SigningKey
    origin: Origin
    since: datetime


class Block(StateRecord, frozen=True, kw_only=True):
    key: SigningKey
    since: datetime
    why: str


class TrustStore(StateRecord, frozen=True, kw_only=True):
    roots: tuple[TrustRoot, ...] = ()
    blocks: tuple[Block, ...] = ()


def is_blocked(store: TrustStore, key: SigningKey) -> bool:
    return any(block.key == key for block in store.blocks)


def may_ask(store: TrustStore, key: SigningKey) -> bool:
    return any(root.key == key for root in store.roots) and not is_blocked(store, key)


def operator_roots(store: TrustStore) -> tuple[SigningKey, ...]:
    return tuple(sorted(root.key for root in store.roots if root.origin is Origin.OPERATOR))


def with_block(store: TrustStore, key: SigningKey, *, why: str, now: datetime) -> TrustStore:
    if is_blocked(store, key):
        return store
    return replace(store, blocks=(*store.blocks, Block(key=key, since=now, why=why)))


def without_block(store: TrustStore, key: SigningKey) -> TrustStore:
    return replace(store, blocks=tuple(block for block in store.blocks if block.key != key))


def without(store: TrustStore, key: SigningKey) -> TrustStore:
    roots = tuple(root for root in store.roots if root.key != key)
    return replace(without_block(store, key), roots=roots)
