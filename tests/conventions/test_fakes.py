"""The fake etcd has the real one's hazards. Otherwise the tests of keel's guards prove nothing."""

import hashlib
from ipaddress import IPv6Address, IPv6Network

import pytest

from keel.mesh.etcd_errors import GrpcCode
from keel.ports import WgPeer
from keel.ports.etcd import Alarm, Transfers
from keel.results.errors import EtcdError
from keel.values.types import LOCALHOST, Secret
from tests.fakes.etcd import UNIT, FakeEtcd
from tests.fakes.net import FakeNet
from tests.fakes.wireguard import public_of

PORT = 51820


def private_of(node):
    return Secret(hashlib.sha256(node.name.encode()).digest())


def address_of(node):
    return IPv6Address(f"fd00:1:2::{ord(node.name):x}")


def make_net(tmp_path, names="ab"):
    net = FakeNet(tmp_path)
    nodes = [net.node(name) for name in names]
    for node in nodes:
        wireguard = node.host.wireguard
        wireguard.raise_interface("keel0", port=PORT, mtu=1280, private=private_of(node))
        wireguard.set_address("keel0", address_of(node), IPv6Network("fd00:1:2::/64"))
        for other in nodes:
            if other is not node:
                key, endpoint = public_of(private_of(other)), other.endpoint(PORT)
                peer = WgPeer(key=key, allowed=address_of(other), endpoint=endpoint)
                wireguard.set_peer("keel0", peer)
    return net


TOKEN = "keel-mesh-1"
URLS = {name: f"https://[fd00:1:2::{ord(name):x}]:2380" for name in "abcd"}


def lay(node, state, members):
    cluster = ",".join(f"keel-{name}={URLS[name]}" for name in members)
    env = (
        "# of the test\n"
        f"ETCD_NAME=keel-{node.name}\n"
        f"ETCD_INITIAL_ADVERTISE_PEER_URLS={URLS[node.name]}\n"
        f"ETCD_INITIAL_CLUSTER={cluster}\n"
        f"ETCD_INITIAL_CLUSTER_STATE={state}\n"
        f"ETCD_INITIAL_CLUSTER_TOKEN={TOKEN}\n"
    )
    node.host.overlay.lay({"etcd.env": Secret(env.encode()), "member.pem": Secret(b"x")})


def make_etcd(tmp_path, names="abcd"):
    world = FakeEtcd(make_net(tmp_path, names))
    for node in world.net.nodes.values():
        world.install(node)
    return world


def born(tmp_path, names="abcd", founders="abc"):
    world = make_etcd(tmp_path, names)
    for name in founders:
        start(world, name, "new", founders)
    world.net.clock.sleep(10)
    return world


def start(world, name, state, members):
    node = world.net.nodes[name]
    lay(node, state, members)
    node.host.overlay.start()


def test_etcd_promotes_a_dead_learner_that_had_caught_up(tmp_path):
    world = born(tmp_path)
    a = world.net.nodes["a"].host.etcd_at(LOCALHOST)
    added = a.add_learner(URLS["d"])
    start(world, "d", "existing", "abcd")
    world.net.clock.sleep(7)
    world.net.nodes["a"].host.etcd_at(address_of(world.net.nodes["d"])).status()
    world.net.nodes["d"].power_off()
    a.promote(added.id)


def test_two_wiped_members_bootstrap_a_second_cluster(tmp_path):
    world = born(tmp_path)
    nodes = world.net.nodes
    nodes["a"].host.etcd_at(LOCALHOST).put(b"k", b"v")
    for name in "abc":
        nodes[name].host.overlay.stop()
    for name in "ab":
        nodes[name].host.overlay.set_data_aside("lost")
        start(world, name, "new", "abc")
    assert nodes["a"].host.etcd_at(LOCALHOST).get(b"k") is None
    first, second = world.births()
    assert first.id == second.id


def gateway(world, name):
    return world.net.nodes[name].host.etcd_at(LOCALHOST)


def add_learner(world, name, members):
    added = gateway(world, "a").add_learner(URLS[name])
    start(world, name, "existing", members)
    world.net.clock.sleep(7)
    return added.id


def restart_with(world, name, version):
    node = world.net.nodes[name]
    node.machine.etcd = version
    node.units.restart(UNIT, block=False)
    return name in world.processes


@pytest.mark.parametrize("in_between", ["3.5.16", "3.5.30"])
def test_3_6_starts_with_two_promoted_voters_only_after_a_newer_3_5(tmp_path, in_between):
    world = born(tmp_path, "abc", founders="a")
    for name, members in (("b", "ab"), ("c", "abc")):
        gateway(world, "a").promote(add_learner(world, name, members))
    assert all(restart_with(world, name, in_between) for name in "abc")
    assert restart_with(world, "a", "3.6.14") == (in_between == "3.5.30")
    assert restart_with(world, "a", in_between)


def test_a_learner_serves_no_hash(tmp_path):
    world = born(tmp_path)
    add_learner(world, "d", "abcd")
    with pytest.raises(EtcdError, match="not supported for learner"):
        gateway(world, "d").data_hash()


def test_a_corrupt_member_serves_wrong_values_under_an_alarm_without_a_name(tmp_path):
    world = born(tmp_path)
    gateway(world, "a").put(b"key", b"right")
    world.corrupt, world.wrong = {"b"}, {"b": {b"key": b"wrong"}}
    assert gateway(world, "a").status().alarms == ((0, Alarm.CORRUPT),)
    assert [gateway(world, name).get(b"key") for name in "ab"] == [b"right", b"wrong"]
    assert gateway(world, "b").read_key(b"key", timeout_seconds=1).found.value == b"wrong"


def test_a_defragmentation_without_room_ends_etcd(tmp_path):
    world = born(tmp_path)
    world.net.nodes["b"].machine.free = world.used - 1
    with pytest.raises(EtcdError):
        gateway(world, "b").defragment()
    assert sorted(world.processes) == ["a", "c"]


def test_a_defragmentation_corrupts_a_database_that_is_arriving(tmp_path):
    world = born(tmp_path)
    gateway(world, "c").defragment()
    world.processes["b"].transfers = Transfers(receives_from=frozenset({1}))
    gateway(world, "b").defragment()
    assert world.corrupt == {"b"}


@pytest.mark.parametrize(
    ("fault", "value"), [("dropped_proposals", None), ("broken_answers", b"v")]
)
def test_a_write_can_fail_with_an_unnamed_error(tmp_path, fault, value):
    world = born(tmp_path)
    getattr(world, fault)["put"] = 1
    with pytest.raises(EtcdError) as raised:
        gateway(world, "a").put(b"k", b"v")
    assert raised.value.grpc_code == GrpcCode.UNKNOWN
    assert gateway(world, "a").get(b"k") == value
