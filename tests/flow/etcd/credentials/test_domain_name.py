"""The name NAME.keel in the certificate of etcd's client port."""

from keel.mesh.etcd.credentials import client_port
from keel.mesh.etcdpki import certs, profile
from keel.mesh.etcdstate import files
from keel.mesh.etcdstate.state import State
from keel.results.outcome import Result
from tests.flow.arranged import given
from tests.flow.commands import typed
from tests.flow.growing import three_voters
from tests.flow.threats.threats_kit import admit_key, keep

world = given(three_voters)


def renew(world, name="b"):
    return client_port.renew(State(world.host(name), world.loaded(name)))


def served_names(world, name="b"):
    served, _ = world.host(name).etcd_at(world.loaded(name).address).served()
    return profile.dns_names(certs.parse_certificate(served))


def stored_names(world):
    return profile.dns_names(files.load_server(world.host("b"))[1].leaf)


def issued(world):
    return len(files.load_ledger(world.host("a")).lines)


def certify_without_the_name(world):
    """Only the signer knows of a second member with b's name."""
    keep(world, "a", [admit_key(world, "a", "b")])
    world.host("b").files.remove(world.host("b").paths.etcd / "server")
    assert renew(world).result is Result.DONE


def test_every_member_serves_its_name_in_the_domain(world):
    mesh = world.loaded("a").mesh
    for name in "abc":
        assert served_names(world, name) == ["localhost", name, f"{name}.{mesh}", f"{name}.keel"]


def test_a_member_gets_the_name_as_soon_as_the_signer_can_certify_it(world):
    certify_without_the_name(world)
    assert "has not certified b.keel yet" in renew(world).text
    count = issued(world)
    assert renew(world).result is Result.NOTHING
    assert issued(world) == count, "repeated requests must not use up the signer's limit"

    (namesake,) = (one for one in world.loaded("a").view.members if one.self_record is None)
    assert typed(world, "a", f"mesh remove {namesake.display}")[0] == 0
    world.tend("b")
    assert "b.keel" in served_names(world)
    assert "is valid until" in renew(world).text


def test_an_offline_signer_delays_only_the_name(world):
    certify_without_the_name(world)
    world.net.cut("a", "b")
    assert renew(world).result is Result.NOTHING


def test_a_name_that_two_members_have_is_not_certified(world):
    namesake = admit_key(world, "c", "b")
    for name in "ab":
        keep(world, name, [namesake])
    world.host("b").files.remove(world.host("b").paths.etcd / "server")
    renew(world)
    assert stored_names(world) == ["localhost"]
    assert "is valid until" in renew(world).text
