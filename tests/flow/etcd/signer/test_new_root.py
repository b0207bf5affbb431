"""The signer is gone for good, and nobody has a copy of its keys: another member makes a root."""

import pytest

from keel.errors import Refused
from tests.flow.commands import typed
from tests.flow.etcd.rotation.rotation_kit import issuer, trusted
from tests.flow.etcd.signer.move_and_replace_kit import (
    gone,
    obeyed,
    rounds,
    signers,
    signs_for_all,
)
from tests.flow.growing import grow, three_voters
from tests.flow.held import failed

REPLACE = "mesh etcd signer replace"


@pytest.fixture
def world(tmp_path):
    made = three_voters(tmp_path)
    gone(made)
    return made


def run(world, name, line):
    """Several commands, as they are printed."""
    for one in line.split(" && "):
        status, _, err = typed(world, name, one.removeprefix("keel "))
        assert status == 0, err
        world.settle()


def wanted(world):
    """What it prints is typed."""
    status, _, err = typed(world, "b", REPLACE)
    assert status == 3
    _, here, _, there, *_ = err[-1].split("`")
    run(world, "b", here)
    run(world, "c", there)
    rounds(world, "bc")


@pytest.mark.lives
def test_every_etcd_has_loaded_the_new_root_before_it_signs(world):
    wanted(world)
    status, out, _ = typed(world, "b", f"{REPLACE} --dry-run")
    assert (status, out.split()[:2]) == (0, ["make-root", "g2:"])
    assert signers(world, "bc") == []
    assert typed(world, "b", REPLACE)[:2] == (0, "this node signs now")
    world.kicks.clear()
    before = [(issuer(world, name), loaded(world, name)) for name in "bc"]
    assert before == [(1, 1), (1, 1)]
    world.tend("b")
    world.tend("c")
    assert [(issuer(world, name), loaded(world, name)) for name in "bc"] == [(1, 2), (1, 2)]
    assert [failed(world, name) for name in "bc"] == [[], []]
    signs_for_all(world, "b", "bc")
    assert [issuer(world, name) for name in "bc"] == [2, 2]
    status, _, err = typed(world, "b", "mesh etcd rotate-ca rollback")
    assert (status, err[0]) == (
        3,
        "keel: error: the old root's key is lost, and there is no way back to it",
    )
    assert typed(world, "b", "mesh etcd rotate-ca drop-old")[1].startswith("phase: dropping")
    rounds(world, "bc")
    assert typed(world, "b", "mesh etcd rotate-ca")[1].startswith("no rotation is open: root g2 si")
    assert [(trusted(world, name), loaded(world, name)) for name in "bc"] == [([2], 1), ([2], 1)]


def loaded(world, name):
    """How many roots its running etcd accepts."""
    return len(world.etcd.processes[name].accepts)


@pytest.mark.lives
def test_the_old_machine_does_no_harm_and_can_be_used_again(world):
    wanted(world)
    typed(world, "b", REPLACE)
    rounds(world, "bc", 4)
    world.boot("a")
    world.settle()
    rounds(world, "abc", 3)
    assert signers(world, "bc") == ["b"]
    assert "a" not in world.etcd.processes
    signs_for_all(world, "b", "bc")
    with pytest.raises(Refused) as refused:
        world.join("a", world.invite("b"))
    assert "`keel mesh leave`" in refused.value.remedy()
    world.leave("a")
    world.admit("a", "b")
    grow(world, *"abc")
    signs_for_all(world, "b", "abc")


def test_who_does_not_answer_or_has_heard_more_is_in_the_way(world):
    run(world, "b", "keel mesh remove --lost a --confirm a")
    run(world, "c", "keel mesh remove --lost a --confirm a")
    _, _, err = typed(world, "b", REPLACE)
    assert err[-1].startswith("keel: hint: on c `keel mesh remove")
    world.trust("c", "b")
    world.trust("b", "c")
    world.net.cut("b", "c")
    _, _, err = typed(world, "b", REPLACE)
    assert err[-1].startswith("keel: hint: bring back c, or remove it as well; then this again")
    world.net.heal()
    assert typed(world, "c", REPLACE)[0] == 0
    world.kicks.clear()
    _, _, err = typed(world, "b", REPLACE)
    assert err[0] == "keel: error: c has heard of a newer signer than this node"
    world.tend("b")  # its operator trusts c
    assert [obeyed(world, name) for name in "bc"] == ["c", "c"]
