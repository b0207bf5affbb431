"""This node's state as one value, which a pass reads once and hands down.

A State may be older than the disk, because the channel and commands write while a pass runs. So it
only answers whether something is due. The code that then writes takes the lock and a new State.

Each file is read on first use: a damaged one fails the steps that need it, and no others.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cached_property
from typing import TypeVar

from keel.errors import PkiRejected, StateCorrupt
from keel.mesh.etcdpki import crls
from keel.mesh.etcdpki.certs import Authority
from keel.mesh.etcdstate import files
from keel.mesh.node import clock_check, spec_file, store
from keel.ports import Host
from keel.spec.model import Spec
from keel.types import SigningKey

T = TypeVar("T")


def _loaded(load: Callable[[Host], T]) -> cached_property[T]:
    return cached_property(lambda state: load(state.host))


class State:
    """`node` and `spec`: for a caller that has loaded them already."""

    def __init__(
        self, host: Host, node: store.Node | None = None, spec: Spec | None = None
    ) -> None:
        self.host = host
        if node is not None:
            vars(self)["node"] = node
        if spec is not None:
            vars(self)["spec"] = spec

    node = _loaded(store.require)
    spec = _loaded(spec_file.load)
    highest_time = _loaded(clock_check.load_highest_time)
    clock_is_off = _loaded(clock_check.clock_is_off)

    cluster = _loaded(files.load_cluster)
    raw_record = _loaded(files.load_record)
    queue = _loaded(files.load_queue)

    roots = _loaded(files.load_roots)
    raw_crl = _loaded(files.read_crl)
    intermediate = _loaded(files.load_intermediate)
    leaves = _loaded(files.load_leaves)
    server = _loaded(files.load_server)

    statement = _loaded(files.load_statement)
    signing_record = _loaded(files.load_signing_record)
    ledger = _loaded(files.load_ledger)
    bootstrap_log = _loaded(files.load_bootstrap_log)

    @cached_property
    def crl(self) -> crls.Crl | None:
        """None when it is missing, damaged or not a trusted root's: the step `crl` mends that."""
        try:
            return crls.read_crl(self.raw_crl or b"", self.roots)
        except PkiRejected:
            return None

    @cached_property
    def authority(self) -> Authority | None:
        """The root that this node signs with; None on any but the signer, whatever its keys."""
        host, record = self.host, self.signing_record
        if record is not None and record.ed25519 != self._own_key():
            return None
        if record is not None and host.files.exists(host.paths.signer_state):
            return None  # its files are only staged, or half installed
        number = 1 if record is None else record.signs
        authority = files.load_generation(host, number)
        key = host.paths.generation(number) / "root.key"
        if authority is None:
            named = record or self.statement
            if named and host.files.exists(key) and named.ed25519 == self._own_key():
                raise StateCorrupt(key.with_name("root.pem"), "missing beside the signer's key")
        return authority

    def _own_key(self) -> SigningKey:
        return self.node.key if "node" in vars(self) else store.own_key(self.host)

    @contextmanager
    def locked(self) -> Iterator[State]:
        """Hold the lock, and yield the state as it is now."""
        with store.locked(self.host):
            yield State(self.host)
