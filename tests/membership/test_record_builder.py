"""The records that a node builds and signs from its roster."""

from keel.mesh.membership import dsse, record_builder, roster
from keel.mesh.membership.members import view
from keel.mesh.membership.record_builder import Right
from keel.mesh.membership.records import Removal
from tests.cases import cases
from tests.factories_mesh import Mesh, at, key, nonce, pair

MESH = Mesh()
A, B = MESH.admission("f", "a"), MESH.admission("f", "b")
X = MESH.admission("a", "x")
HELD = MESH.roster(A, B, X)
MUTUAL = [MESH.said("a", roots=["b"]), MESH.said("b", roots=["a"])]


def remove(held, by, who):
    return record_builder.new_removal(held, pair(by), key(who), now=at(8), nonce=nonce("r"))


def with_records(held, *made):
    merged = roster.merge(held, [dsse.encode(one) for one in made])
    assert merged.refused == {}
    return merged.roster


def live(held):
    names = {key(name): name for name in "fabcxyz"}
    return "".join(sorted(names[one.key] for one in view(held).members))


@cases(
    "by, who, right",
    {
        "oneself": ("a", "a", Right.SUBJECT),
        "admitter": ("a", "x", Right.ADMITTER),
        "mutual-roots": ("a", "b", Right.MUTUAL_ROOTS),
        "none": ("x", "b", Right.NONE),
        "the-admitters-admitter": ("f", "x", Right.NONE),
        "of-the-founder": ("a", "f", Right.NONE),
    },
)
def test_the_right_to_remove_depends_on_admission_and_mutual_trust(by, who, right):
    assert record_builder.right_to_remove(MESH.roster(A, B, X, *MUTUAL), key(by), key(who)) is right


@cases(
    "by, who, left",
    {
        "leave": ("a", "a", "bfx"),
        "admitter": ("f", "a", "bfx"),
        "mutual-roots": ("b", "a", "bfx"),
    },
)
def test_a_removal_counts_and_keeps_the_subjects_admissions_valid(by, who, left):
    held = MESH.roster(A, B, X, *MUTUAL)
    made = remove(held, by, who)
    assert live(with_records(held, made)) == left
    assert dsse.open_as(Removal, made, "removal", key(by)).standing == MESH.hashes(X)


def test_a_removal_keeps_the_subjects_own_valid_removals():
    counting, idle = MESH.removal("a", "x"), MESH.removal("a", "b")
    held = MESH.roster(A, B, X, counting, idle)
    made = remove(held, "f", "a")
    standing = dsse.open_as(Removal, made, "removal", key("f")).standing
    assert set(standing) == set(MESH.hashes(X, counting))
    assert live(with_records(held, made)) == "bf"
