"""The signer is permanently lost, and no copy of its keys exists. Another member creates a root."""

import pytest

from keel.results.errors import Refused
from tests.earlier_release import vote_out
from tests.flow.commands import typed
from tests.flow.etcd.rotation.rotation_kit import issuer, trusted
from tests.flow.etcd.signer.move_and_replace_kit import (
    gone,
    obeyed,
    rounds,
    signers,
    signs_for_all,
)
from tests.flow.growing import five_voters, grow, the_cluster, three_voters
from tests.flow.held import failed

REPLACE = "mesh etcd signer replace"


@pytest.fixture
def world(tmp_path):
    made = three_voters(tmp_path, has_key=False)
    gone(made)
    return made


def run(world, name, line):
    status, _, err = typed(world, name, line.removeprefix("keel "))
    assert status == 0, err
    world.settle()


def wanted(world, survivors="bc"):
    """The signer is removed, and the other members trust b."""
    vote_out(world, "a", survivors)
    for name in survivors.replace("b", ""):
        run(world, name, "mesh trust add --root b")
    rounds(world, survivors)


@pytest.mark.simulated_hours
def test_every_etcd_loads_the_new_root_before_that_root_signs(world):
    wanted(world)
    world.etcd.lead("c")  # The leader restarts last.
    status, out, _ = typed(world, "b", f"{REPLACE} --dry-run")
    assert (status, out.splitlines()[1]) == (0, "  - create root g2, and make this node the signer")
    assert signers(world, "bc") == []
    assert typed(world, "b", REPLACE)[:2] == (
        0,
        "Made this node the signer, and started to distribute a new root certificate.",
    )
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
        "keel: error: cannot roll back: the old root's key is lost",
    )
    assert typed(world, "b", "mesh etcd rotate-ca drop-old")[1].startswith("phase: dropping")
    rounds(world, "bc")
    out = typed(world, "b", "mesh etcd rotate-ca")[1]
    assert out.startswith("No rotation is in progress. Root g2 signs all certificates.\n")
    assert [(trusted(world, name), loaded(world, name)) for name in "bc"] == [([2], 1), ([2], 1)]


def loaded(world, name):
    """How many roots its running etcd accepts."""
    return len(world.etcd.processes[name].accepts)


@pytest.mark.simulated_hours
def test_the_old_signer_that_returns_runs_no_etcd_and_can_join_again(world):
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


def test_a_member_that_is_untrusting_offline_or_ahead_prevents_a_new_root(world):
    vote_out(world, "a", "bc")
    _, _, err = typed(world, "b", REPLACE)
    assert err[-1].endswith("run `keel mesh trust add --root b` on c, and try again")
    world.trust("c", "b")
    world.trust("b", "c")
    world.net.cut("b", "c")
    _, _, err = typed(world, "b", REPLACE)
    assert "must be online and trust this node" in err[0]
    world.net.heal()
    assert typed(world, "c", REPLACE)[0] == 0
    world.kicks.clear()
    _, _, err = typed(world, "b", REPLACE)
    assert err[0] == (
        "keel: error: c knows of a change of the signer or of the root certificate that this node"
        " has not accepted"
    )
    world.tend("b")  # c is a trust root of b
    assert [obeyed(world, name) for name in "bc"] == ["c", "c"]


def dies_while_it_replaces_the_root(world, survivors):
    """The members know the dead signer's new root, but have no certificates of that root."""
    world.net.partition("a", survivors)
    assert typed(world, "a", "mesh etcd replace-ca-now --confirm a")[0] == 0
    world.net.heal()
    for name in survivors:
        world.sync(name)
    gone(world)
    rounds(world, survivors)
    assert {(*trusted(world, name), issuer(world, name)) for name in survivors} == {(2, 1)}
    wanted(world, survivors)


@pytest.mark.simulated_hours
@pytest.mark.parametrize(("mesh", "survivors"), [(three_voters, "bc"), (five_voters, "bcde")])
def test_a_new_root_ends_the_unfinished_replacement_of_the_dead_signer(tmp_path, mesh, survivors):
    world = mesh(tmp_path, has_key=False)
    dies_while_it_replaces_the_root(world, survivors)
    for line in (f"{REPLACE} --dry-run", REPLACE):
        assert "etcd is unavailable until" in " ".join(typed(world, "b", line)[1].split())
    rounds(world, survivors, 4)
    signs_for_all(world, "b", survivors)
    (root,) = trusted(world, "b")
    assert {(issuer(world, name), loaded(world, name)) for name in survivors} == {(root, 1)}
    assert the_cluster(world).leader
