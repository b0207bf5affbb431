"""A simulated year of five members and their timers.

The signer is offline for two months, and one member for forty days. Certificates are renewed before
they expire, a delayed renewal raises an alert, and a member that returns recovers automatically.
"""

from datetime import timedelta

import pytest

from keel.mesh.etcd.ca import revocation
from keel.mesh.etcdpki import crls
from keel.mesh.etcdpki.certs import der, serial_of
from keel.mesh.etcdpki.ledger import granted_to
from keel.mesh.etcdstate import files
from keel.mesh.etcdstate.state import State
from keel.mesh.node import store
from tests.flow.growing import five_voters

EVERY = 21.5
"""Days between two rounds of the timers. By then the 30-day certificates and the CRL are due, but
have not expired."""
DAY = 86400.0
NAMES = "abcde"


def rounds(world, count, *, away=()):
    """Run `count` rounds of the timers on the members that are online, and check each member."""
    here = [name for name in NAMES if name not in away]
    for _ in range(count):
        world.net.clock.leap(EVERY * DAY)
        world.timers(*here, seconds=20.0)
        for name in here:
            nothing_expired(world, name)


def nothing_expired(world, name):
    host = world.host(name)
    now, leaves = host.clock.now(), files.load_leaves(host)
    held = files.load_intermediate(host)
    assert held is not None
    for leaf in (leaves.member.leaf, leaves.client.leaf):
        assert leaf.not_valid_after_utc <= held[1].certificate.not_valid_after_utc
        assert leaf.not_valid_after_utc - now > timedelta(days=8)
    assert held[1].certificate.not_valid_after_utc - now > timedelta(days=60)
    server = files.load_server(host)
    assert server[1].leaf.not_valid_after_utc - now > timedelta(days=60)
    shown = host.etcd_at(world.loaded(name).address).served()
    assert shown == (der(server[1].leaf), der(leaves.member.leaf))


def renewal_alerts(world, name):
    """Return the alerts in the node's journal that mention a renewal.

    `tend-silent` is left out. Every leap of the clock raises it, because no timer runs in a leap.
    """
    lines = world.net.nodes[name].console.said
    alerts = [line for line in lines if line.startswith("alert: ")]
    return [line for line in alerts if "renew" in line and "(tend-silent)" not in line]


@pytest.mark.slow
def test_a_year_of_five_members(tmp_path):
    world = five_voters(tmp_path)
    rounds(world, 1)

    world.net.nodes["e"].power_off()
    rounds(world, 2, away="e")
    assert all(renewal_alerts(world, name) == [] for name in "abcd")
    world.boot("e")
    world.timers(*NAMES, seconds=20.0, rounds=4)
    nothing_expired(world, "e")
    assert files.load_failures(world.host("e")).entries == ()

    rounds(world, 8)
    world.net.nodes["a"].power_off()
    rounds(world, 3, away="a")
    alerts = [line for name in "bcde" for line in renewal_alerts(world, name)]
    assert any("cannot renew a certificate" in line for line in alerts), alerts
    world.boot("a")
    world.timers(*NAMES, seconds=20.0, rounds=6)
    rounds(world, 3)

    ledger = files.load_ledger(world.host("a"))
    for name in NAMES:
        host, node = world.host(name), world.loaded(name)
        grants = granted_to(ledger, node.key)
        held = files.load_intermediate(host)
        assert serial_of(held[1].certificate) == grants[-1].serial
        assert len(grants) == 2
        assert files.load_failures(host).entries == ()
    found = revocation.newest_known(State(world.host("a"), store.require(world.host("a"))))
    assert found.revoked == ()
    for name in NAMES:
        raw = files.load_crl(world.host(name)) or b""
        assert crls.read_crl(raw, files.load_roots(world.host(name))).der == found.der
    assert world.host("b").etcd_at(world.loaded("b").address).get(b"early") == b"kept"
