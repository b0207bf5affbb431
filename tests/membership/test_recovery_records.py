"""The signatures, fields and limits of the recovery key's records."""

import pytest

from keel.mesh.channel.exchange import MAX_HASHES
from keel.mesh.membership import dsse
from keel.mesh.membership.records import (
    BALLOT,
    KEY_REMOVAL,
    KINDS,
    MAX_LISTED,
    MAX_RECIPIENT,
    MAX_RECOVERY_FILE_BYTES,
    RECOVERY_KEY,
    SIGNER_COPY,
    UNKNOWN,
    SignerCopy,
)
from keel.results.errors import BadSignature
from keel.values.record_types import fields_of, replace
from tests.cases import cases
from tests.factories_mesh import envelope_of, forged, hashed, key, seal
from tests.membership.recovery_kit import (
    FILE,
    MESH,
    ballot_body,
    copy_body,
    key_body,
    key_removal,
    key_removal_body,
    names_key,
    outcome_of,
    signer_copy,
)

A, C = MESH.admission("f", "a"), MESH.admission("f", "c", minutes=2)
FIRST = key_body("a", "K")
HANDOVER = key_body("a", "L", after="K", handed_over=True)
REMOVAL = key_removal_body("a", "K", "c")
CAST = ballot_body("a", "c", [A, C], departed="f")
MOST = tuple(hashed(number).hex() for number in range(MAX_LISTED))


@cases(
    "kind, body, signers, wrong",
    {
        "first-key": (RECOVERY_KEY, FIRST, "a", ["c", "K", "aK"]),
        "handover": (RECOVERY_KEY, HANDOVER, "aK", ["a", "K", "aL", "Ka", "cK", "aKL"]),
        "key-removal": (KEY_REMOVAL, REMOVAL, "aK", ["a", "K", "aL", "Ka", "cK", "aKL"]),
        "signer-copy": (SIGNER_COPY, copy_body("a"), "a", ["c", "aK"]),
        "ballot": (BALLOT, CAST, "a", ["c", "ac"]),
    },
)
def test_a_record_needs_exactly_the_signatures_that_it_names(kind, body, signers, wrong):
    good = seal(kind, body, *signers)
    assert (MESH.entry(good).body, MESH.entry(good).signer) == (body, key("a"))
    for raw in (forged(good), *(seal(kind, body, *names) for names in wrong)):
        with pytest.raises(BadSignature):
            MESH.entry(raw)


@cases("kind, body", {"handover": (RECOVERY_KEY, HANDOVER), "removal": (KEY_REMOVAL, REMOVAL)})
def test_the_signature_of_the_recovery_key_is_verified(kind, body):
    envelope = envelope_of(seal(kind, body, "a", "K"))
    author, recovery = envelope.signatures
    damaged = replace(envelope, signatures=(author, replace(recovery, sig=author.sig)))
    with pytest.raises(BadSignature):
        MESH.entry(dsse.encode(damaged))


@cases(
    "body, fields, problem",
    {
        "no-recipient": (FIRST, {"recipient": ""}, "one short line"),
        "two-lines": (FIRST, {"recipient": "a\nb"}, "one short line"),
        "not-ascii": (FIRST, {"recipient": "é"}, "one short line"),
        "long-recipient": (FIRST, {"recipient": "a" * (MAX_RECIPIENT + 1)}, "one short line"),
        "handover-by-no-key": (FIRST, {"handed_over": True}, "needs a previous key"),
        "settled-twice": (FIRST, {"settled": MOST[:1] * 2}, "duplicate"),
        "too-many-standing": (REMOVAL, {"standing": (*MOST, FILE.digest)}, "more than"),
        "too-many-departed": (CAST, {"departed": (*MOST, key("f"))}, "more than"),
        "electorate-twice": (CAST, {"electorate": MOST[:1] * 2}, "duplicate"),
        "negative-counter": (copy_body("a"), {"counter": -1}, "out of range"),
        "empty-file": (FILE, {"size": 0}, "out of range"),
        "huge-file": (FILE, {"size": MAX_RECOVERY_FILE_BYTES + 1}, "out of range"),
    },
)
def test_a_field_out_of_range_is_rejected(body, fields, problem):
    with pytest.raises(ValueError, match=problem):
        type(body)(**fields_of(body) | fields)


def test_the_largest_valid_records_fit_their_limits():
    largest_key = replace(HANDOVER, settled=MOST, recipient="a" * MAX_RECIPIENT)
    for kind, body in ((RECOVERY_KEY, largest_key), (KEY_REMOVAL, replace(REMOVAL, standing=MOST))):
        assert MESH.entry(seal(kind, body, "a", "K")).body == body


def test_a_full_roster_can_still_be_listed():
    assert sum(kind.total for kind in (*KINDS.values(), UNKNOWN)) <= MAX_HASHES


def test_a_flood_of_keys_and_removals_displaces_no_record_of_another_member():
    first = names_key("f", "K")
    honest = [A, C, first, key_removal("a", "K", "f", standing=[A, C, first])]
    flood = [MESH.admission("c", name) for name in "pqr"]
    for author in "cpqr":
        flood += [names_key(author, "Z", n=n) for n in range(KINDS[RECOVERY_KEY].per_signer + 1)]
        flood += [key_removal(author, "Z", "a", n=n) for n in range(KINDS[KEY_REMOVAL].per_signer)]
    held = MESH.roster(*honest, *flood)
    kinds = [entry.kind for entry in held.entries.values()]
    for kind in (RECOVERY_KEY, KEY_REMOVAL):
        assert kinds.count(kind) == KINDS[kind].total
    assert outcome_of(held) == ("acpqr", "K")


def test_the_two_newest_copies_of_each_signer_are_kept():
    held = MESH.roster(A, signer_copy("f"), *(signer_copy("a", n) for n in (3, 1, 4, 2)))
    kept = {(copy.ed25519, copy.counter) for copy in held.bodies(SignerCopy)}
    assert kept == {(key("f"), 1), (key("a"), 3), (key("a"), 4)}
