"""The fake etcd has the real one's hazards. Otherwise the tests of keel's guards prove nothing."""

import hashlib
from ipaddress import IPv6Address, IPv6Network

from keel.ports import WgPeer
from keel.values.types import LOCALHOST, Secret
from tests.fakes.etcd import FakeEtcd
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
