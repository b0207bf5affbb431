"""A command that asks, or could ask, states its cost before its question and its first change."""

import pytest

from keel.mesh.etcd.backup import snapshots
from keel.mesh.node import store
from keel.values.types import LOCALHOST
from tests.cli.typed import Typed, piped, streams
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.growing import five_voters, four_voters, voters
from tests.flow.lifecycle.stolen_kit import stolen_line, succeed
from tests.flow.replace.relay_kit import behind_nat, pass_time
from tests.flow.replace.replace_kit import key, three
from tests.flow.world import World

world = given(three)

TWO_VOTERS = "warning: without c, etcd has only 2 voters, and stops if a voter fails"
ONE_VOTER = "warning: without b, etcd has only 1 voter, and stops if a voter fails"


def said(world, name):
    return world.net.nodes[name].console.said


class Operator(Typed):
    """Answers the question, and remembers what was on the screen at that time."""

    def __init__(self, screen, answer, meanwhile=lambda: None):
        super().__init__(f"{answer}\n")
        self.screen, self.meanwhile = screen, meanwhile
        self.has_read = None
        screen.clear()

    def readline(self, *_):
        self.has_read = list(self.screen)
        self.meanwhile()
        return super().readline()


def leave(world, name, answer, options="", meanwhile=lambda: None):
    """Return the exit status, and the lines above the question, or None without a question."""
    operator = Operator(said(world, name), answer, meanwhile)
    with streams(operator):
        return typed(world, name, f"mesh leave {options}")[0], operator.has_read


def two_voters(world):
    world.leave("c")
    world.timers("a", "b", rounds=3)


def test_leave_shows_its_steps_and_losses_before_the_question_and_only_once(world):
    succeed(world, "c", "mesh etcd credentials patroni --owner postgres")
    status, (steps, *warnings) = leave(world, "c", "c")
    assert status == 0
    assert "remove c (this node) from the mesh permanently" in steps
    programs = "warning: these programs lose their certificates for etcd: patroni"
    assert warnings == [programs, TWO_VOTERS]
    assert said(world, "c").count(TWO_VOTERS) == 1


def test_a_leave_that_is_declined_changes_nothing(world):
    two_voters(world)
    status, shown = leave(world, "b", "", "--one-voter")
    assert (status, shown[-1]) == (3, ONE_VOTER)
    assert (voters(world), world.loaded("b").is_removed) == ("ab", False)


def test_a_leave_that_would_be_refused_asks_nothing(world):
    world.off("b")
    assert leave(world, "c", "c") == (3, None)


def test_a_leave_checks_the_quorum_again_after_the_answer(world):
    assert leave(world, "c", "c", meanwhile=lambda: world.off("b"))[0] == 3
    assert store.load(world.host("c")) is not None


def test_a_script_without_confirmation_is_refused_as_before(world):
    with streams(piped(b"c\n")):
        assert document(world, "c", "mesh leave")[1]["rule"] == "name-not-typed"
        assert TWO_VOTERS in said(world, "c")
        world.off("b")
        assert document(world, "c", "mesh leave")[1]["rule"] == "name-not-typed"


@pytest.mark.parametrize(("at", "line"), [("b", "mesh leave --yes"), ("a", "mesh remove b")])
def test_a_single_voter_is_announced_before_the_confirmation_and_the_change(world, at, line):
    two_voters(world)
    assert document(world, at, f"{line} --one-voter")[1]["rule"] == "name-not-typed"
    assert (said(world, at)[-1], voters(world)) == (ONE_VOTER, "ab")
    said(world, at).clear()
    typed(world, at, f"{line} --one-voter --confirm b")
    assert (said(world, at)[0], voters(world)) == (ONE_VOTER, "a")


def test_a_leave_that_lowers_the_tolerance_of_a_larger_cluster_says_so(tmp_path):
    world = five_voters(tmp_path)
    fewer = "warning: without e, etcd has 4 voters, and stops if"
    assert leave(world, "e", "")[1][-1] == f"{fewer} 2 more voters fail"
    world.off("d")
    assert leave(world, "e", "")[1][-1] == f"{fewer} one more voter fails"


def test_the_fourth_voter_leaves_without_a_warning(tmp_path):
    _, (steps,) = leave(four_voters(tmp_path), "d", "")
    assert steps.startswith("This command will:")


