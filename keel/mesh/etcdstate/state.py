"""This node's state as one object, which a pass reads once and gives to its steps.

A State may be older than the disk, because the channel and commands write while a pass runs. So a
State only shows whether work is due. Code that writes must take the lock and read a new State.

Each file is read on first use. So a damaged file fails only the steps that need that file.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cached_property
from typing import TypeVar

from keel.mesh.etcdpki import bundle, crls
from keel.mesh.etcdpki.certs import Authority
from keel.mesh.etcdstate import files
from keel.mesh.membership.records import SigningRecord
from keel.mesh.node import clock_check, spec_file, store
from keel.ports import Host
from keel.results.errors import PkiRejected, StateCorrupt
from keel.spec.model import Spec
from keel.values.types import SigningKey

T = TypeVar("T")


def _loaded(load: Callable[[Host], T]) -> cached_property[T]:
    return cached_property(lambda state: load(state.host))


class State:
    """A cache of the state files. Pass `node` and `spec` if they are already loaded."""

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
        """The verified revocation list.

        None if the file is missing, is damaged, or is not signed by a trusted root. The step `crl`
        of `keel mesh etcd tend` repairs the file.
        """
        try:
            return crls.read_crl(self.raw_crl or b"", self.roots)
        except PkiRejected:
            return None

    @cached_property
    def authority(self) -> Authority | None:
        """The root with which this node signs. None unless this node is the signer."""
        host = self.host
        record = self.signing_record
        if record is not None and record.ed25519 != self._own_key():
            return None
        if record is not None and host.files.exists(host.paths.signer_state):
            return None  # the signer's files are not completely installed yet
        number = 1 if record is None else record.signs
        key = host.paths.generation(number) / "root.key"
        if not host.files.exists(key):
            return None
        authority = files.load_generation(host, number)
        if authority is None:
            named = record or self.statement
            if named and named.ed25519 == self._own_key():
                raise StateCorrupt(key.with_name("root.pem"), "missing, although its key exists")
        return authority

    def assuming(self, record: SigningRecord) -> State:
        """Return the state as it will be once this node follows `record`. Nothing is stored."""
        assumed = State(self.host, self.node)
        vars(assumed)["signing_record"] = record
        if self.roots:  # A node gets its first roots with its first grant.
            vars(assumed)["roots"] = bundle.from_der(record.roots)
        return assumed

    def _own_key(self) -> SigningKey:
        return self.node.key if "node" in vars(self) else store.own_key(self.host)

    @contextmanager
    def locked(self) -> Iterator[State]:
        """Take the lock, and yield a new State."""
        with store.locked(self.host):
            yield State(self.host)
