"""Validation of single records: one rejected record for each check."""

import base64
import json

import pytest

from keel.mesh.membership import dsse, key_pairs
from keel.mesh.membership.addressing import address_of, mesh_id_of, prefix_of
from keel.mesh.membership.records import MAX_RECORD_BYTES, MAX_ROOT_BYTES, Direction, SigningRecord
from keel.mesh.membership.validation import read, read_genesis, record_names
from keel.mesh.wireguard.firewall import invite_range
from keel.results.errors import BadSignature, BadValue, KeelError, Refused
from keel.values.record_types import replace
from keel.values.types import MeshId, SigningKey
from tests.cases import cases
from tests.factories_mesh import Mesh, at, envelope_of, forged, genesis, key, pair, seal
from tests.raises import raises

MESH = Mesh()
FOREIGN = Mesh(genesis("g"))
GOOD = MESH.admission("f", "a")


def rule_of(error):
    return error.rule if isinstance(error, Refused) else error.code


def resigned(raw, payload, by):
    """Return the record with another payload and a valid signature."""
    envelope = replace(envelope_of(raw), payload=payload, signatures=())
    signature = key_pairs.sign(pair(by), dsse.message(envelope))
    return dsse.encode(dsse.with_signature(envelope, key(by), signature))


def with_field(raw, by, **changes):
    fields = json.loads(envelope_of(raw).payload) | changes
    return resigned(raw, json.dumps(fields).encode(), by)


def with_root_signature(raw):
    return dsse.encode(dsse.with_signature(envelope_of(raw), "root:" + "ab" * 32, b"0"))


def signing(*roots):
    body = SigningRecord(
        mesh=MESH.id,
        ed25519=key("a"),
        epoch=2,
        roots=(b"a root",),
        signs=1,
        direction=Direction.FORWARD,
        time=at(1),
    )
    encoded = [base64.b64encode(root).decode() for root in roots]
    return with_root_signature(with_field(seal("signing", body, "a"), "a", roots=encoded))


UNKNOWN = seal("new", MESH.self_body("a"), "a")
UNSIGNED = dsse.encode(
    replace(envelope_of(GOOD), signatures=envelope_of(MESH.holder("a")).signatures[1:])
)
REFUSED = {
    "no root": (signing(), "bad-value"),
    "three roots": (signing(b"1", b"2", b"3"), "bad-value"),
    "a root too large": (signing(bytes(MAX_ROOT_BYTES + 1)), "bad-value"),
    "no envelope": (b"{}", "bad-value"),
    "another spelling": (GOOD.replace(b'":"', b'": "', 1), "bad-value"),
    "larger than any": (GOOD + b" " * MAX_RECORD_BYTES, "bad-value"),
    "large for its kind": (with_field(GOOD, "f", name="a" * 4000), "record-too-large"),
    "large for an unknown kind": (resigned(UNKNOWN, b"x" * 20000, "a"), "record-too-large"),
    "forged": (forged(GOOD), "bad-signature"),
    "forged, of an unknown kind": (forged(UNKNOWN), "bad-signature"),
    "no member signed": (UNSIGNED, "bad-signature"),
    "one of two forged": (
        dsse.encode(dsse.with_signature(envelope_of(GOOD), key("a"), bytes(64))),
        "bad-signature",
    ),
    "not JSON": (resigned(GOOD, b"{", "f"), "bad-value"),
    "unknown field": (with_field(GOOD, "f", more=1), "bad-value"),
    "key twice": (
        resigned(GOOD, envelope_of(GOOD).payload[:-1] + b',"name":"b"}', "f"),
        "bad-value",
    ),
    "bad name": (with_field(GOOD, "f", name="A"), "bad-value"),
    "another mesh": (FOREIGN.said("f"), "foreign-mesh"),
    "another genesis": (FOREIGN.genesis_raw, "foreign-mesh"),
    "admitted by another": (seal("admission", MESH.admission_body("f", "a"), "b"), "bad-signature"),
    "one signature too many": (seal("self", MESH.self_body("a"), "a", "b"), "bad-signature"),
    "self record by another": (seal("self", MESH.self_body("a"), "b"), "bad-signature"),
    "removal by another": (seal("removal", MESH.removal_body("a", "b"), "c"), "bad-signature"),
    "root signature missing": (with_field(MESH.holder("a"), "a"), "bad-signature"),
    "root signature too many": (with_root_signature(MESH.said("a")), "bad-signature"),
    "chosen address": (with_field(GOOD, "f", address="fd00::1"), "address-not-of-key"),
    "admits itself": (MESH.admission("a", "a"), "self-admission"),
    "bad grounds": (with_field(MESH.removal("a", "b"), "a", grounds=["MQ==", "Mg=="]), "bad-value"),
}


