"""Makes new roots on the signer, and finds the keys of retired ones."""

from pathlib import Path

from keel.mesh.etcdca import signing
from keel.mesh.etcdpki import certs
from keel.mesh.etcdpki.certs import Algorithm, Authority
from keel.mesh.etcdstate.signer import roots
from keel.mesh.membership.records import SigningRecord
from keel.mesh.node.store import Node
from keel.ports import Host


def next_number(host: Host, node: Node) -> int:
    """Above every root on this disk or in this node's records: a number is never reused."""
    published = [
        certs.generation_of(root)
        for entry in node.roster.entries.values()
        if isinstance(entry.body, SigningRecord) and entry.signer == node.key
        for root in roots(entry.body)
    ]
    return 1 + max(1, *published, *_numbers(host))


def make(host: Host, node: Node, algorithm: Algorithm | None) -> Authority:
    """Make the next root, by default with the current key type. Hold the lock."""
    current = signing.require_signer(host).certificate
    kind = algorithm or certs.algorithm_of(current)
    return signing.make_generation(host, node, next_number(host, node), kind)


def retired_keys(host: Host, record: SigningRecord) -> list[Path]:
    """The key files of roots that the record does not name."""
    retired = _numbers(host) - set(map(certs.generation_of, roots(record)))
    paths = [host.paths.generation(number) / "root.key" for number in sorted(retired)]
    return [path for path in paths if host.files.exists(path)]


def _numbers(host: Host) -> set[int]:
    names = host.files.names(host.paths.roots)
    return {int(name[1:]) for name in names if name.startswith("g") and name[1:].isdigit()}
