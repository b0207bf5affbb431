"""Helpers that test_start_guard.py shares with other tests."""

import json
from dataclasses import dataclass, field
from ipaddress import IPv6Address, IPv6Network

from keel.formats import codec
from keel.mesh.etcd.local.start_guard import PeerReport
from keel.mesh.etcd_ids import peer_url
from keel.mesh.etcdstate import Marker
from keel.values.types import Secret
from tests.etcdpki import make as pki
from tests.etcdstate import make
from tests.etcdstate.make import F1

ENV = f"ETCD_INITIAL_ADVERTISE_PEER_URLS={peer_url(make.address('c'))}\n".encode()
"""Enough of etcd.env to identify the member. The guard installs the whole file again."""
MINE = Marker(formation=F1, attempt=1)


@dataclass
class Answers:
    """PeerChecks that gives fixed answers and records the queries."""

    led: tuple[IPv6Address, ...] = ()
    lived: int | None = None
    asked: list[object] = field(default_factory=list)

    def leaders(self, members):
        self.asked.append(tuple(members))
        return self.led

    def report(self, *, patient):
        self.asked.append("lived")
        return PeerReport(remembered_count=self.lived or 0, is_cut_off=self.lived is None)


def install(node, *, cluster=None, record=None):
    """Create the state of a member that has accepted a record and installed etcd's files."""
    node.clock.wrong_by = pki.NOW - node.clock.world.now()
    paths, record = node.paths, record or make.record()
    for directory in (paths.leaf(1), paths.etcd_config, paths.etcd_marker.parent):
        directory.mkdir(parents=True)
    paths.etcd_cluster.write_bytes(codec.dumps(cluster or make.cluster()))
    paths.etcd_record.write_bytes(make.sealed(record))
    paths.etcd_trust.write_bytes(make.bundle())
    paths.etcd_crl.write_bytes(make.crl())
    for path in (paths.member_credential(1), paths.client_credential(1)):
        path.write_bytes(make.credential("c").reveal())
    (paths.etcd_config / "etcd.env").write_bytes(ENV)
    return node


def with_data(node, marker=MINE):
    """Add the data of an etcd that has run."""
    node.paths.etcd_log.mkdir(parents=True)
    (node.paths.etcd_log / "0.wal").touch()
    node.paths.etcd_marker.write_bytes(codec.dumps(marker))
    return node


def at_its_address(node):
    """keel0 is up with the member's /128."""
    node.host.wireguard.raise_interface("keel0", port=1, mtu=1280, private=Secret(bytes(32)))
    prefix = IPv6Network("fd0a:1b2c:3d4e::/64")
    node.host.wireguard.set_address("keel0", make.address("c"), prefix)
    node.new_life()
    return node


def marker_of(node):
    path = node.paths.etcd_marker
    return json.loads(path.read_bytes()) if path.exists() else None
