"""A well signed record with a malformed field is refused."""

import pytest

from keel.formats import codec
from keel.mesh.membership import dsse, roster
from keel.mesh.membership.records import Genesis
from keel.mesh.membership.validation import read
from keel.results.errors import BadValue
from tests.cases import cases
from tests.factories_mesh import Mesh, key, seal

MESH = Mesh()


@cases(
    "changes",
    {
        "trust root": {"roots": ["zz"]},
        "WireGuard key": {"wireguard": "AAAA"},
        "next WireGuard key": {"next_wireguard": "AAAA"},
    },
)
def test_a_self_record_with_a_malformed_key_is_refused(changes):
    body = codec.to_json(MESH.self_body("a")) | changes
    with pytest.raises(BadValue):
        read(seal("self", body, "a"), MESH.id)


def test_a_genesis_cannot_assign_an_address_to_a_key():
    """So every address is the hash of its member's key, and no key can take another's."""
    body = codec.to_json(dsse.reopen(Genesis, MESH.genesis_raw))
    assert roster.from_genesis(seal("genesis", body, "f")).mesh == MESH.id
    body["adopted"] = [{"ed25519": key("a"), "address": str(MESH.address("b"))}]
    with pytest.raises(BadValue):
        roster.from_genesis(seal("genesis", body, "f"))
