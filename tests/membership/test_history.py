"""The history of joins and removals, derived from the signed records."""

from keel.mesh.membership.members import view
from keel.mesh.monitoring.alerting.command_log import events
from tests.factories_mesh import Mesh

MESH = Mesh()
A, B, C = (MESH.admission("f", name, minutes=n) for n, name in enumerate("abc", 1))


def told(*raws):
    roster = MESH.roster(*raws)
    return [(one.node, one.command, one.text) for one in events(roster, view(roster))]


def test_joins_and_removals_are_listed_in_order_with_the_command_and_its_node():
    records = (
        MESH.removal("c", "c", n=6),
        MESH.vote("a", "b", [A, B, C], n=5),
        MESH.removal("f", "a", standing=[], n=7),
        *(A, B, C, MESH.said("a")),
    )
    assert told(*records) == [
        ("f", "keel mesh create", "f created the mesh"),
        ("f", "keel mesh invite", "a joined"),
        ("f", "keel mesh invite", "b joined"),
        ("f", "keel mesh invite", "c joined"),
        ("a", "keel mesh remove b", "a voted to remove b"),
        ("c", "keel mesh leave", "c left"),
        ("f", "keel mesh remove a", "a was removed"),
    ]


def test_a_removal_that_does_not_count_is_marked_as_such():
    assert told(A, B, MESH.removal("a", "b", n=9))[-1] == (
        "a",
        "keel mesh remove b",
        "no effect: a was not allowed to remove b",
    )
