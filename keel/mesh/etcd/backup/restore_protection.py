"""Decides which keys a restore leaves alone, because they describe the present.

Patroni's key `sync` is the example. It has no lease, and the host that it names may promote itself.
An old value therefore promotes a host that lacks the newest commits.

A program declares such keys in etcd, so that every member and every snapshot has the declaration:
the value of each key below DECLARATIONS is a protected prefix. An empty value protects nothing.

Invariants:
* (P1) A restore changes no key with a protected prefix, unless its --prefix begins with that
  prefix.
* No restore changes or deletes a declaration, whatever its options are.
* A declaration that only the snapshot has counts too, and is recreated like any missing key,
  because the cluster may be new, or may have lost all its keys.
* The playbook's prefix is always protected, because older installations have declared nothing.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from keel.ports.etcd import KeyValue

if TYPE_CHECKING:  # The status imports this module, and compares no keys.
    from keel.mesh.etcd.backup.compare import Change

DECLARATIONS = b"/keel/protected/"
PLAYBOOK = b"/service/keel/"
MAX_PREFIX_BYTES = 4096


Declared = dict[bytes, bytes]
"""The prefix that each declaration names, by the declaration's key."""


def declared(declarations: Iterable[KeyValue]) -> Declared:
    """A prefix that is too long is cut, and so protects more keys instead of none.

    The same holds for a final line break, which `echo PREFIX | etcdctl put KEY` stores.
    """
    return {one.key: one.value[:MAX_PREFIX_BYTES].rstrip(b"\r\n") for one in declarations}


class Protection:
    """The protected prefixes, as they apply to a restore with the --prefix `selected`."""

    def __init__(self, declarations: Declared, selected: bytes) -> None:
        prefixes = {PLAYBOOK, *declarations.values()} - {b""}
        self.overridden = frozenset(filter(selected.startswith, prefixes))
        self._in_force = prefixes - self.overridden
        # A search by length stays fast with any number of declarations.
        self._lengths = sorted(set(map(len, self._in_force)), reverse=True)

    def prefix_of(self, key: bytes) -> bytes | None:
        """Return the longest prefix that protects the key (P1)."""
        starts = (key[:length] for length in self._lengths)
        return next((start for start in starts if start in self._in_force), None)

    def against(self, change: Change) -> bytes | None:
        """Return the prefix that forbids the change, or None if the restore may make it."""
        if change.key.startswith(DECLARATIONS):
            # A restore only recreates a missing declaration.
            return None if change.now is None else DECLARATIONS
        return self.prefix_of(change.key)
