"""The roots on the signer's disk: the number of the next root, and the keys that are retired."""

from pathlib import Path

from keel.mesh.etcd.ca import signing
from keel.mesh.etcdpki import certs
from keel.mesh.etcdpki.certs import Algorithm, Authority, generation_of
from keel.mesh.etcdstate.signer import roots
from keel.mesh.membership.records import SigningRecord
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.ports import Host


def next_number(host: Host, node: Node) -> int:
    """Return a number above that of every root on this disk or in this node's records."""
    return 1 + max(1, *_published_generations(node), *_generations_on_disk(host))


def _published_generations(node: Node) -> set[int]:
    """Return the numbers of the roots in this node's own signing records."""
    own = [record for record in node.roster.bodies(SigningRecord) if record.ed25519 == node.key]
    return {generation_of(root) for record in own for root in roots(record)}


def make_root(host: Host, node: Node, algorithm: Algorithm | None) -> Authority:
    """Create the next root, by default with the current key type. The caller holds the lock."""
    current = signing.require_signer(host).certificate
    kind = algorithm or certs.algorithm_of(current)
    return signing.make_generation(host, node, next_number(host, node), kind)


def retired_keys(host: Host, record: SigningRecord) -> list[Path]:
    """Return the key files of the roots that the record does not name.

    A root that is newer than all published roots is left out. `replace-ca-now` may be copying it.
    """
    named = set(map(generation_of, roots(record)))
    unnamed = _generations_on_disk(host) - named
    newest = max(named | _published_generations(store.require(host))) if unnamed else 0
    retired = {number for number in unnamed if number <= newest}
    paths = [host.paths.generation(number) / "root.key" for number in sorted(retired)]
    return [path for path in paths if host.files.exists(path)]


def _generations_on_disk(host: Host) -> set[int]:
    names = host.files.names(host.paths.roots)
    return {int(name[1:]) for name in names if name.startswith("g") and name[1:].isdigit()}
