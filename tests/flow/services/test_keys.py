"""The instances' leased keys in etcd."""

import json

import pytest

from keel.places.unit_names import ETCD_UNIT, REGISTRAR_UNIT
from keel.spec.model import MAX_SERVICE_KEYS
from tests.fakes.services import Program
from tests.flow.arranged import given
from tests.flow.growing import learners, the_cluster, three_and_a_learner
from tests.flow.services.services_kit import SHOP, UNIT, Mesh, with_shop

mesh = given(with_shop)


def test_each_instance_has_a_leased_key_that_coredns_reads(mesh):
    record = json.loads(mesh.keys()["/skydns/keel/service/shop/b"])
    address = str(mesh.world.loaded("b").address)
    assert record == {"host": address, "port": 8080, "site": None, "ttl": 5}
    assert len(set(the_cluster(mesh.world).leased.values())) == 2


def test_further_keys_have_the_members_name_and_follow_the_health(mesh):
    mesh.declare("b", shop=SHOP | {"keys": {"web/{member}/url": "http://{member}.keel/{2}"}})
    assert mesh.keys()["web/b/url"] == "http://b.keel/{2}"
    mesh.services.crash("b", UNIT)
    mesh.services.run()
    assert list(mesh.keys()) == ["/skydns/keel/service/shop/a"]


def test_deleted_keys_and_expired_leases_come_back(mesh):
    cluster, before = the_cluster(mesh.world), mesh.keys()
    for key in before:
        del cluster.data[key.encode()], cluster.leased[key.encode()]
    cluster.leases.popitem()
    mesh.services.run(6, step=1.0)
    assert mesh.keys() == before


def test_an_idle_registrar_writes_no_key(mesh):
    before = list(mesh.world.etcd.log)
    mesh.services.run(30, step=1.0)
    assert list(mesh.world.etcd.log) == before


def test_a_restarted_registrar_deletes_the_keys_of_its_predecessor(mesh):
    mesh.services.crash("b", UNIT)
    mesh.world.net.nodes["b"].units.restart(REGISTRAR_UNIT)
    mesh.services.run()
    assert mesh.registered() == "a"


def test_another_voter_serves_while_the_local_etcd_is_down(mesh):
    mesh.world.net.nodes["b"].units.stop(ETCD_UNIT)
    mesh.services.crash("b", UNIT)
    mesh.services.run()
    assert mesh.registered() == "a"


def test_a_learner_registers_through_a_voter(tmp_path):
    mesh = Mesh(three_and_a_learner(tmp_path))
    mesh.world.etcd.lost_requests["promote"] = 99
    mesh.serve("d")
    assert (learners(mesh.world), mesh.registered()) == (["d"], "d")


@pytest.mark.simulated_hours
def test_a_member_without_etcd_gets_a_certificate_only_for_its_own_service(mesh):
    mesh.world.net.nodes["d"].paths.spec.write_text("node: {name: d}\n")
    mesh.world.admit("d", mode="cloud")
    mesh.world.timers("d", seconds=0)
    mesh.services.run(3)
    assert (mesh.leads_to("d"), mesh.world.host("d").paths.etcd_trust.exists()) == ("ab", False)
    mesh.serve("d")
    assert mesh.registered() == "abd"


def test_more_keys_than_fit_in_a_transaction(mesh):
    mesh.services.install("c", UNIT, Program(8080))
    mesh.services.start("c", UNIT)

    def service(number):
        keys = {f"{number}/{key}/{{member}}": "" for key in range(MAX_SERVICE_KEYS)}
        return {"unit": UNIT, "port": 8080, "keys": keys}

    mesh.declare("c", **{f"s{number}": service(number) for number in range(8)})
    assert len(mesh.keys()) == 2 + 8 * (MAX_SERVICE_KEYS + 1)
