"""Who succeeds whom under one name, and how a command names each of those machines."""

import pytest

from keel.mesh.membership import commands, succession
from keel.mesh.membership.members import view
from keel.values.record_types import replace
from tests.factories_mesh import Mesh, key, seal

MESH = Mesh()
OLD = MESH.admission("f", "a", minutes=1)
NEW = seal("admission", replace(MESH.admission_body("f", "x", minutes=2), name="a"), "f")
REMOVALS = {name: MESH.removal("f", name) for name in "ax"}


def test_a_name_that_one_machine_has_had_is_plain():
    for records in ((OLD,), (OLD, REMOVALS["a"])):
        assert commands.replace(view(MESH.roster(*records)), [key("a")]) == "keel mesh replace a"


def test_the_later_member_succeeds_the_earlier_one():
    seen = view(MESH.roster(OLD, NEW))
    old, new = (succession.of(seen, key(name)) for name in "ax")
    assert (old.predecessors, old.successors) == ((), (seen.by_key(key("x")),))
    assert (new.predecessors, new.successors) == ((key("a"),), ())
    assert new.namesakes == (seen.by_key(key("a")),)


def test_a_removed_machine_succeeds_no_member():
    kept = succession.of(view(MESH.roster(OLD, NEW, REMOVALS["x"])), key("a"))
    assert (kept.predecessors, kept.successors) == ((key("x"),), ())


@pytest.mark.parametrize("removed", ["", "a", "x", "ax"])
def test_a_command_keeps_its_meaning_whichever_machines_are_removed(removed):
    before = view(MESH.roster(OLD, NEW))
    roster = MESH.roster(OLD, NEW, *map(REMOVALS.get, removed))
    for machine in map(key, "ax"):
        command = commands.replace(before, [machine])
        assert commands.replace(view(roster), [machine]) == command
        assert succession.find(roster, view(roster), command.split()[-1]) == machine
