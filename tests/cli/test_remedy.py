"""A remedy's sentence and its JSON come from the same data."""

import json

import pytest

from keel.cli import render
from keel.results.errors import Refused
from keel.results.remedy import Case, Place, Remedy, in_manual, run, when


def test_a_condition_is_said_once_for_its_steps():
    lost = when(Case.LOST, ["b", "a"], "switch both off", run("keel x", "to go on"))
    assert str(Remedy.of("wait", "", lost, run("keel y"))) == (
        "wait. If a and b are permanently lost, switch both off. Then run `keel x` to go on."
        " In any case, run `keel y`"
    )


def test_every_machine_is_named_if_one_is_not_this_node():
    assert str(Remedy.of(run("x", on=Place.SIGNER), run("y", on=None), run("z"))) == (
        "run `x` on the signer. Then run `y` on the new machine. Then run `z` on this node"
    )


@pytest.mark.parametrize("case", Case)
def test_every_case_has_a_clause(case):
    assert str(when(case, ["web-1"], run("x"))).startswith("if ")


def test_a_case_that_is_left_to_the_manual_keeps_its_commands_and_their_conditions():
    rare = when(Case.LOST, ["a"], run("keel x"))
    remedy = Remedy.of("wait", in_manual("the manual", rare))
    assert str(remedy) == "wait. For other cases, see the manual"
    assert remedy.commands == rare.commands
    assert when(Case.RUNNING, ["b"], remedy).commands == when(Case.RUNNING, ["b"], rare).commands


def test_an_error_has_its_commands_with_all_their_conditions():
    remedy = when(Case.LOST, ["a"], "wait", when(Case.RUNNING, ["b"], run("keel x", on="b")))
    document = json.loads(render.json_text(render.error_document(Refused("rule", "no", remedy))))
    assert document["remedy"] == str(remedy)
    conditions = [{"kind": "lost", "members": ["a"]}, {"kind": "running", "members": ["b"]}]
    assert document["next"] == [{"on": "b", "command": "keel x", "why": "", "only_if": conditions}]
