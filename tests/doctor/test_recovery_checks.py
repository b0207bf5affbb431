"""A member of keel 0.2 may copy snapshots without announcing it."""

from types import SimpleNamespace

from keel.mesh.doctor.recovery_checks import copies_elsewhere


def test_a_member_that_announces_nothing_may_copy():
    check = copies_elsewhere([SimpleNamespace(display="b", speaks=lambda kind: False)])
    assert (check.result, check.detail) == ("unknown", "keel on b is too old to announce copies")
