"""Through which member each key came into the mesh."""

from keel.mesh.membership.branches import heads
from keel.mesh.membership.records import ADMISSION
from tests.cases import cases
from tests.factories_mesh import Mesh, key

MESH = Mesh()


@cases(
    "admissions, trunk, expected",
    {
        "admitted by the founder": ("fa", "f", {"a": "a"}),
        "a line": ("fa ab bc", "f", {"a": "a", "b": "a", "c": "a"}),
        "two shortest chains": ("fa fb ac bc", "f", {"a": "a", "b": "b", "c": "ab"}),
        "a longer chain does not count": ("fa fb ab", "f", {"a": "a", "b": "b"}),
        "admitted by another of the trunk": ("fa ab bc", "fa", {"a": "a", "b": "b", "c": "b"}),
    },
)
def test_the_heads_of_each_key(admissions, trunk, expected):
    """The founder is f; `ab` means that a admitted b."""
    roster = MESH.roster(*(MESH.admission(by, who) for by, who in admissions.split()))
    admissions = [entry for entry in roster.entries.values() if entry.kind == ADMISSION]
    found = heads(roster.distance, admissions, trunk={key(name) for name in trunk})
    assert found == {key(name): set(map(key, names)) for name, names in expected.items()}
