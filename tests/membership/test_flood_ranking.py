"""A member that floods the roster through keys that it admitted displaces only its own records."""

import random
from functools import cache
from itertools import pairwise

from keel.mesh.membership import roster
from keel.mesh.membership.flood_ranking import MAX_DEPTH
from keel.mesh.membership.members import view
from keel.mesh.membership.records import KINDS, MAX_LISTED
from keel.values.record_types import replace
from keel.values.types import RecordHash
from tests.cases import cases
from tests.factories_mesh import Mesh, key, seal

MESH = Mesh()

# The founder f admitted a and b. a is stolen, and admits puppets. The other branch is b, x, y, z.
A, B = MESH.admission("f", "a"), MESH.admission("f", "b")
X, Y, Z = MESH.admission("b", "x"), MESH.admission("x", "y"), MESH.admission("y", "z")
HONEST = (A, B, X, Y, Z)
PUPPETS = tuple(f"p{number}" for number in range(8))
PUPPETS_IN = tuple(MESH.admission("a", puppet) for puppet in PUPPETS)

REMOVAL_OF_Z = (MESH.removal("y", "z"),)
VOTES_AGAINST_Z = tuple(MESH.vote(voter, "z", HONEST) for voter in "fbxy")


@cache
def many(kind):
    """More records by the puppets than a roster keeps, and each puppet within its own limit."""
    make = {
        "admission": MESH.admission,
        "removal": MESH.removal,
        "vote": lambda by, subject: MESH.vote(by, subject, [A]),
    }[kind]
    each = KINDS[kind].total // len(PUPPETS) + 1
    return tuple(make(puppet, f"{puppet}-{n}") for puppet in PUPPETS for n in range(each))


@cache
def large():
    """Fewer removals than a roster keeps, but more bytes."""
    hashes = tuple(RecordHash(f"{n:064x}") for n in range(MAX_LISTED))
    return tuple(
        seal("removal", replace(MESH.removal_body(puppet, "n", n=n), standing=hashes), puppet)
        for puppet in PUPPETS
        for n in range(6)
    )


@cases(
    "evidence, flood",
    {
        "many removals": (REMOVAL_OF_Z, lambda: many("removal")),
        "large removals": (REMOVAL_OF_Z, large),
        "many votes": (VOTES_AGAINST_Z, lambda: many("vote")),
    },
)
def test_a_flood_brings_no_removed_member_back(evidence, flood):
    before = MESH.roster(*HONEST, *PUPPETS_IN, *evidence)
    assert key("z") in view(before).removed
    after = roster.merge(before, flood()).roster
    assert not set(flood()) <= set(after.raws.values())
    assert key("z") in view(after).removed


def test_a_flood_of_admissions_displaces_no_member_of_another_branch():
    flooded = MESH.roster(*HONEST, *PUPPETS_IN, *many("admission"))
    assert len(flooded.entries) == KINDS["admission"].total
    assert set(HONEST) <= set(flooded.raws.values())


def test_a_node_can_join_after_the_flooder_was_removed():
    """The flooder's records stay in the roster, and still count towards its limit."""
    flooded = MESH.roster(*HONEST, *PUPPETS_IN, *many("admission"), MESH.removal("f", "a"))
    after = roster.merge(flooded, [MESH.admission("z", "new")]).roster
    assert view(after).by_key(key("new"))


def test_a_member_that_the_flooder_admits_again_stays_in_its_own_branch():
    again = MESH.admission("a", "x")
    flooded = MESH.roster(*HONEST, again, *PUPPETS_IN, *REMOVAL_OF_Z, *many("removal"))
    assert key("z") in view(flooded).removed


def test_keys_beyond_the_depth_are_charged_to_the_branch_above_them():
    def chain(prefix, length):
        names = ["f", *(f"{prefix}{depth}" for depth in range(1, length + 1))]
        return [MESH.admission(by, subject) for by, subject in pairwise(names)]

    puppets_in = [MESH.admission(f"bad{MAX_DEPTH}", puppet) for puppet in PUPPETS]
    admissions = [*chain("good", MAX_DEPTH + 2), *chain("bad", MAX_DEPTH), *puppets_in]
    honest = MESH.removal(f"good{MAX_DEPTH + 2}", "n")
    assert honest in MESH.roster(*admissions, honest, *many("removal")).raws.values()


def test_the_order_of_arrival_does_not_change_what_is_kept():
    ground = MESH.roster(*HONEST, *PUPPETS_IN)
    records = [*REMOVAL_OF_Z, *many("removal")]
    at_once = roster.merge(ground, records).roster
    random.Random(0).shuffle(records)
    in_parts = ground
    for start in range(0, len(records), 200):
        in_parts = roster.merge(in_parts, records[start : start + 200]).roster
    assert roster.digest(in_parts) == roster.digest(at_once)
