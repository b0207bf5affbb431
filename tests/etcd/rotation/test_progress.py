"""The progress line of `rotate-ca --follow` fits 80 columns and names what is awaited."""

import pytest

from keel.mesh.etcd.rotation import progress
from keel.mesh.etcd.rotation.phases import MemberProgress, RotationPhase, RotationStatus
from keel.results.outcome import Waiting


def waits(names):
    return tuple(Waiting(what="the rotation", waiting_for=name, why="a reason") for name in names)


def line(*, phase=RotationPhase.DISTRIBUTING, total=3, lagging=(), offline=(), programs=()):
    members = MemberProgress(total=total, lagging=waits(lagging), offline=frozenset(offline))
    waiting = members.lagging + waits(programs)
    return progress.line(RotationStatus(phase=phase, waiting=waiting, members=members))


@pytest.mark.parametrize(
    ("state", "expected"),
    [
        ({"lagging": "bc", "offline": "c"}, "1 of 3 members done, waiting for c (offline), b"),
        ({"programs": "bb"}, "3 of 3 members done, waiting for 2 programs on b"),
        ({"total": 0, "lagging": ["etcd's member list"]}, "waiting for etcd's member list"),
        ({}, "3 of 3 members done, starting the next step"),
        (
            {"total": 5, "lagging": ["frankfurt1", "frankfurt2", "frankfurt3"]},
            "2 of 5 members done, waiting for frankfurt1 and 2 more",
        ),
    ],
)
def test_it_says_what_is_done_and_what_is_awaited(state, expected):
    assert line(**state) == f"Distributing new root: {expected}"


@pytest.mark.parametrize("phase", progress.TITLES)
def test_an_offline_member_of_nine_is_named_within_80_columns(phase):
    names = [f"frankfurt{number}" for number in range(9)]
    text = line(phase=phase, total=9, lagging=names, offline=["frankfurt8"])
    assert "0 of 9 members done, waiting for frankfurt8 (offline)" in text
    assert len(text) < 80


def test_a_very_long_name_is_cut():
    text = line(lagging=["n" * 63])
    assert (len(text), text[-4:]) == (79, "n...")
