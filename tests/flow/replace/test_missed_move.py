"""The signer has moved from a to b, and c has not applied that record yet. Then b dies."""

import pytest

from tests.flow.commands import document
from tests.flow.etcd.signer.move_and_replace_kit import obeyed, rounds, signs_for_all
from tests.flow.replace.replace_kit import key, replace, run, three

pytestmark = pytest.mark.lives


@pytest.fixture
def world(tmp_path):
    made = three(tmp_path)
    made.net.partition("ab", "c")
    run(made, "a", "mesh etcd signer move b")
    rounds(made, "ab")
    made.off("b", seconds=300)
    made.net.heal()
    made.sync("c")
    made.kicks.clear()
    assert obeyed(made, "c") == "a"
    return made


def test_a_refusal_names_the_new_signer_and_does_not_apply_its_record(world):
    status, error = document(world, "c", "mesh replace b --yes")
    assert (status, error["summary"].split(",")[0]) == (3, "b is the signer")
    assert not world.host("c").paths.signing.exists()


def test_the_dry_run_plans_the_takeover_that_the_command_carries_out(world):
    _, plan = document(world, "c", f"mesh replace b --key {key(world)} --dry-run")
    assert "make this node the signer, with the same root" in str(plan)
    replace(world, "c", "b")
    signs_for_all(world, "c", "ac")
