"""The signer has moved from a to b, and c has not applied that record yet."""

import pytest

from keel.mesh.etcd.credentials import commands as credentials
from tests.flow.commands import document, typed
from tests.flow.etcd.signer.move_and_replace_kit import obeyed, rounds, signs_for_all
from tests.flow.replace.replace_kit import key, replace, run, three

pytestmark = pytest.mark.simulated_hours


def after_the_move(scratch, dead):
    made = three(scratch)
    credentials.provide(made.host(dead), made.loaded(dead), "haproxy", "haproxy", None)
    made.net.partition("ab", "c")
    run(made, "a", "mesh etcd signer move b")
    rounds(made, "ab")
    made.off(dead, seconds=300)
    made.net.heal()
    made.sync("c")
    made.kicks.clear()
    assert obeyed(made, "c") == "a"
    return made


def test_a_refusal_names_the_new_signer_and_does_not_apply_its_record(tmp_path):
    world = after_the_move(tmp_path, "b")
    status, error = document(world, "c", "mesh replace b --yes")
    assert (status, error["summary"].split(",")[0]) == (3, "b is the signer")
    assert not world.host("c").paths.signing.exists()


def test_the_dry_run_plans_the_takeover_that_the_command_carries_out(tmp_path):
    world = after_the_move(tmp_path, "b")
    _, plan = document(world, "c", f"mesh replace b --key {key(world)} --dry-run")
    assert "make this node the signer, with the same root" in str(plan)
    replace(world, "c", "b")
    signs_for_all(world, "c", "ac")


def test_the_plan_has_the_credentials_that_the_new_signer_lists(tmp_path):
    world = after_the_move(tmp_path, "a")
    assert "haproxy" in str(typed(world, "c", f"mesh replace a --key {key(world)} --dry-run"))
