"""What `keel mesh replace` shows, asks and prints."""

import io

import pytest

from keel.mesh.invite.token import parse_token
from tests.cli.typed import Typed, streams
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.replace.replace_kit import (
    command,
    die,
    five,
    join,
    key,
    machines,
    member_names,
    replace,
    signer_dead,
    two_dead,
    until_voters,
)

pytestmark = pytest.mark.simulated_hours
world = given(signer_dead)


class Slow(Typed):
    """An operator who takes a minute for each answer. `meanwhile` happens before the first."""

    def __init__(self, world, answers, meanwhile=None):
        super().__init__(answers)
        self.clock = world.net.clock
        self.meanwhile = meanwhile

    def readline(self):
        if self.meanwhile and self.tell() == 0:
            self.meanwhile()
        self.clock.sleep(60)
        return super().readline()


def asked(world, terminal, at="b", names="a"):
    """Return the exit status, the output, and the number of questions."""
    screen = io.StringIO()
    with streams(terminal, screen):
        status, out, err = typed(world, at, f"mesh replace {names} --key {key(world)}")
    return status, "\n".join((out, *err)), screen.getvalue().count("Continue? [y/N]")


def test_the_dry_run_shows_the_plan_and_changes_nothing(tmp_path):
    world = two_dead(tmp_path)
    before = machines(world)
    status, plan = document(world, "c", f"mesh replace a b --key {key(world)} --dry-run")
    assert (status, plan["schema"]) == (0, "keel.plan/1")
    assert [(step["action"], step["subject"]) for step in plan["steps"]] == [
        ("sign-removal", "a"),
        ("sign-removal", "b"),
        ("sign", "this node"),
        ("reset", "etcd"),
        ("etcd-member", "a"),
        ("etcd-member", "b"),
        ("make-invite", "a"),
        ("make-invite", "b"),
    ]
    switch_off, alone, last_writes, old_disk = plan["cautions"]
    assert "splits the mesh" in alone
    assert switch_off.startswith("Switch a and b off permanently.")
    assert last_writes.startswith("The last writes to etcd may have reached only a and b.")
    assert "replace the root" in old_disk
    assert machines(world) == before


@pytest.mark.parametrize(
    ("terminal", "questions"),
    [(Typed("n\n"), 1), (Typed("\n"), 1), (io.StringIO("y\n"), 0)],
    ids=["no", "only Enter", "no terminal"],
)
def test_nothing_changes_without_a_yes(world, terminal, questions):
    before = machines(world)
    status, output, count = asked(world, terminal)
    assert (status, count) == (3, questions)
    assert ("was not confirmed" if questions else "run the command again with --yes") in output
    assert machines(world) == before


def test_a_yes_to_the_plan_prints_a_labelled_token(world):
    status, output, count = asked(world, Typed("y\n"))
    assert (status, count) == (0, 1)
    assert world.net.nodes["b"].console.said[-3].startswith("This command will:\n")
    token, _, first, disk, _ = output.splitlines()
    assert 'After a theft, follow "A machine was stolen" in docs/recovery.md' in disk
    assert parse_token(token.removeprefix("a: ")).mesh == world.loaded("b").mesh
    assert token.startswith("a: keel1.")
    assert first.startswith("  1. Run `keel mesh join` on the new a before ")


def test_the_output_ends_with_short_steps_and_speaks_of_the_disk_once(world):
    spec = world.host("b").paths.spec
    spec.write_text(f"{spec.read_text()}backup: {{keep: 14}}\n")
    _, _, (heading, *steps) = typed(world, "b", f"mesh replace a --key {key(world)} --yes")
    assert heading == "keel: next steps:"
    assert steps[0].endswith(", with the token.")
    assert steps[1] == "  2. Run `keel spec copy b` on the new a."
    assert steps[2].startswith("  3. Erase the old a's disk, which has etcd's root key.")
    assert steps[3:] == [f"  4. Delete {key(world)} here, but keep a copy outside the mesh."]
    assert sum(len(step.split()) - 1 for step in steps) <= 70
    assert "disk" not in "".join(world.net.nodes["b"].console.said)


def test_the_advice_for_a_disk_that_cannot_be_erased_works(world):
    _, token, notes = typed(world, "b", f"mesh replace a --key {key(world)} --yes")
    join(world, "x", token.removeprefix("a: "))
    until_voters(world, "bcx")
    start = command("".join(notes), "mesh etcd rotate-ca").removesuffix(" --follow")
    assert typed(world, "b", start)[0] == 0


def test_two_tokens_are_told_apart_and_only_the_signers_disk_has_the_root(tmp_path):
    world = two_dead(tmp_path)
    *_, first, of_a, of_b, _ = typed(world, "c", f"mesh replace a b --key {key(world)} --yes")[2]
    assert first.endswith(", with each machine's token.")
    assert ("root key" in of_a, of_b) == (True, "  3. Erase the old b's disk.")


def test_a_slow_operator_is_asked_once_if_the_plan_still_holds(world):
    status, _, count = asked(world, Slow(world, "y\n"))
    assert (status, count) == (0, 1)


def test_a_slow_operator_may_give_the_key_through_a_pipe(world):
    """Like a pipe, the file is empty once it has been read."""
    status, _, _ = asked(world, Slow(world, "y\n", lambda: key(world).write_text("")))
    assert status == 0


def test_a_member_that_returns_during_the_question_is_not_replaced(world):
    status, output, _ = asked(world, Slow(world, "y\n", lambda: world.boot("a")))
    assert status == 3
    assert "can still reach a" in output
    assert member_names(world, "b") == "abc"


def test_a_plan_that_changes_during_the_question_is_shown_again(tmp_path):
    world = five(tmp_path)
    die(world, "de")

    def remove_e():
        assert typed(world, "a", "mesh remove e")[0] == 0

    status, _, count = asked(world, Slow(world, "y\nn\n", remove_e), names="d e")
    assert (status, count) == (3, 2)
    assert member_names(world, "b") == "abcd"


def test_the_json_document_says_what_was_done(world):
    result = replace(world, "b", "a")
    (token,) = result.pop("tokens")
    assert [(one["on"], one["command"]) for one in result.pop("next")] == [(None, "keel mesh join")]
    assert sorted(token) == ["expires", "invite", "name", "token"]
    assert (token["name"], token["invite"]) == ("a", parse_token(token["token"]).invite)
    assert result == {
        "schema": "keel.replace/1",
        "removed": ["a"],
        "joined": [],
        "took_over_signing": True,
        "reset": False,
        "unreachable": [],
        "not_yet": [],
    }


def test_a_revocation_that_waits_for_an_offline_signer_is_reported(tmp_path):
    world = five(tmp_path)
    die(world, "ae")
    status, out, err = typed(world, "b", f"mesh replace e --key {key(world)} --yes")
    assert (status, out[:8]) == (0, "e: keel1")
    assert err[0].startswith("keel: not finished yet: the revocation ")
