"""Merging rosters, and their bounds."""

from keel.mesh.membership import dsse, roster
from keel.mesh.membership.members import view
from keel.mesh.membership.records import KINDS, MAX_CRL_BYTES, MAX_LISTED, UNKNOWN
from keel.mesh.membership.roster import MAX_BATCH, MAX_KIND_BYTES
from keel.results.errors import Refused
from keel.values.record_types import replace
from keel.values.types import RecordHash
from tests.cases import cases
from tests.factories_mesh import Mesh, envelope_of, forged, genesis, key, seal
from tests.raises import raises

MESH = Mesh()
A, B = MESH.admission("f", "a"), MESH.admission("f", "b")
X = MESH.admission("a", "x")
ALL = (A, B, X, MESH.said("a"), MESH.said("b"))


def kept(found, kind):
    return {one.raw for one in found.entries.values() if one.kind == kind}


FOREIGN = Mesh(genesis("g"))


@cases(
    "sent",
    {
        "empty": [],
        "short": [A],
        "older": [MESH.said("a", counter=1)],
        "foreign": [FOREIGN.genesis_raw, FOREIGN.admission("g", "z")],
        "foreign-removal": [FOREIGN.removal("g", "a")],
        "forged-removal": [forged(MESH.removal("f", "a"))],
        "wrongly-signed": [seal("removal", MESH.removal_body("f", "a"), "x")],
        "removal-by-a-stranger": [MESH.removal("z", "a")],
        "removal-without-a-right": [MESH.removal("x", "a")],
        "garbage": [b"", b"{}", b"\xff"],
    },
)
def test_merging_incomplete_or_invalid_records_removes_nothing(sent):
    ours = MESH.roster(*ALL, MESH.said("a", counter=2))
    after = roster.merge(ours, sent).roster
    assert view(after) == view(ours)
    assert set(ours.raws.values()) <= set(after.raws.values())


def test_each_invalid_record_is_reported_and_the_valid_ones_are_merged():
    merged = roster.merge(
        MESH.empty, [b"", forged(A), FOREIGN.admission("g", "z"), B, MESH.genesis_raw]
    )
    rules = [getattr(why, "rule", why.code) for why in merged.refused.values()]
    assert rules == ["bad-value", "bad-signature", "foreign-mesh"]
    assert merged.added == MESH.hashes(B)


def test_known_records_leave_the_roster_unchanged():
    ours = MESH.roster(A)
    assert roster.merge(ours, [A, MESH.genesis_raw]).roster is ours


def test_one_record_in_two_envelopes_is_kept_once():
    """The signed content identifies a record. These envelopes differ in the signatures' order."""
    made = MESH.holder("a")
    envelope = envelope_of(made)
    turned = dsse.encode(replace(envelope, signatures=envelope.signatures[::-1]))
    ours = MESH.roster(A, made)
    assert roster.merge(ours, [turned]).roster is ours


def test_the_genesis_is_pinned_by_the_mesh_id():
    assert roster.from_genesis(MESH.genesis_raw, MESH.id) == MESH.empty
    with raises(Refused, "foreign-genesis"):
        roster.from_genesis(FOREIGN.genesis_raw, MESH.id)


def test_a_record_counts_only_after_the_admissions_that_lead_to_its_signer():
    said = MESH.said("x")
    strangers = roster.merge(MESH.empty, [said, X])
    assert (strangers.roster, strangers.refused) == (MESH.empty, {})
    merged = roster.merge(strangers.roster, [said, X, A])
    assert set(merged.added) == set(MESH.hashes(A, X, said))


def test_of_a_members_self_records_the_highest_counter_stays():
    ours = MESH.roster(A, *(MESH.said("a", counter=n) for n in (2, 3, 1)))
    assert kept(ours, "self") == {MESH.said("a", counter=3)}


def test_two_self_records_of_one_counter_are_both_kept_as_proof_and_no_more():
    clones = [MESH.said("a", roots=[name]) for name in "bcdx"]
    lowest = sorted(clones, key=lambda raw: MESH.hashes(raw))[:2]
    assert kept(MESH.roster(A, *clones), "self") == set(lowest)


def test_only_the_newest_crls_and_signer_statements_are_kept():
    crls = [MESH.crl("a", number=n) for n in range(6)]
    holders = [MESH.holder("a", epoch=n) for n in range(6)]
    ours = MESH.roster(A, *crls, *holders)
    assert (kept(ours, "crl"), kept(ours, "holder")) == (set(crls[2:]), set(holders[2:]))


def test_numbers_alone_order_revocation_lists():
    """After a rollback from a new root, the old root signs the next CRL."""
    old = [MESH.crl("a", generation=2, number=1 + n) for n in range(6)]
    new = MESH.crl("a", generation=1, number=100)
    assert new in kept(MESH.roster(A, *old, new), "crl")


def unknown(who, n):
    return seal("new", MESH.removal_body(who, "x", n=n), who)


def test_unknown_kinds_are_passed_on_unread():
    ours = MESH.roster(A, unknown("a", 0))
    assert unknown("a", 0) in roster.missing(ours, ())
    assert view(ours) == view(MESH.roster(A))


