"""Which keys are members, with a named case for each rule about removals and votes."""

from keel.mesh.membership import roster
from keel.mesh.membership.members import chain, view
from keel.mesh.membership.resolver import resolve
from tests.cases import cases
from tests.factories_mesh import Mesh, key

MESH = Mesh()
admits, removes, vote = MESH.admission, MESH.removal, MESH.vote
A, B, C, D = (admits("f", name) for name in "abcd")
X = admits("a", "x")
Y = admits("x", "y")
NAMES = {key(name): name for name in "fabcdxyzs"}


def live(*raws):
    """The names of the live members, in order."""
    return "".join(sorted(NAMES[one.key] for one in view(MESH.roster(*raws)).members))


A_REMOVES_X = removes("a", "x")
BY_F = removes("f", "a")
FARTHER = [B, *(admits(*pair) for pair in ("bc", "cd", "dy"))]
"""Another chain of admissions to y, longer than the chain through a and x."""
A_AND_B = removes("a", "b", mutual=True), removes("b", "a", mutual=True)


@cases(
    "raws, expected",
    {
        "the-founder-alone": ([], "f"),
        "a-chain": ([A, X, Y], "afxy"),
        "a-chain-with-a-hole": ([A, Y], "af"),
        "a-circle": ([admits("x", "z"), admits("z", "x")], "f"),
        "removed-by-the-admitter": ([A, removes("f", "a")], "f"),
        "removed-by-itself": ([A, removes("a", "a")], "f"),
        "the-founder-left": ([A, removes("f", "f", standing=[A])], "a"),
        "the-founder-left-and-lists-nobody": ([A, removes("f", "f")], ""),
        "removed-by-mutual-roots": ([A, B, removes("a", "b", mutual=True)], "af"),
        "no-right": ([A, B, removes("a", "b")], "abf"),
        "the-admitters-admitter-has-none": ([A, X, removes("f", "x")], "afx"),
        "the-founder-has-no-admitter": ([A, removes("a", "f")], "af"),
        "one-sided-roots": (
            [A, B, MESH.said("a", roots=["b"]), MESH.said("b"), removes("a", "b")],
            "abf",
        ),
        "its-admissions-fall-unlisted": ([A, X, removes("f", "a")], "f"),
        "listed-ones-stand": ([A, X, Y, removes("f", "a", standing=[X])], "fxy"),
        "a-backdated-admission": (
            [A, X, admits("a", "z"), removes("f", "a", standing=[X])],
            "fx",
        ),
        "lists-are-united": (
            [
                A,
                X,
                admits("a", "z"),
                removes("f", "a", standing=[X]),
                removes("f", "a", standing=[admits("a", "z")], n=1),
            ],
            "fxz",
        ),
        "a-listed-removal-by-a-removed-signer": (
            [A, X, A_REMOVES_X, removes("f", "a", standing=[X, A_REMOVES_X])],
            "f",
        ),
        "an-unlisted-one-is-void": ([A, X, A_REMOVES_X, removes("f", "a", standing=[X])], "fx"),
        "who-leaves-lists-its-own-removals": (
            [A, X, removes("a", "a", standing=[X, A_REMOVES_X]), A_REMOVES_X],
            "f",
        ),
        "the-other-admitter-when-the-nearest-is-gone": (
            [A, X, admits("b", "x"), B, removes("f", "a"), removes("b", "x")],
            "bf",
        ),
        "not-the-farther-admitter": ([A, X, Y, admits("a", "y"), removes("x", "y")], "afxy"),
        "the-nearer-admitter": ([A, X, Y, admits("a", "y"), removes("a", "y")], "afx"),
        "admitting-again-gives-no-right": ([A, B, admits("b", "a"), removes("b", "a")], "abf"),
        "admitting-the-founder-gives-no-right": ([A, admits("a", "f"), removes("a", "f")], "af"),
        "live-while-any-admission-stands": (
            [A, X, B, admits("b", "x"), removes("f", "a")],
            "bfx",
        ),
        "once-removed-never-live-again": (
            [A, removes("f", "a"), B, admits("b", "a", n=1)],
            "bf",
        ),
        "a-signer-whose-chain-fell-has-no-say": (
            [A, X, Y, admits("f", "y"), removes("f", "a"), removes("x", "y")],
            "fy",
        ),
        "nor-by-mutual-roots": (
            [A, X, Y, admits("f", "y"), BY_F, removes("x", "y", mutual=True)],
            "fy",
        ),
        "nor-has-a-stranger": ([A, B, removes("s", "b", mutual=True)], "abf"),
        "a-nearer-admitter-whose-chain-fell-stands-in-nobodys-way": (
            [A, X, Y, *FARTHER, BY_F, removes("d", "y")],
            "bcdf",
        ),
        "one-whose-chain-stands-does": ([A, X, Y, *FARTHER, removes("d", "y")], "abcdfxy"),
        "a-strangers-admission-gives-no-right-and-takes-none": (
            [A, admits("s", "a"), removes("s", "a"), removes("f", "a")],
            "f",
        ),
        "of-mutual-removals-the-nearer-ones": (
            [A, X, removes("x", "a", mutual=True), removes("a", "x")],
            "af",
        ),
        "nobody-outruns-the-founder": (
            [A, removes("f", "a"), removes("a", "f", mutual=True)],
            "f",
        ),
    },
)
def test_admissions_and_removals_determine_the_live_members(raws, expected):
    assert live(*raws) == expected


def test_of_mutual_removals_at_one_distance_the_lower_hash_counts():
    lower, upper = sorted(A_AND_B, key=MESH.hashes)
    winner = "a" if lower == A_AND_B[0] else "b"
    assert live(A, B, lower, upper) == live(A, B, upper, lower) == "".join(sorted(winner + "f"))


