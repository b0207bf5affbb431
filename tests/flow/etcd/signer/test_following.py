"""Members follow the signing record: across several records, another signer and damage."""

import shutil

import pytest

from keel.mesh.etcd.ca import signing, stale_signer
from keel.mesh.etcdstate import files, signer
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.records import ROTATION
from keel.results.errors import Refused
from keel.results.outcome import Result
from tests.flow.arranged import given
from tests.flow.etcd.rotation.rotation_kit import trusted
from tests.flow.etcd.signer.move_and_replace_kit import obeyed, signers
from tests.flow.etcd.signer.record_kit import decide, told
from tests.flow.growing import three_in_a_cluster
from tests.flow.held import failed
from tests.raises import raises

world = given(three_in_a_cluster)


def test_a_second_root_is_trusted_everywhere_while_the_first_signs(world):
    world.net.unanswered.add(("c", ROTATION))  # Otherwise the signer may take the next step.
    record = decide(world, "a", 1, 2, 1)
    told(world)
    assert signers(world) == ["a"]
    for name in "abc":
        assert trusted(world, name) == [2, 1]
        assert signer.signer_epoch(State(world.host(name))) == record.epoch == 2
        assert failed(world, name) == []
    assert world.tend_step("b", "signer").result is Result.NOTHING


def test_a_member_with_the_roots_key_takes_over_and_the_old_signer_stops(world):
    shutil.copytree(world.host("a").paths.roots, world.host("b").paths.roots)
    decide(world, "b", 1, 1)
    told(world, "b", "a", "c")
    assert signers(world) == ["b"]
    assert [obeyed(world, name) for name in "abc"] == ["b", "b", "b"]
    with raises(Refused, "not-the-holder"):
        signing.require_signer(world.host("a"))


@pytest.mark.simulated_hours
def test_a_member_that_missed_a_record_follows_the_next(world):
    world.net.nodes["c"].power_off()
    for signs in (1, 2):
        decide(world, "a", signs, 2, 1)
        told(world, "a", "b")
    world.boot("c")
    world.timers("c")
    told(world, "c")
    assert trusted(world, "c") == [2, 1]
    assert files.load_signing_record(world.host("c")).signs == 2


@pytest.mark.simulated_hours
def test_a_damaged_record_is_replaced_from_the_roster(world):
    decide(world, "a", 1, 2, 1)
    told(world)
    host = world.host("b")
    before = host.paths.signing.read_bytes()
    for damage in (b"{", files.load_statement_envelope(host)):
        host.paths.signing.write_bytes(damage)
        world.timers("b")
        assert host.paths.signing.read_bytes() == before


def test_a_signer_without_the_key_of_the_signing_root_reports_it(world):
    decide(world, "a", 2, 2, 1)
    shutil.rmtree(world.host("a").paths.generation(2))
    world.tend("a")
    assert "signer-key-missing" in failed(world, "a")


def test_a_damaged_list_of_unproven_claims_ignores_no_member(world):
    host, member = world.host("a"), world.member("a", "b")
    stale_signer.ignore_claims(host, [member])
    assert list(stale_signer.load_claims(host)) == [member.key]
    host.paths.unproven_claims.write_bytes(b"[")
    assert stale_signer.load_claims(host) == {}
