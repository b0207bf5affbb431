"""The resolver's rules for recovery keys.

Members have lower-case names, and recovery keys upper-case ones.
Each case is resolved in several orders of arrival."""

from keel.mesh.membership import dsse, record_builder
from keel.mesh.membership.record_builder import Right
from tests.cases import cases
from tests.factories_mesh import at, key, nonce, pair, wg
from tests.membership.recovery_kit import (
    FILE,
    MESH,
    hands_over,
    key_removal,
    names_key,
    outcome,
    with_lower_hash,
)

admits, removes, vote = MESH.admission, MESH.removal, MESH.vote
A, B, C = (admits("f", name, minutes=minute) for minute, name in enumerate("abc", 1))
ABC = [A, B, C]
X = admits("a", "x", minutes=9)
Y = admits("x", "y", minutes=10)
K = names_key("f", "K")
F_REPLACED = [K, key_removal("b", "K", "f", standing=[*ABC, K])]
F_LEFT = removes("f", "f", standing=ABC)
F_VOTED_OUT = [vote(voter, "f", ABC, standing=ABC) for voter in "abc"]

PUPPETS = [admits("c", "p", minutes=-9), admits("c", "q", minutes=-9)]
OUTVOTE = [
    vote(voter, victim, {C, *PUPPETS, admission}, standing=[C])
    for voter in "cpq"
    for victim, admission in (("f", C), ("a", A), ("b", B))
]


@cases(
    "raws, expected",
    {
        "any-member": ([K, key_removal("c", "K", "a")], "bcf"),
        "the-founder": (F_REPLACED, "abc"),
        "listed-admissions-stand": ([K, X, key_removal("c", "K", "a", standing=[X])], "bcfx"),
        "other-admissions-fall": ([K, X, key_removal("c", "K", "a")], "bcf"),
        "before-the-founder's-own-removal": ([*F_REPLACED, removes("f", "b")], "abc"),
        "its-author-was-removed-later": ([*F_REPLACED, key_removal("c", "K", "b")], "ac"),
        "not-an-unknown-key": ([K, key_removal("c", "Z", "a")], "abcf"),
        "not-a-key-that-a-junior-named": (
            [K, names_key("c", "Z"), names_key("c", "Z", after="K"), key_removal("c", "Z", "a")],
            "abcf",
        ),
    },
)
def test_the_recovery_key_removes(raws, expected):
    assert outcome(*ABC, *raws) == (expected, "K")


def test_a_removal_stays_valid_when_its_key_is_replaced():
    assert outcome(*ABC, *F_REPLACED, hands_over("c", "K", "L")) == ("abc", "L")


def test_a_member_and_its_own_keys_outvote_the_others_only_without_a_recovery_key():
    assert outcome(*ABC, *PUPPETS, *OUTVOTE) == ("cpq", None)
    assert outcome(*ABC, *PUPPETS, *OUTVOTE, K) == ("abcfpq", "K")


@cases("history, expected", {"founder-alive": ([K], "abcfpq"), "replaced": (F_REPLACED, "abcpq")})
def test_a_member_gains_nothing_by_settling_its_votes_in_keys_of_its_own(history, expected):
    own = [
        names_key(author, "Z", after=after, settled=OUTVOTE)
        for author in "cp"
        for after in (None, "K")
    ]
    removals = [key_removal("c", "Z", victim, standing=[C]) for victim in "fab"]
    assert outcome(*ABC, *history, *PUPPETS, *OUTVOTE, *own, *removals) == (expected, "K")


def test_the_right_of_a_removed_admitter_does_not_pass_on():
    again = [admits("c", "a"), removes("c", "a")]
    assert outcome(*ABC, F_LEFT, *again) == ("bc", None)
    assert outcome(*ABC, *F_REPLACED, *again) == ("abc", "K")
    held = MESH.roster(*ABC, *F_REPLACED, again[0])
    assert record_builder.right_to_remove(held, key("c"), key("a")) is Right.NONE


