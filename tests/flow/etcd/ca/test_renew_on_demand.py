"""`keel mesh etcd renew`."""

import pytest

from keel.mesh.etcd.ca import renew
from keel.mesh.etcdpki import certs
from keel.mesh.etcdstate import files
from tests.earlier_release import vote_out
from tests.flow.arranged import given
from tests.flow.commands import document, typed
from tests.flow.growing import three_in_a_cluster
from tests.flow.held import failed

pytestmark = pytest.mark.simulated_hours
world = given(three_in_a_cluster)

RENEW = "mesh etcd renew"


def intermediate(world, name):
    return files.load_intermediate(world.host(name))[1].certificate


def serves_its_intermediate(world, name):
    _, served = world.host(name).etcd_at(world.loaded(name).address).served()
    return certs.is_issued_by(certs.parse_certificate(served), intermediate(world, name))


@pytest.mark.parametrize("name", ["a", "b"])
def test_the_new_certificate_has_a_new_key_and_is_served_without_a_restart(world, name):
    old, etcd = intermediate(world, name), world.etcd.processes[name]
    status, found = document(world, name, RENEW)
    new = intermediate(world, name)
    assert (status, found["serial"]) == (0, certs.serial_of(new))
    assert new.public_key() != old.public_key()
    assert serves_its_intermediate(world, name)
    assert world.etcd.processes[name] is etcd
    assert failed(world, name) == []


def test_a_dry_run_starts_nothing(world):
    old = intermediate(world, "b")
    assert "get an intermediate certificate" in typed(world, "b", f"{RENEW} --dry-run")[1]
    world.timers()
    assert intermediate(world, "b") == old


def test_the_timer_finishes_the_renewal_when_the_signer_returns(world):
    old = intermediate(world, "b")
    world.off("a")
    status, found = document(world, "b", RENEW)
    assert (status, found["renewed"], intermediate(world, "b")) == (4, False, old)
    world.boot("a")
    world.timers()
    assert intermediate(world, "b") != old
    assert serves_its_intermediate(world, "b")


def test_repeated_renewals_stop_far_below_the_signers_limit(world):
    for _ in range(renew.FREE_RENEWALS - 1):
        assert typed(world, "b", RENEW)[0] == 0
    assert document(world, "b", RENEW)[1]["rule"] == "renewal-too-often"
    world.net.clock.leap(renew.RENEWAL_PAUSE.total_seconds())
    world.timers()
    assert typed(world, "b", RENEW)[0] == 0


def test_a_member_without_etcd_is_refused(world):
    world.admit("d", mode="cloud")
    assert document(world, "d", RENEW)[1]["rule"] == "no-intermediate"


def test_it_is_refused_when_the_signer_was_removed(tmp_path):
    world = three_in_a_cluster(tmp_path, has_key=False)
    world.off("a")
    vote_out(world, "a", "bc")
    world.timers("b", "c")
    assert document(world, "b", RENEW)[1]["rule"] == "signer-lost"
