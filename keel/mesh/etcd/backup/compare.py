"""Compares the keys of a snapshot with the cluster's keys, or the keys of two members."""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from msgspec import Struct

from keel.mesh.etcd.backup.key_reader import read_all
from keel.mesh.membership.members import find
from keel.mesh.node.store import Node
from keel.ports import Host, Pace
from keel.ports.etcd import EtcdApi, KeyValue
from keel.results.errors import EtcdError
from keel.values.types import LOCALHOST

MAX_NAME_CHARS = 200


class Change(Struct, frozen=True):
    """A key that differs between two sides. A side that lacks the key is None."""

    key: bytes
    then: KeyValue | None
    now: KeyValue | None

    @property
    def restored(self) -> str:
        """What a restore does to the key: `back` (creates it again), `changed` or `deleted`."""
        if self.now is None:
            return "back"
        return "deleted" if self.then is None else "changed"

    @property
    def leased(self) -> bool:
        """Whether the key has a lease on either side."""
        return any(side.lease for side in (self.then, self.now) if side)


class Progress:
    """Shows which percentage of `total` is done. A comparison counts the keys of both sides."""

    def __init__(self, host: Host, what: str, total: int) -> None:
        self._console = host.console
        self._pace = Pace(host.clock)
        self._what = what
        self._total = total
        self._done = 0

    def advance(self, amount: int) -> None:
        self._done += amount
        if self._pace.due():
            percent = 100 * self._done // max(self._done, self._total)
            self._console.waiting(f"{self._what}: {percent}% done")

    def counted(self, keys: Iterable[KeyValue]) -> Iterator[KeyValue]:
        for key in keys:
            self.advance(1)
            yield key


def with_member(host: Host, node: Node, name: str) -> Iterator[Change]:
    """Compare this member (`then`) with another (`now`) at a revision that both have."""
    own_etcd = host.etcd_at(LOCALHOST)
    other_etcd = host.etcd_at(find(node.view, name).address)
    with _errors_naming(node.name):
        own = own_etcd.count_keys()
    with _errors_naming(name):
        other = other_etcd.count_keys()
    revision = min(own.revision, other.revision)
    progress = Progress(host, f"Comparing the keys with {name}", own.count + other.count)
    return differences(
        progress.counted(_keys_of(host, node.name, own_etcd, revision)),
        progress.counted(_keys_of(host, name, other_etcd, revision)),
    )


def _keys_of(host: Host, name: str, etcd: EtcdApi, revision: int) -> Iterator[KeyValue]:
    with _errors_naming(name):
        yield from read_all(etcd, host.clock, revision)


@contextmanager
def _errors_naming(name: str) -> Iterator[None]:
    """Add the member's name to an error of the etcd client, which names no member."""
    try:
        yield
    except EtcdError as error:
        text = f"cannot read the keys of {name}: {error.message}"
        raise EtcdError(error.grpc_code, text) from error


def differences(then: Iterable[KeyValue], now: Iterable[KeyValue]) -> Iterator[Change]:
    """Yield the keys that differ. Both sides must be sorted, and neither has to fit into memory."""
    old_keys, new_keys = iter(then), iter(now)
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


def printable(raw: bytes) -> str:
    return raw.decode("utf-8", "backslashreplace")


def one_line(name: str) -> str:
    """Shorten a key's name and escape its control characters, so that it prints as one line."""
    text = name[:MAX_NAME_CHARS] + ("..." if len(name) > MAX_NAME_CHARS else "")
    return "".join(char if char.isprintable() else ascii(char)[1:-1] for char in text)


def count_of(count: int, noun: str = "key") -> str:
    return f"{count} {noun}{'' if count == 1 else 's'}"