def test_the_last_member_is_told_that_the_mesh_ends(tmp_path):
    world = World(tmp_path)
    world.mesh("a")
    assert leave(world, "a", "")[1][-1] == "warning: a is the last member, so the mesh ends"


def test_a_leave_names_the_directories_with_the_data(world):
    paths = world.host("c").paths
    _, _, notes = typed(world, "c", "mesh leave --yes")
    (data,) = paths.etcd_data.parent.glob("data.left-*")
    assert (
        f"keel: etcd's data stays on this disk, unencrypted, in {data}, {paths.snapshots}" in notes
    )


def test_a_block_is_explained_to_a_script_too(world):
    assert document(world, "b", "mesh remove c")[0] == 6
    assert any("cannot reach this node until" in line for line in said(world, "b"))


def test_a_restore_shows_its_deletions_to_a_script_too(world):
    snapshot = succeed(world, "b", "mesh etcd backup now")["path"]
    world.host("b").etcd_at(LOCALHOST).put(b"newer", b"value")
    said(world, "b").clear()
    succeed(world, "b", f"mesh etcd restore {snapshot} --yes")
    assert any(line.startswith("The restore will:") for line in said(world, "b"))


def test_the_removal_of_a_stolen_relay_names_its_cost_before_the_confirmation(tmp_path):
    world = behind_nat(tmp_path)
    assert typed(world, "b", f"mesh remove a --stolen --key {key(world)}")[0] == 3
    assert said(world, "b")[-1] == (
        "warning: the removal of a is never undone, even if that cuts off c or costs etcd its"
        " quorum"
    )


@pytest.mark.parametrize(("name", "is_founder"), [("a", True), ("c", False)])
def test_a_theft_lists_what_the_thief_still_has(world, name, is_founder):
    for _ in range(2):  # The output of the first run may be lost.
        notes = "\n".join(typed(world, "b", stolen_line(world, name))[2])
        listed = notes.partition("the thief still has:")[2]
        assert all(words in listed for words in ("etcd's data", "URLs", "backups"))
        assert "every member's monitor.channels" in listed
        for words in ("rival recovery key", "its file was still on", "root certificate"):
            assert (words in listed) is is_founder


def speaks_of_theft(world, at):
    lines = ("mesh status --long", "mesh status --json", "mesh doctor")
    output = " ".join(typed(world, at, line)[1] for line in lines)
    return "stolen" in output or "thief" in output


@pytest.mark.parametrize("is_orderly", [True, False])
def test_only_a_former_signer_that_was_removed_by_others_may_be_stolen(world, is_orderly):
    succeed(world, "a", "mesh etcd signer move b")
    if is_orderly:
        succeed(world, "a", "mesh leave --yes")
    else:
        succeed(world, "b", "mesh remove a --key FILE")
    world.timers("b", "c", rounds=3)
    assert speaks_of_theft(world, "b") is not is_orderly


def test_a_thief_cannot_hide_the_root_s_key_by_leaving(world):
    succeed(world, "a", "mesh etcd signer move b")
    succeed(world, "a", "mesh leave --yes")
    commands = succeed(world, "b", stolen_line(world, "a"))["next"]
    assert any("replace-ca-now" in one["command"] for one in commands)


@pytest.mark.simulated_hours
def test_the_only_relay_names_the_members_that_it_cuts_off_and_is_not_called_stolen(tmp_path):
    world = behind_nat(tmp_path)
    succeed(world, "a", "mesh etcd signer move b")
    status, shown = leave(world, "a", "a", "--without-quorum")
    assert status == 0
    assert "warning: without a, b and c can no longer reach each other" in shown
    pass_time(world, 4)
    assert not speaks_of_theft(world, "b")


@pytest.mark.simulated_hours
@pytest.mark.parametrize("has_snapshot", [True, False])
def test_an_undone_removal_keeps_its_snapshot_only_if_there_is_no_other(tmp_path, has_snapshot):
    world = behind_nat(tmp_path)
    host = world.host("b")
    host.files.remove(host.paths.snapshots)
    earlier = [snapshots.take(host)] if has_snapshot else []
    status, error = document(world, "b", f"mesh remove a --key {key(world)} --confirm a")
    assert (status, error["rule"]) == (3, "window-unconfirmed")
    (kept,) = snapshots.stored(host)
    assert (kept.taken in earlier) == has_snapshot
