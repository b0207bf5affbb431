"""A member cannot fill the ledger and the CRL through the nodes that it admits."""

from datetime import timedelta

from keel.formats import codec
from keel.mesh.etcd.ca import signing
from keel.mesh.etcdmsg import save_received
from keel.mesh.etcdpki import certs
from keel.mesh.etcdpki.ledger import granted_to
from keel.mesh.etcdstate import files
from keel.results.errors import Refused
from keel.values.record_types import replace
from tests.etcdpki import make as pki
from tests.flow.arranged import arranged, given
from tests.flow.world import World
from tests.raises import raises


@given
@arranged
def world(scratch):
    """a is the signer and admitted b and d. b admitted c."""
    made = World(scratch)
    made.mesh("abd")
    made.admit("c", "b")
    made.timers()
    return made


def fill_branch(world, total, *, life=timedelta(days=1)):
    """Add grants to b until b and c have `total`."""
    host = world.host("a")
    ledger = files.load_ledger(host)
    (of_b,) = granted_to(ledger, world.loaded("b").key)
    assert len(granted_to(ledger, world.loaded("c").key)) == 1
    lines = [
        replace(of_b, serial=certs.format_serial(number), not_after=host.clock.now() + life)
        for number in range(1, total - 1)
    ]
    added = b"".join(codec.dumps(line) + b"\n" for line in lines)
    host.paths.ledger.write_bytes(host.paths.ledger.read_bytes() + added)


def grant(world, name, key):
    node = world.loaded(name)
    secret = pki.key(key)
    request = save_received.enrolment(world.host(name), node.mesh, node.identity.signing, secret)
    return signing.grant(world.host("a"), world.loaded("a"), request)


def test_a_branch_gets_160_intermediates_and_no_more(world):
    fill_branch(world, 159)
    last = grant(world, "c", "last")
    with raises(Refused, "enrolment-too-many"):
        grant(world, "c", "one more")
    assert grant(world, "c", "last") == last


def test_a_full_branch_keeps_no_other_member_from_its_grant(world):
    fill_branch(world, 160)
    for name in "ad":
        assert grant(world, name, name).address == world.loaded(name).address


def test_expired_intermediates_do_not_count(world):
    fill_branch(world, 160, life=timedelta())
    assert grant(world, "c", "next").address == world.loaded("c").address
