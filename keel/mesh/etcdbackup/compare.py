"""Compares two etcds key by key: a snapshot with the cluster, or two of its members."""

from collections.abc import Iterator

from msgspec import Struct

from keel.errors import EtcdError
from keel.mesh.membership.members import find
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.ports.etcd import EtcdApi, KeyValue
from keel.ports.etcderrors import GrpcCode
from keel.types import LOCALHOST

PAGE = 256


class Change(Struct, frozen=True):
    """A key that differs; None on the side that lacks it."""

    key: bytes
    then: KeyValue | None
    now: KeyValue | None

    @property
    def restored(self) -> str:
        """What a restore does: the key is `back`, `changed` or `deleted`."""
        return "back" if self.now is None else "deleted" if self.then is None else "changed"


def with_member(host: Host, node: Node, name: str) -> Iterator[Change]:
    """Compare this member (`then`) with another (`now`) at a revision that both have."""
    here, there = host.etcd_at(LOCALHOST), host.etcd_at(find(node.view, name).address)
    return differences(here, there, min(here.count_keys().revision, there.count_keys().revision))


def differences(then: EtcdApi, now: EtcdApi, revision: int = 0) -> Iterator[Change]:
    """Merge both sides in key order, so that neither has to fit into memory."""
    old_keys, new_keys = _read_all(then, revision), _read_all(now, revision)
    old, new = next(old_keys, None), next(new_keys, None)
    while old or new:
        key = min(side.key for side in (old, new) if side)
        before = after = None
        if old and old.key == key:
            before, old = old, next(old_keys, None)
        if new and new.key == key:
            after, new = new, next(new_keys, None)
        if before != after:
            yield Change(key, before, after)


def _read_all(etcd: EtcdApi, revision: int) -> Iterator[KeyValue]:
    """Every key at `revision` (0: the newest), in pages that shrink until they fit an answer."""
    revision = revision or etcd.count_keys().revision
    start, limit = b"\0", PAGE
    while True:
        try:
            page = etcd.read_keys(start, limit=limit, revision=revision)
        except EtcdError as error:
            if error.grpc_code != GrpcCode.EXHAUSTED or limit == 1:
                raise
            limit //= 4
            continue
        yield from page
        if len(page) < limit:
            return
        start = page[-1].key + b"\0"


def printable(key: bytes) -> str:
    return key.decode("utf-8", "backslashreplace")