@cases("raw, rule", REFUSED)
def test_each_flaw_is_refused_by_its_own_rule(raw, rule):
    with pytest.raises(KeelError) as refused:
        read(raw, MESH.id)
    assert rule_of(refused.value) == rule
    assert refused.value.remedy()


@cases(
    "first, second",
    {
        "remover-lists-not": (MESH.said("a"), MESH.said("b", roots=["a"])),
        "subject-lists-not": (MESH.said("a", roots=["b"]), MESH.said("b")),
        "in-the-wrong-order": (MESH.said("b", roots=["a"]), MESH.said("a", roots=["b"])),
        "another-s-for-the-remover": (MESH.said("c", roots=["b"]), MESH.said("b", roots=["a"])),
        "another-s-for-the-subject": (MESH.said("a", roots=["b"]), MESH.said("c", roots=["a"])),
        "of-another-mesh": (MESH.said("a", roots=["b"]), FOREIGN.said("b", roots=["a"])),
    },
)
def test_grounds_that_do_not_show_mutual_trust_are_refused(first, second):
    raw = seal("removal", MESH.removal_body("a", "b", grounds=(first, second)), "a")
    with raises(Refused, "grounds-do-not-hold"):
        read(raw, MESH.id)


@cases(
    "second",
    {
        "forged": forged(MESH.said("b", roots=["a"])),
        "signed-by-somebody-else": seal("self", MESH.self_body("b", roots=["a"]), "c"),
    },
)
def test_grounds_are_verified_like_any_record(second):
    grounds = (MESH.said("a", roots=["b"]), second)
    raw = seal("removal", MESH.removal_body("a", "b", grounds=grounds), "a")
    with pytest.raises(BadSignature):
        read(raw, MESH.id)


@cases(
    "raw",
    {
        "admission": GOOD,
        "self": MESH.said("a"),
        "removal": MESH.removal("a", "b", mutual=True),
        "vote": MESH.vote("a", "b", [GOOD]),
        "crl": MESH.crl("a"),
        "holder": MESH.holder("a"),
        "genesis": MESH.genesis_raw,
    },
)
def test_every_kind_is_parsed_and_keeps_the_received_bytes(raw):
    entry = read(raw, MESH.id)
    assert (entry.raw, entry.kind) == (raw, dsse.kind_of(envelope_of(raw)))
    assert entry.body is not None


def test_a_later_version_of_a_known_kind_is_kept_unread():
    later = replace(
        envelope_of(MESH.said("a")),
        payloadType="application/vnd.keel.self.v2+json",
        payload=b"whatever",
        signatures=(),
    )
    signature = key_pairs.sign(pair("a"), dsse.message(later))
    raw = dsse.encode(dsse.with_signature(later, key("a"), signature))
    entry = read(raw, MESH.id)
    assert (entry.kind, entry.signer, entry.body) == ("self.v2", key("a"), None)


@cases(
    "body, changes",
    {
        "counter-negative": (MESH.self_body("a"), {"counter": -1}),
        "lived-too-large": (MESH.self_body("a"), {"lived": 2**53}),
        "too-many-versions": (MESH.self_body("a"), {"versions": ("x",) * 65}),
        "listed-twice": (MESH.removal_body("a", "b"), {"standing": ("ab" * 32,) * 2}),
        "half-a-ground": (MESH.removal_body("a", "b"), {"grounds": (b"",)}),
    },
)
def test_a_record_rejects_fields_beyond_their_limits(body, changes):
    with pytest.raises(ValueError):  # noqa: PT011  # the codec gives it path and code
        replace(body, **changes)  # type: ignore[type-var]


@cases(
    "raw, error",
    {
        "another-kind": (GOOD, BadSignature),
        "forged": (forged(MESH.genesis_raw), BadSignature),
        "signed-besides": (with_root_signature(MESH.genesis_raw), BadSignature),
        "empty": (b"", BadValue),
    },
)
def test_a_genesis_is_verified(raw, error):
    with pytest.raises(error):
        read_genesis(raw)


def test_the_genesis_gives_the_mesh_its_id_and_prefix():
    mesh = mesh_id_of(genesis())
    assert len(bytes.fromhex(mesh)) == 16
    assert prefix_of(mesh).prefixlen == 64
    assert prefix_of(mesh).network_address.packed[:1] == b"\xfd"
    assert prefix_of(mesh).network_address.packed[6:] == bytes(10)


def test_a_members_address_is_never_in_the_range_for_invites():
    # found by search: this key's first hash starts with ffff
    mesh, member = MeshId("00" * 16), SigningKey(f"{75098:064x}")
    address = address_of(mesh, member)
    assert address in prefix_of(mesh)
    assert address not in invite_range(prefix_of(mesh))


@cases("raw", {"known": GOOD, "unknown": UNKNOWN})
def test_a_record_is_kept_under_the_name_that_follows_from_its_bytes(raw):
    assert read(raw, MESH.id).record in record_names(raw)
