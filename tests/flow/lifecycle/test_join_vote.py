"""`invite` and `join` say what a further voter at one site costs, before that node votes."""

import pytest

from tests.cli.typed import Typed
from tests.flow.arranged import arranged, given
from tests.flow.commands import typed
from tests.flow.growing import grow, voters
from tests.flow.network.paths_kit import mesh_behind_nat
from tests.flow.reconcile.shared_settings_kit import on_terminal, said, with_pasted_token
from tests.flow.replace.replace_kit import die, join_line, replace, run, tokens

pytestmark = pytest.mark.simulated_hours
CONSEQUENCE = "an outage of the site can stop"
QUESTION = "Join without a vote"


@given
@arranged
def world(scratch):
    """a and b are public. c is a voter at home, where d is about to join."""
    made = mesh_behind_nat(scratch, "masquerade", "ab", "c", "cloud_advanced")
    for _ in range(2):
        made.timers(seconds=0)
        made.find_paths(seconds=60)
    grow(made, *"abc")
    made.node("d", nat="random").move(made.node("c").outside)
    return made


def invited(world, name="d", inviter="a"):
    return join_line(world, name, run(world, inviter, "mesh invite"))


@pytest.mark.parametrize("inviter", "abc")
def test_the_invite_names_the_home(world, inviter):
    _, token, notes = typed(world, inviter, "mesh invite")
    assert token.startswith("keel1.")
    assert "keel: if the new node votes at the site of c, the loss of that site stops etcd" in notes


@pytest.mark.parametrize("inviter", "ab")
def test_a_terminal_is_asked_before_the_invite_is_used(world, inviter):
    class Watching(Typed):
        def readline(self):
            assert CONSEQUENCE in said(world, "d")
            assert "unused" in run(world, inviter, "mesh invite --list")
            return "y\n"

    status, out, _ = with_pasted_token(world, "d", invited(world, inviter=inviter), Watching())
    assert (status, "does not vote" in out, "leave" in out) == (0, True, False)
    world.timers(rounds=3)
    assert voters(world) == "abc"


def test_enter_keeps_the_vote_and_a_member_is_not_asked_again(world):
    line = invited(world)
    assert QUESTION in with_pasted_token(world, "d", line, "\n")[2]
    assert world.member("a", "d").capable
    assert with_pasted_token(world, "d", line, "y\n")[::2] == (0, "")


def test_a_script_and_a_dry_run_are_told_but_not_asked(world):
    line = invited(world)
    assert with_pasted_token(world, "d", f"{line} --dry-run", "y\n")[::2] == (0, "")
    assert on_terminal(world, "d", line, "y\n")[::2] == (0, "")
    assert said(world, "d").count(CONSEQUENCE) == 2
    assert world.member("a", "d").capable


def test_a_public_machine_and_a_join_without_etcd_are_not_asked(world):
    assert with_pasted_token(world, "e", invited(world, "e"), "y\n")[::2] == (0, "")
    assert with_pasted_token(world, "d", f"{invited(world)} --no-etcd", "y\n")[::2] == (0, "")


def test_the_successor_of_a_voter_is_not_asked(world):
    die(world, "c")
    line = join_line(world, "d", tokens(replace(world, "a", "c"))["c"])
    assert with_pasted_token(world, "d", line, "y\n")[::2] == (0, "")
    assert world.loaded("d").me.capable