def test_an_admitter_keeps_its_right():
    assert outcome(*ABC, X, *F_REPLACED, removes("a", "x")) == ("abc", "K")


def test_a_removed_member_cannot_undo_a_removal_by_admitting_its_subject_again():
    assert outcome(*ABC, X, *F_REPLACED, removes("a", "x"), admits("f", "x")) == ("abc", "K")


def test_settled_votes_and_removals_stay_valid():
    inherited = [admits("c", "b"), removes("c", "b")]
    settled = names_key("a", "K", settled=[*F_VOTED_OUT, inherited[1]])
    assert outcome(*ABC, *F_VOTED_OUT, *inherited, settled) == ("ac", "K")


def test_only_the_first_key_settles():
    second = names_key("f", "L", after="K", settled=F_VOTED_OUT)
    assert outcome(*ABC, K, *F_VOTED_OUT, second) == ("abcf", "L")


@cases(
    "history, senior",
    {
        "the-founder": ([], "f"),
        "the-first-admitted-once-the-founder-left": ([F_LEFT], "a"),
        "once-the-founder-was-voted-out": (F_VOTED_OUT, "a"),
        "once-the-founder-was-replaced": (F_REPLACED, "a"),
        "the-nearer-before-the-earlier": (
            [F_LEFT, admits("a", "x", minutes=-9), removes("a", "a", standing=[X]), X],
            "b",
        ),
        "not-a-backdated-key": ([F_LEFT, *PUPPETS], "a"),
    },
)
def test_only_the_senior_member_names_a_key(history, senior):
    held = MESH.roster(*ABC, *history)
    assert record_builder.senior_member(held) == key(senior)
    before, old = outcome(*ABC, *history)
    for author in {*before, "f"}:
        expected = "N" if author == senior else old
        assert outcome(*ABC, *history, built_key(held, author)) == (before, expected), author


def built_key(held, author, previous=None):
    envelope = record_builder.new_recovery_key(
        held,
        pair(author),
        previous and pair(previous),
        key=key("N"),
        sealing=wg("N"),
        recipient="N",
        seed=FILE,
        now=at(20),
    )
    return dsse.encode(envelope)


def test_any_member_names_a_key_with_the_previous_key():
    assert outcome(*ABC, K, built_key(MESH.roster(*ABC, K), "c", "K")) == ("abcf", "N")


def test_the_previous_key_wins_against_the_senior_member():
    handed_over = hands_over("c", "K", "L")
    by_senior = with_lower_hash(lambda n: names_key("f", "M", after="K", n=n), handed_over)
    assert outcome(*ABC, K, by_senior, handed_over) == ("abcf", "L")


def test_a_key_without_its_predecessor_does_not_count():
    assert outcome(*ABC, K, hands_over("c", "Z", "L"), names_key("f", "M", after="Z"))[1] == "K"


def test_the_chain_never_returns_to_an_earlier_key():
    assert outcome(*ABC, K, hands_over("c", "K", "L"), hands_over("c", "L", "K"))[1] == "L"


def test_the_key_outlives_the_member_that_named_it():
    held = MESH.roster(*ABC, K)
    left = record_builder.new_removal(held, pair("f"), key("f"), now=at(20), nonce=nonce())
    assert outcome(*ABC, K, dsse.encode(left)) == ("abc", "K")


def test_the_chain_survives_the_replacement_of_every_member():
    """Each senior member replaces a lost key, and is then removed with the new one."""
    raws = [*ABC, X, Y]
    previous = None
    for senior, name in zip("fabcx", "KLMNO", strict=True):
        raws.append(names_key(senior, name, after=previous))
        held = MESH.roster(*raws)
        removal = record_builder.new_key_removal(
            held, pair("y"), pair(name), key(senior), now=at(0)
        )
        raws.append(dsse.encode(removal))
        previous = name
    assert outcome(*raws) == ("y", "O")
