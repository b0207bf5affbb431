"""`replace-ca-now` replaces the root at once, after a theft or when all certificates have
expired."""

from datetime import timedelta

import pytest

from keel.mesh.etcd.credentials import commands as credential_commands
from keel.mesh.etcd.rotation import member, signer
from keel.mesh.etcd.rotation.phases import RotationPhase
from keel.mesh.etcdstate import files
from keel.results.errors import Refused
from keel.values.types import LOCALHOST
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.etcd.rotation.rotation_kit import (
    accepted,
    drop_old,
    issuer,
    phase,
    start,
    trusted,
    until,
)
from tests.flow.growing import three_in_a_cluster
from tests.flow.held import codes, crl, failed
from tests.flow.world import World

pytestmark = pytest.mark.simulated_hours
world = given(three_in_a_cluster)


def replace_now(world):
    signer.replace_now(world.host("a"), world.loaded("a"), typed="a")


def is_replaced(world, number, names="abc"):
    """Assert that every member trusts only this root, and that the cluster is still the same."""
    for name in names:
        assert (trusted(world, name), issuer(world, name)) == ([number], number)
        assert accepted(world, name) == {
            files.load_roots(world.host("a"))[0].subject.public_bytes()
        }
        assert failed(world, name) == []
    assert world.formed(names)
    assert len(world.etcd.births()) == 1


@pytest.mark.parametrize(
    "wanted",
    [
        RotationPhase.IDLE,
        RotationPhase.DISTRIBUTING,
        RotationPhase.SWITCHED,
        RotationPhase.DROPPING,
    ],
)
def test_replace_ca_now_works_from_any_phase(world, wanted):
    """The data is kept, the CRL's number rises, and a program's renewal does not fail."""
    world.host("a").etcd_at(LOCALHOST).put(b"early", b"kept")
    b = world.host("b")
    credential_commands.provide(b, world.loaded("b"), "patroni", "postgres", None)
    old = crl(world, "a")
    if wanted is not RotationPhase.IDLE:
        start(world)
        until(world, RotationPhase.SWITCHED if wanted is RotationPhase.DROPPING else wanted)
    if wanted is RotationPhase.DROPPING:
        drop_old(world)
    replace_now(world)
    assert phase(world) is RotationPhase.DROPPING
    replace_now(world)  # a repeated command continues with the same root
    until(world, RotationPhase.IDLE)
    world.timers()
    is_replaced(world, 2 if wanted is RotationPhase.IDLE else 3)
    assert world.host("c").etcd_at(LOCALHOST).get(b"early") == b"kept"
    assert crl(world, "c").number > old.number
    keys = [one for one in (1, 2) if (world.host("a").paths.generation(one) / "root.key").exists()]
    assert keys == ([2] if wanted is RotationPhase.IDLE else [])


@pytest.mark.parametrize("days", [400, 3800, -400])
def test_the_root_is_replaced_without_a_leader_when_no_certificate_is_valid(world, days):
    """The certificates have expired, after ten years including the root, or were issued while the
    clocks were ahead. c boots after the other members."""
    for name in "abc":
        world.net.nodes[name].power_off()
    world.net.clock.leap(days * 86400.0)
    for name in "ab":
        world.boot(name)
    assert world.etcd.processes == {}
    world.sync("a")
    replace_now(world)
    world.timers("a", "b", seconds=7.0, rounds=4)
    world.boot("c")
    until(world, RotationPhase.IDLE)
    world.timers()
    is_replaced(world, 2)


def test_a_new_root_starts_etcd_in_a_mesh_that_was_created_with_a_fast_clock(tmp_path):
    world = World(tmp_path)
    clock = world.node("a").clock
    clock.wrong_by = timedelta(days=400)
    world.create("a")
    clock.wrong_by = timedelta()
    for name in "bc":
        world.admit(name)
    world.timers(rounds=2)
    assert not world.etcd.births()
    assert "root-not-valid" in codes(world, "a")
    assert codes(world, "b") == ["etcd-waits"]

    assert typed(world, "a", "mesh etcd replace-ca-now --confirm a --follow")[0] == 0
    world.timers(rounds=6, seconds=7.0)

    is_replaced(world, 2)
    assert [codes(world, name) for name in "abc"] == [[], [], []]


def test_no_member_restarts_etcd_without_a_certificate_of_the_new_root(world):
    """b receives the signing record, and then loses its link to the signer."""
    etcd = world.etcd.processes["b"]
    replace_now(world)
    world.sync("a")
    world.net.cut("a", "b")
    world.tend("b")
    why = member.progress(world.host("b")).why or ""
    assert "the intermediate certificate is not from root g2 yet" in why
    assert world.etcd.processes["b"] is etcd
    world.net.heal()
    until(world, RotationPhase.IDLE)


def test_the_command_needs_the_signer_s_name_as_confirmation(world):
    assert "  - create root g2," in typed(world, "a", "mesh etcd replace-ca-now --dry-run")[1]
    for word, name in ((None, "a"), ("b", "a"), ("b", "b")):
        with pytest.raises(Refused) as caught:
            signer.replace_now(world.host(name), world.loaded(name), typed=word)
        assert caught.value.rule == ("rotation-elsewhere" if name == "b" else "name-not-typed")
    assert files.load_signing_record(world.host("a")) is None
    status, found = document(world, "a", "mesh etcd replace-ca-now --confirm a")
    assert (status, found["phase"]) == (0, "dropping")


def test_the_restart_of_all_members_is_not_reported_as_a_failure(world):
    for name in "bc":
        world.net.nodes[name].power_off()
    world.net.clock.sleep(60)
    status, out, _ = typed(world, "a", "mesh etcd replace-ca-now --confirm a")
    assert (status, trusted(world, "a")) == (0, [2])
    assert "Root g2 is in force" in out
    assert "cannot" not in out
