"""Helpers that read a node's stored etcd state, and the warnings in its status."""

from typing import Any

from keel.cli import status
from keel.mesh.etcdpki import crls
from keel.mesh.etcdpki.crls import Crl
from keel.mesh.etcdstate import files
from keel.mesh.membership import dsse
from keel.mesh.monitoring.deciding.status_document import to_json
from keel.ports import Host
from keel.values.record_types import replace
from tests.flow.world import World


def crl(world: World, name: str = "a") -> Crl:
    """Return the CRL that the node has stored. The default node is the signer."""
    host = world.host(name)
    return crls.read_crl(files.load_crl(host) or b"", files.load_roots(host))


def failed(world: World, name: str) -> list[str]:
    """Return the codes of the node's recorded failures."""
    return [one.code for one in files.load_failures(world.host(name)).entries]


def status_json(host: Host) -> Any:
    """Return the document that `keel mesh status --json` prints on this host."""
    return to_json(status.collect_status(host))


def warned(world: World, name: str = "a") -> list[dict[str, str]]:
    found: list[dict[str, str]] = status_json(world.host(name))["warnings"]
    return found


def codes(world: World, name: str = "a") -> list[str]:
    return [one["code"] for one in warned(world, name)]


def says(world: World, name: str, **fields: object) -> bytes:
    """Sign and return the member's next self record, with these fields changed."""
    node = world.loaded(name)
    me = node.view.by_key(node.key)
    assert me is not None
    assert me.self_record is not None
    body = replace(me.self_record, **{"counter": me.self_record.counter + 1, **fields})
    return dsse.encode(dsse.seal("self", body, node.identity.signing))
