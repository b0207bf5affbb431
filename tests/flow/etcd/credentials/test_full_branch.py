"""A member cannot fill the CRL through the programs of the nodes that it admits."""

from datetime import timedelta

import pytest

from keel.formats import codec
from keel.mesh import etcdpki
from keel.mesh.etcd.ca import signing
from keel.mesh.etcd.credentials import signing as credential_signing
from keel.mesh.etcd.credentials.signing import MAX_OF_BRANCH
from keel.mesh.etcdpki import certs, crls
from keel.mesh.etcdpki.ledger import Event
from keel.mesh.etcdstate import files
from keel.mesh.membership.records import MAX_CRL_BYTES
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


def sign(world, name, key):
    member = world.member("a", name)
    request = etcdpki.new_request(pki.key(key), member.address)
    return credential_signing.sign(world.host("a"), member, "program", request)


def fill_branch(world, total, *, life=timedelta(days=1)):
    """Add certificates of b to the ledger until b and c have `total`."""
    host = world.host("a")
    sign(world, "b", "first")
    branch = {world.loaded(name).key for name in "bc"}
    lines = files.load_ledger(host).lines
    issued = [line for line in lines if line.event is Event.CREDENTIAL and line.ed25519 in branch]
    copies = [
        replace(issued[-1], serial=certs.format_serial(number), not_after=host.clock.now() + life)
        for number in range(1, 1 + total - len(issued))
    ]
    added = b"".join(codec.dumps(line) + b"\n" for line in copies)
    host.paths.ledger.write_bytes(host.paths.ledger.read_bytes() + added)


def test_a_branch_gets_certificates_up_to_its_limit(world):
    fill_branch(world, MAX_OF_BRANCH - 1)
    last = sign(world, "c", "last")
    with raises(Refused, "credential-too-many"):
        sign(world, "c", "one more")
    assert sign(world, "c", "last") == last


def test_a_full_branch_keeps_no_other_member_from_a_certificate(world):
    fill_branch(world, MAX_OF_BRANCH)
    for name in "ad":
        assert sign(world, name, name)


@pytest.mark.parametrize(("days", "counts"), [(29, True), (31, False)])
def test_an_expired_certificate_counts_while_the_crl_would_list_it(world, days, counts):
    fill_branch(world, 2 * MAX_OF_BRANCH, life=-timedelta(days=days))
    if counts:
        with raises(Refused, "credential-too-many"):
            sign(world, "c", "next")
    else:
        assert sign(world, "c", "next")


def test_the_crl_has_room_for_all_certificates_of_one_branch(world):
    """Intermediates count twice: expired ones stay in the CRL, but no longer count as unexpired."""
    total = MAX_OF_BRANCH + 2 * signing.MAX_OF_BRANCH
    now = world.host("a").clock.now()
    entries = [
        crls.Revoked(serial=certs.format_serial(2**158 + n), reason=crls.Reason.CESSATION, at=now)
        for n in range(total)
    ]
    crl = crls.new_crl(signing.require_authority(world.host("a")), entries, number=1, now=now)
    assert len(crl) < MAX_CRL_BYTES