def test_a_removal_counts_if_a_removal_that_is_evaluated_later_lists_it():
    """b removes a and lists a's removal of x, which would be void by the order of hashes."""
    by_f = removes("f", "a", standing=[X])
    by_b = removes("b", "a", standing=[X, A_REMOVES_X], mutual=True)
    assert live(A, B, X, A_REMOVES_X, by_f, by_b) == "bf"


def test_dropping_a_trust_root_later_does_not_undo_a_removal():
    removal = removes("a", "b", mutual=True)
    newer = MESH.said("b", counter=9)
    assert live(A, B, removal, newer) == "af"


def test_a_backdated_removal_is_void_if_a_nearer_member_removed_its_signer():
    removals = [removes("a", "x", n=n) for n in range(8)]
    assert live(A, X, removes("f", "a", standing=[X]), *removals) == "fx"


ALL = [A, B, C, D]


@cases(
    "cast, expected",
    {
        "two-of-five": ([vote(n, "d", ALL) for n in "ab"], "abcdf"),
        "three-of-five": ([vote(n, "d", ALL) for n in "abc"], "abcf"),
        "one-voter-counts-once": (
            [vote("a", "d", ALL), *(vote("b", "d", ALL, n=n) for n in range(3))],
            "abcdf",
        ),
        "the-union-of-electorates": (
            [vote("a", "d", [A, C, D]), *(vote(n, "d", ALL) for n in "bc")],
            "abcf",
        ),
        "a-small-electorate-does-not-shrink-the-others": (
            [vote("a", "d", [A, B, D]), vote("b", "d", [A, B, C, D])],
            "abcdf",
        ),
        "a-union-too-large-for-all-voters": (
            [vote("a", "d", [A, B, D]), vote("c", "d", [A, C, D])],
            "abcdf",
        ),
        "the-voter-is-not-in-it": (
            [vote("a", "d", [B, C, D]), *(vote(n, "d", [B, C, D]) for n in "bc")],
            "abcdf",
        ),
        "the-subject-is-not-in-it": ([vote(n, "d", [A, B, C]) for n in "abc"], "abcdf"),
        "an-admission-nobody-knows": ([vote(n, "d", [*ALL, X]) for n in "abc"], "abcdf"),
    },
)
def test_a_member_is_removed_by_the_votes_of_a_majority(cast, expected):
    assert live(*ALL, *cast) == expected


def test_an_electorate_that_lacks_a_members_chain_is_invalid():
    z = admits("x", "z")
    without_x = [vote(name, "d", [A, D, Y, z]) for name in "ayz"]
    assert live(A, D, X, Y, z, *without_x) == "adfxyz"


def test_keys_admitted_by_a_removed_member_cannot_outvote_a_member():
    friends = [admits("a", name) for name in "xyz"]
    cast = [vote(name, "b", [A, B, *friends]) for name in "axyz"]
    assert live(A, B, *friends, *cast) == "afxyz"
    assert live(A, B, *friends, *cast, removes("f", "a")) == "bf"


def test_a_founder_that_was_voted_out_does_not_remove_the_majority():
    cast = [vote(name, "f", [A, B, C], standing=[A, B, C]) for name in "abc"]
    backdated = [removes("f", name) for name in "abc"]
    assert live(A, B, C, *cast, *backdated) == "abc"


def test_a_tally_counts_the_voters_and_the_electorate():
    cast = [vote(name, "d", ALL) for name in "ab"]
    tally = resolve(MESH.roster(*ALL, *cast)).tallies[key("d")]
    assert (tally.voters, tally.electorate, tally.counts) == (2, 5, False)
    assert tally.votes == frozenset(MESH.hashes(*cast))


def test_records_listed_only_by_an_insufficient_vote_are_not_kept_valid():
    """d admitted z. The votes that removed d do not list z; only b's insufficient vote does."""
    z = admits("d", "z")
    small = [vote(name, "d", [A, C, D]) for name in "ac"] + [vote("f", "d", [A, C, D])]
    alone = vote("b", "d", [*ALL, X, Y, z], standing=[z])
    found = view(MESH.roster(*ALL, X, Y, z, *small, alone))
    assert set(found.removed[key("d")]) == set(MESH.hashes(*small))
    assert found.by_key(key("z")) is None


@cases(
    "raws, signer",
    {
        "not of one whose chain fell": ([A, X, Y, *FARTHER, BY_F], "d"),
        "not one that fell with its signer": (
            [A, X, Y, admits("a", "y"), removes("f", "a", standing=[X])],
            "x",
        ),
    },
)
def test_a_member_is_described_by_an_admission_that_is_still_valid(raws, signer):
    assert view(MESH.roster(*raws)).by_key(key("y")).admission.admitted_by == key(signer)


def test_a_second_admission_of_the_founder_is_not_part_of_its_chain():
    held = MESH.roster(A, admits("a", "f"))
    assert list(chain(held, key("f"))) == [MESH.genesis_raw]


@cases(
    "who, expected",
    {
        "founder": ("f", []),
        "admitted-by-the-founder": ("a", [A]),
        "through-a-removed-member-that-is-listed": ("y", [A, X, Y]),
    },
)
def test_a_chain_proves_a_member(who, expected):
    left = [] if who == "a" else [removes("a", "a", standing=[X])]
    held = MESH.roster(A, B, X, Y, *left)
    proof = chain(held, key(who))
    assert list(proof) == [MESH.genesis_raw, *expected]
    alone = roster.merge(roster.from_genesis(proof[0], MESH.id), proof[1:]).roster
    assert view(alone).by_key(key(who)) is not None
