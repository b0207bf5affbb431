"""The simulation covers every command, reads hints as a person would, and can fail."""

import re
from pathlib import Path

import pytest

from keel.cli.command_tree import TREE
from keel.cli.command_types import Entry
from keel.results.remedy import Case, Place, documents, run, when
from tests.simulation import choice, hints, judge, play
from tests.simulation.fault import Fault
from tests.simulation.follower import Follower
from tests.simulation.hints import commands_in
from tests.simulation.safety import Safety
from tests.simulation.site import Result, Site
from tests.simulation.vault import Vault

TESTS = Path(__file__).parent.parent
HERE = Place.HERE
START = "start 3 no-key 1"


def test_every_command_that_changes_something_is_drawn_or_has_a_reason():
    changing = {
        path.removeprefix("keel ")
        for path, entry in TREE.paths().items()
        if isinstance(entry, Entry) and entry.load().changes
    }
    lines = [line for _, line in (*choice.ON_ANY_MEMBER, *choice.ON_THE_SIGNER)]
    lines += [*choice.IN_CONTEXT, *choice.NOT_DRAWN]
    drawn = {name for name in changing for line in lines if f"{line} ".startswith(f"{name} ")}
    assert changing - drawn == set()


def test_only_the_simulation_s_own_process_gets_the_caches():
    importing = re.compile(r"^(from|import) tests\.simulation\b.*\bspeed\b", re.MULTILINE)
    users = [path for path in TESTS.rglob("*.py") if importing.search(path.read_text())]
    programs = ("compatibility/recorder.py", "simulation/__main__.py", "simulation/mechanisms.py")
    assert sorted(users) == [TESTS / name for name in programs]


@pytest.mark.parametrize(
    ("hint", "expected"),
    [
        ("run `keel mesh sync` to retry", [("mesh sync", (HERE,))]),
        ("run `keel mesh sync` on b, c and d~3f2a", [("mesh sync", ("b", "c", "d~3f2a"))]),
        ("run `keel mesh sync` on a member", [("mesh sync", (HERE,))]),
        ("run `keel mesh sync` on the signer, b, to retry", [("mesh sync", ("b",))]),
        ("run `keel mesh sync` on the signer", [("mesh sync", ("the signer",))]),
        ("on b, run `keel spec apply`", [("spec apply", ("b",))]),
        ("run the same command on c, the inviter", [(None, ("c",))]),
        ("run `keel mesh up && keel mesh sync` on b", [("mesh up", ("b",)), ("mesh sync", ("b",))]),
    ],
)
def test_a_hint_gives_its_commands_and_their_places(hint, expected):
    assert [(advice.line, advice.places) for advice in commands_in(hint)] == expected


def test_a_command_for_a_disaster_is_read_only_from_the_text_of_another_member():
    hint = "run `keel mesh replace a`"
    assert hints.in_text(hint) == ()
    assert [advice.line for advice in hints.in_text(hint, is_foreign=True)] == ["mesh replace a"]


def test_every_stored_sequence_expects_something():
    stored = (TESTS / "simulation/sequences").iterdir()
    assert [file.name for file in stored if "\nexpect " not in file.read_text()] == []


@pytest.mark.parametrize(
    ("steps", "kind"),
    [
        (["off b", "wipe b"], "a step was left out"),
        (["kill a 9999", "a# mesh sync"], "a step was left out"),
        (["wipe b", "wipe c", "expect quorum"], "not as expected: quorum"),
        (["expect no signer a"], "not as expected: no signer a"),
    ],
)
def test_a_stored_sequence_must_run_as_it_is_written(steps, kind):
    assert play.play(START, steps, is_strict=True).fault.kind == kind


@pytest.fixture
def site(tmp_path):
    return Site(play.Start.parse(START).world(tmp_path), seed=1, say=print)


def test_only_a_condition_about_a_living_member_allows_the_hint_to_remove_it(site):
    def check(remedy):
        judge.check_removals(site, "a", {"next": documents(remedy.commands)})

    site.discard("b")
    check(run("keel mesh replace b"))
    both = run("keel mesh replace b c")
    check(when(Case.LOST, "bc", both))
    for remedy in (both, when(Case.LOST, "b", both), run("keel mesh leave")):
        with pytest.raises(Fault, match="would remove a living member"):
            check(remedy)


def test_a_refused_hint_fails(site):
    follower = Follower(site, Vault(site), Safety(site))
    with pytest.raises(Fault, match="a hint is refused: reset-has-leader"):
        follower.follow("a", [hints.Advice("mesh etcd reset", (HERE,), is_data=True)])


def test_a_fault_excuses_a_refused_hint_only_while_it_lasts(site):
    follower = Follower(site, Vault(site), Safety(site))
    site.clocks.set("a", "+2d")
    with pytest.raises(Fault, match="a hint is refused: reset-has-leader"):
        follower.follow("a", [hints.Advice("mesh etcd reset", (HERE,), is_data=True)])
    assert site.history[0].result.rule == "clock-off"


def test_two_refusals_that_name_each_other_are_a_circle():
    on_f, on_c = (judge.Attempt(machine, "mesh replace b", successes=0) for machine in "fc")
    judge.check_circle((on_f, on_c), on_f, Result(0))
    with pytest.raises(Fault, match="circle"):
        judge.check_circle((on_f, on_c), on_f, Result(3))


def test_a_change_before_status_3_fails(site):
    def refuse_late():
        with site.conduct.during("a", "mesh invite", kill=None) as command:
            site.world.invite("a")
            command.status = 3

    with pytest.raises(Fault, match="a refused command has changed something"):
        refuse_late()


def test_a_restart_of_one_of_the_last_two_voters_fails(site):
    site.discard("c")
    restart = site.conduct.during("b", "mesh etcd restart", kill=None)
    with pytest.raises(Fault, match="cost the quorum"), restart:
        site.nodes["b"].units.restart("etcd.service")


def test_a_removed_member_must_be_revoked_on_every_member(site):
    safety, crl = Safety(site), site.nodes["b"].paths.etcd_crl
    safety.check()
    before = crl.read_bytes()
    site.type("a", "mesh remove c")
    site.settle()
    safety.check_revocations()
    crl.write_bytes(before)
    with pytest.raises(Fault, match="not revoked"):
        safety.check_revocations()


@pytest.mark.parametrize("deletes", [False, True])
def test_the_return_of_an_old_value_is_a_lost_write(site, deletes):
    cluster = site.serving_cluster()
    site.writes.write(b"key")
    old = dict(cluster.data)
    site.writes.write(b"key", deletes=deletes)
    site.writes.check(cluster)
    cluster.data = old
    with pytest.raises(Fault, match="write is lost"):
        site.writes.check(cluster)
