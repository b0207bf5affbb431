"""Signed envelopes."""

import base64
import hashlib
import json

import pytest
from msgspec import Struct

from keel.mesh.membership import dsse, key_pairs
from keel.mesh.membership.dsse import Signature
from keel.results.errors import BadSignature, BadValue
from keel.values.record_types import replace
from keel.values.types import Fingerprint, Secret
from tests.cases import cases

PAIR = key_pairs.signing_pair(Secret(bytes(range(32))))
OTHER = key_pairs.signing_pair(Secret(bytes(32)))
ROOT = Fingerprint("ab" * 32)


class Note(Struct, frozen=True, kw_only=True):
    text: str


SEALED = dsse.seal("note", Note(text="hello"), PAIR)


def test_the_size_limit_also_applies_to_bytes_that_were_decoded_before():
    raw = dsse.encode(SEALED)
    assert dsse.decode(raw, max_bytes=len(raw)) == dsse.decode(raw, max_bytes=len(raw)) == SEALED
    with pytest.raises(BadValue, match="exceeds the limit"):
        dsse.decode(raw, max_bytes=len(raw) - 1)


def test_the_signed_bytes_are_those_of_dsse():
    # the example of the DSSE specification, protocol.md
    expected = b"DSSEv1 29 http://example.com/HelloWorld 11 hello world"
    example = replace(SEALED, payloadType="http://example.com/HelloWorld", payload=b"hello world")
    assert dsse.message(example) == expected


@cases(
    "envelope, kind, key",
    {
        "another-kind": (SEALED, "remark", PAIR.public),
        "another-key": (SEALED, "note", OTHER.public),
        "bytes": (replace(SEALED, payload=b'{"text":"hullo"}'), "note", PAIR.public),
        "a-signature-moved-to-another-kind": (
            replace(SEALED, payloadType=dsse.payload_type("remark")),
            "remark",
            PAIR.public,
        ),
        "another-version": (
            replace(SEALED, payloadType="application/vnd.keel.note.v2+json"),
            "note",
            PAIR.public,
        ),
        "unsigned": (replace(SEALED, signatures=()), "note", PAIR.public),
        "a-bad-one-beside-the-good-one": (
            replace(SEALED, signatures=(*SEALED.signatures, Signature(keyid=PAIR.public, sig=b""))),
            "note",
            PAIR.public,
        ),
    },
)
def test_a_signature_is_valid_only_for_its_kind_key_and_payload(envelope, kind, key):
    with pytest.raises(BadSignature):
        dsse.open_as(Note, envelope, kind, key)


def test_nothing_is_parsed_before_it_is_verified():
    broken = replace(SEALED, payload=b"{")
    with pytest.raises(BadSignature):
        dsse.open_as(Note, broken, "note", PAIR.public)


@cases(
    "payload",
    {
        "unknown-field": b'{"text":"a","more":1}',
        "duplicate-key": b'{"text":"a","text":"b"}',
        "missing-field": b"{}",
        "wrong-type": b'{"text":1}',
    },
)
def test_a_well_signed_payload_is_still_parsed_strictly(payload):
    unsigned = replace(SEALED, payload=payload, signatures=())
    signed = dsse.with_signature(
        unsigned, PAIR.public, key_pairs.sign(PAIR, dsse.message(unsigned))
    )
    with pytest.raises(BadValue):
        dsse.open_as(Note, signed, "note", PAIR.public)


def document(**changes):
    made: dict[str, object] = json.loads(dsse.encode(SEALED))
    return made | changes


def compact(value):
    return json.dumps(value, sort_keys=True, separators=(",", ":")).encode()


def signature_of(key, size):
    return {"keyid": key, "sig": base64.b64encode(bytes(size)).decode()}


@cases(
    "raw",
    {
        "empty": b"",
        "payload-not-base64": compact(document(payload="!")),
        "type-not-keels": compact(document(payloadType="text/plain")),
        "no-signature": compact(document(signatures=[])),
        "too-many-signatures": compact(
            document(signatures=[signature_of(f"{n:064x}", 64) for n in range(5)])
        ),
        "key-id": compact(document(signatures=[signature_of("x", 64)])),
        "long-signature": compact(document(signatures=[signature_of(PAIR.public, 513)])),
        "one-key-twice": compact(
            document(signatures=[signature_of(PAIR.public, n) for n in (1, 2)])
        ),
        "unknown-field": compact(document(extra=1)),
        "another-spelling-of-the-same": json.dumps(document()).encode(),
        "too-large": compact(document(payload="A" * 4000)),
    },
)
def test_only_a_canonical_envelope_is_accepted(raw):
    with pytest.raises(BadValue):
        dsse.decode(raw, max_bytes=2000)


def test_the_kind_distinguishes_versions():
    later = replace(SEALED, payloadType="application/vnd.keel.note.v12+json")
    assert (dsse.kind_of(SEALED), dsse.kind_of(later)) == ("note", "note.v12")


def test_a_hash_is_over_type_and_payload_and_not_over_signatures():
    twice = dsse.seal("note", Note(text="hello"), PAIR, OTHER)
    signed = b'DSSEv1 33 application/vnd.keel.note.v1+json 16 {"text":"hello"}'
    assert dsse.record_hash(twice) == dsse.record_hash(SEALED) == hashlib.sha256(signed).hexdigest()


def test_a_signature_by_the_root_is_carried_beside_the_members():
    both = dsse.with_signature(SEALED, dsse.root_key_id(ROOT), b"\x30\x00")
    back = dsse.decode(dsse.encode(both), max_bytes=2000)
    assert dsse.signers(back) == (PAIR.public,)
    assert dsse.root_signatures(back) == ((ROOT, b"\x30\x00"),)
    assert dsse.open_as(Note, back, "note", PAIR.public) == Note(text="hello")
