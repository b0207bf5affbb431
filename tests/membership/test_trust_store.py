"""Trust roots, blocks, and their form on disk."""

import json

from keel.formats import codec
from keel.mesh.membership import trust_store
from keel.mesh.membership.trust_store import Origin, TrustRoot, TrustStore
from tests.factories_mesh import at, key

A, B = (
    TrustRoot(key=key(name), origin=origin, since=at(0))
    for name, origin in (("a", Origin.JOINED), ("b", Origin.OPERATOR))
)
BOTH = TrustStore(roots=(A, B))


def test_only_trust_roots_are_authorized_whatever_their_origin():
    assert [trust_store.may_ask(BOTH, key(name)) for name in "abc"] == [True, True, False]


def test_a_blocked_trust_root_is_not_authorized():
    blocked = trust_store.with_block(BOTH, key("a"), why="lost", now=at(1))
    assert not trust_store.may_ask(blocked, key("a"))
    assert trust_store.without(blocked, key("a")) == TrustStore(roots=(B,))


def test_fields_of_a_later_version_survive_a_rewrite():
    store = trust_store.with_block(BOTH, key("c"), why="x", now=at(1))
    document = json.loads(codec.dumps(store)) | {"later": 1}
    for name in ("roots", "blocks"):
        document[name][0]["more"] = [name]
    raw = json.dumps(document, sort_keys=True, separators=(",", ":")).encode()
    back = codec.loads(TrustStore, raw, max_bytes=1 << 20, unknown=codec.Unknown.KEEP)
    assert codec.dumps(back) == raw