def test_a_copy_with_a_bad_root_signature_does_not_displace_a_record_of_an_unknown_kind():
    good = envelope_of(unknown("a", 0))
    copies = [
        dsse.encode(dsse.with_signature(good, "root:" + "ab" * 32, value)) for value in (b"0", b"1")
    ]
    assert kept(MESH.roster(A, *copies), "new") == set(copies)


@cases(
    "made, limit",
    {
        "unknown-of-one-signer": (
            [unknown("a", n) for n in range(UNKNOWN.per_signer + 3)],
            UNKNOWN.per_signer,
        ),
        "removals-of-one-signer": (
            [MESH.removal("a", f"n{n}") for n in range(KINDS["removal"].per_signer + 2)],
            KINDS["removal"].per_signer,
        ),
    },
)
def test_records_per_signer_are_limited_independently_of_their_order(made, limit):
    forward, backward = MESH.roster(A, *made), MESH.roster(*reversed(made), A)
    assert len(forward.entries) == limit + 1
    assert forward == backward
    assert roster.merge(forward, made).roster == forward


def test_admissions_per_signer_are_limited():
    limit = KINDS["admission"].per_signer
    many = [MESH.admission("a", "x", n=n) for n in range(limit + 5)]
    ours = MESH.roster(A, *many)
    assert len(ours.entries) == limit + 1
    assert roster.merge(ours, many).roster == ours


def test_records_that_depend_on_a_dropped_admission_are_dropped_too():
    limit = KINDS["admission"].per_signer
    many = sorted(
        (MESH.admission("a", f"n{n}") for n in range(limit + 1)), key=lambda raw: MESH.hashes(raw)
    )
    last = MESH.entry(many[-1])
    name = getattr(last.body, "name", "")
    child = MESH.admission(name, "y")
    ours = MESH.roster(A, *many, child)
    assert last.record not in ours.entries
    assert MESH.hashes(child)[0] not in ours.entries


def test_the_total_size_of_each_kind_is_limited():
    """Each CRL has 48 KiB of DER and 64 KiB as sent, so those of 64 signers do not all fit."""
    names = [f"n{n}" for n in range(KINDS["crl"].total)]
    admitted = [MESH.admission("f", name) for name in names]
    body = MESH.crl_body("f")
    large = [
        seal("crl", replace(body, ed25519=key(name), number=n, der=bytes(MAX_CRL_BYTES)), name)
        for name in names
        for n in range(3)
    ]
    ours = MESH.roster(*admitted, *large)
    size = sum(len(raw) for raw in kept(ours, "crl"))
    assert MAX_KIND_BYTES - 100_000 < size <= MAX_KIND_BYTES


def _fillers(kind):
    """Large records by b, more than the roster keeps of their kind."""
    hashes = tuple(RecordHash(f"{n:064x}") for n in range(MAX_LISTED))
    body = MESH.entry(MESH.removal("b", "n") if kind == "removal" else MESH.vote("b", "n", [])).body
    made = [
        seal(kind, replace(body, subject=key(f"n{n}"), standing=hashes), "b") for n in range(60)
    ]
    assert sum(map(len, made)) > MAX_KIND_BYTES
    return made


Y = MESH.admission("x", "y")
BY_ADMITTER = MESH.removal("x", "y")
BY_VOTES = tuple(MESH.vote(by, "y", [A, B, X, Y]) for by in "fax")


@cases(
    "kind, evidence",
    {
        "removals, and a removal": ("removal", (BY_ADMITTER,)),
        "votes, and votes that suffice": ("vote", BY_VOTES),
    },
)
def test_a_flood_of_records_from_a_nearer_member_does_not_undo_a_removal(kind, evidence):
    ours = MESH.roster(A, B, X, Y, *evidence)
    assert key("y") in view(ours).removed
    flooded = roster.merge(ours, _fillers(kind)).roster
    assert key("y") in view(flooded).removed
    again = MESH.roster(A, B, X, Y, *_fillers(kind), *evidence)
    assert roster.digest(again) == roster.digest(flooded)


def test_the_size_of_a_batch_is_limited():
    garbage = [b"%d" % n for n in range(MAX_BATCH + 5)]
    merged = roster.merge(MESH.empty, [*garbage, A])
    assert "too many" in list(merged.refused.values())[-1].summary()
    assert (len(merged.refused), merged.added) == (MAX_BATCH + 1, ())


def test_every_prefix_of_the_sent_records_can_be_merged():
    ours = MESH.roster(*ALL, MESH.removal("a", "x"), MESH.vote("b", "x", [A, B, X]))
    sent = roster.missing(ours, ())
    for count in range(len(sent) + 1):
        assert len(roster.merge(MESH.empty, sent[:count]).added) == count
    assert [dsse.kind_of(envelope_of(raw)) for raw in sent] == [
        *["admission"] * 3,
        "removal",
        *["self"] * 2,
        "vote",
    ]


def test_the_digest_distinguishes_meshes_and_rosters():
    digests = {
        roster.digest(one) for one in (MESH.empty, FOREIGN.empty, MESH.roster(A), MESH.roster(*ALL))
    }
    assert len(digests) == 4
    assert roster.digest(MESH.roster(*ALL)) == roster.digest(MESH.roster(*reversed(ALL)))
