"""A voter that was off during `replace-ca-now` starts etcd with the old root."""

import pytest

from keel.mesh.etcd.rotation import signer
from keel.mesh.etcd.rotation.phases import RotationPhase
from keel.mesh.etcd_errors import GrpcCode
from keel.mesh.etcdstate import files
from keel.results.errors import EtcdError
from keel.values.record_types import replace
from tests.flow.arranged import arranged, given
from tests.flow.etcd.rotation.rotation_kit import accepted, until
from tests.flow.growing import three_in_a_cluster
from tests.flow.held import codes, status_json

pytestmark = pytest.mark.simulated_hours


@given
@arranged
def world(scratch):
    """c has booted, and has not run a pass yet."""
    world = three_in_a_cluster(scratch)
    world.off("c")
    signer.replace_now(world.host("a"), world.loaded("a"), typed="a")
    world.timers("a", "b", seconds=7.0, rounds=4)
    world.boot("c")
    world.kicks.clear()
    return world


def test_its_etcd_is_restarted_although_the_client_port_never_responded(world):
    assert not world.etcd.processes["c"].published
    world.sync("c")
    world.tend("c")
    (root,) = files.load_roots(world.host("a"))
    assert accepted(world, "c") == {root.subject.public_bytes()}
    assert world.formed("abc")
    until(world, RotationPhase.IDLE)
    world.timers()
    assert codes(world, "c") == []


def test_the_other_members_name_only_that_voter(world):
    for name in "ab":
        status = status_json(world.host(name))
        assert status["rotation"]["waits_for"] == ["c"]
        assert [row["name"] for row in status["etcd"]["members"] if not row["healthy"]] == ["c"]


def test_it_does_not_blame_the_members_that_reject_its_certificate(world):
    class Rejecting:
        def look(self, **_):
            raise EtcdError(GrpcCode.UNAVAILABLE, "tls: unknown certificate authority")

        status = members = look

    host = replace(world.host("c"), etcd_at=lambda _address: Rejecting())
    status = status_json(host)
    assert status["etcd"]["leader"] is None
    assert status["etcd"]["waiting"] == []
    assert [warning["code"] for warning in status["warnings"]] == ["etcd-down"]
