"""A rollback revokes a member's newest intermediate, and leaves its older one valid."""

import pytest

from keel.mesh.etcd.ca import enrol, signing
from keel.mesh.etcd.rotation.phases import RotationPhase
from keel.mesh.etcdpki.certs import serial_of
from keel.mesh.etcdpki.ledger import live_grant
from keel.mesh.etcdstate import files
from keel.results.outcome import Result
from tests.flow.arranged import given
from tests.flow.etcd.rotation.rotation_kit import roll_back, start, until
from tests.flow.growing import three_in_a_cluster
from tests.flow.held import crl
from tests.flow.removing import sign

world = given(three_in_a_cluster)


@pytest.mark.simulated_hours
def test_a_removal_revokes_the_older_intermediate_of_a_member_that_missed_the_rollback(world):
    """d is not in etcd's list, so the rollback does not wait for d."""
    world.node("d")
    world.join("d", world.invite("a"))
    world.kicks.clear()
    _, older = files.load_intermediate(world.host("d"))
    world.net.nodes["d"].power_off()
    start(world)
    until(world, RotationPhase.SWITCHED)
    signer, node, d = world.host("a"), world.loaded("a"), world.loaded("d")
    signing.grant(signer, node, enrol.enrolment(world.host("d"), d))
    roll_back(world)
    until(world, RotationPhase.IDLE)
    assert live_grant(files.load_ledger(signer), d.key).serial == serial_of(older.certificate)
    assert not crl(world).revokes(older.certificate)

    sign(world, "a", "d")
    world.tend("a")
    assert crl(world).revokes(older.certificate)
    assert world.tend_step("a", "revocation").result is Result.NOTHING
