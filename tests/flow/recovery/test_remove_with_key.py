"""`keel mesh remove --key`, and how `keel mesh log` shows what the recovery key did."""

import pytest

from keel.mesh.membership import dsse, record_builder
from keel.mesh.membership.records import KeyRemoval
from keel.results.errors import Exit
from tests import factories_mesh
from tests.fakes import age
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.growing import voters
from tests.flow.held import crl
from tests.flow.monitoring.warning_causes_kit import hint_of
from tests.flow.recovery.key_kit import (
    assert_current,
    disk,
    key_file,
    keyed_cluster,
    keyed_mesh,
    refused,
    type_first,
)
from tests.flow.threats.threats_kit import (
    intermediate_of,
    is_peer,
    keep,
    members_at,
    run,
    three_without_etcd,
)

pytestmark = pytest.mark.simulated_hours

plain = given(three_without_etcd, has_key=False)
mesh = given(keyed_mesh)
world = given(keyed_cluster)


def remove(world, name):
    return f"mesh remove {name} --key {key_file(world)}"


def test_any_member_removes_another_from_the_mesh_and_from_etcd(world):
    before = disk(world, "b")
    assert "the recovery key allows that" in typed(world, "b", f"{remove(world, 'c')} --dry-run")[1]
    assert disk(world, "b") == before
    status, answer = document(world, "b", remove(world, "c"))
    assert (status, answer["means"], answer["mesh_wide"]) == (Exit.DONE, "removal", True)
    world.settle()
    assert (members_at(world, "a"), voters(world)) == (["a", "b"], "ab")
    assert crl(world, "b").revokes(intermediate_of(world, "c"))
    assert typed(world, "b", remove(world, "c"))[1].startswith("Nothing to do")


def start_over_ssh(mesh):
    """The operator is logged in to b from c, so the removal of c needs a confirmation."""
    mesh.net.nodes["b"].machine.sessions = (mesh.loaded("c").address,)
    assert typed(mesh, "b", remove(mesh, "c"))[0] == 4
    mesh.net.nodes["b"].machine.sessions = ()
    mesh.timers("a", "b", seconds=1)
    assert members_at(mesh, "a") == members_at(mesh, "b") == ["a", "b", "c"]


def test_the_confirmation_completes_the_removal_without_the_key(mesh):
    start_over_ssh(mesh)
    key_file(mesh).unlink()
    assert "the recovery key allows that" in typed(mesh, "b", "network confirm --dry-run")[1]
    run(mesh, "b", "network confirm")
    assert members_at(mesh, "a") == ["a", "b"]


def test_without_the_confirmation_the_signed_removal_is_deleted(mesh):
    start_over_ssh(mesh)
    mesh.net.clock.sleep(130)
    mesh.timers(*"abc")
    assert is_peer(mesh, "c", of="b")
    assert not mesh.host("b").paths.pending_change.exists()
    assert mesh.loaded("b").roster.bodies(KeyRemoval) == []


def test_a_signer_that_answers_is_removed_and_the_notice_leads_to_a_new_signer(world):
    assert document(world, "b", remove(world, "a"))[1]["rule"] == "name-not-typed"
    run(world, "b", f"{remove(world, 'a')} --confirm a")
    assert members_at(world, "c") == ["b", "c"]
    assert "`keel mesh replace a --key FILE`" in hint_of(world, "c", "signer-lost")
    notice = next(line for line in world.net.nodes["b"].console.said if "is the signer" in line)
    type_first(world, "b", notice.replace("FILE`", "FILE --yes`"), "mesh replace")
    world.timers("b", "c", rounds=2)
    assert voters(world) == "bc"
    assert_current(world, "bc", signer="b")


@pytest.mark.parametrize("name", "ac")
def test_the_hints_after_a_block_remove_the_member(mesh, name):
    status, _, notes = typed(mesh, "b", f"mesh remove {name}")
    assert status == Exit.HERE_ONLY
    assert notes[-1].endswith("` on a") == (name == "c")
    assert f"`keel mesh remove {name} --key FILE`" in notes[-1]
    type_first(mesh, "b", hint_of(mesh, "b", "member-blocked"), "mesh remove")
    assert name not in members_at(mesh, "b")


def test_a_wrong_key_and_this_node_are_refused(mesh):
    refused(mesh, "b", remove(mesh, "b"), "remove-self")
    key_file(mesh).write_bytes(age.key_file(b"other"))
    refused(mesh, "b", remove(mesh, "c"), "recovery-key-wrong")


def test_a_mesh_without_a_recovery_key_refuses_the_option(plain):
    refused(plain, "b", remove(plain, "c"), "no-recovery-key")


def test_the_log_shows_the_keys_and_their_removals(mesh):
    node, unknown = mesh.loaded("b"), factories_mesh.pair("Z")
    void = record_builder.new_key_removal(
        node.roster, node.identity.signing, unknown, mesh.loaded("a").key, now=mesh.net.clock.now()
    )
    keep(mesh, "a", [dsse.encode(void)])
    run(mesh, "b", remove(mesh, "c"))
    new = key_file(mesh, "new.key", on="b")
    run(mesh, "b", f"mesh recovery-key {new} --replace --key {key_file(mesh)}")
    _, log, _ = typed(mesh, "a", "mesh log")
    assert "a created a recovery key" in log
    assert "b created the current recovery key" in log
    assert "c was removed with the recovery key" in log
    assert "no effect: b used an unknown key to remove a" in log
