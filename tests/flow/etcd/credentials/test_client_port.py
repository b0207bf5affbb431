"""The certificate of etcd's client port: signed by the root, renewed, revoked with its member."""

from datetime import timedelta

import pytest

from keel.mesh import etcdpki
from keel.mesh.channel import rpc
from keel.mesh.etcd.ca import revocation
from keel.mesh.etcd.credentials import client_port, signing as credential_signing
from keel.mesh.etcd.local import start_guard
from keel.mesh.etcdmsg.credential_messages import SIGN, SignCredential, SignCredentialAnswer
from keel.mesh.etcdpki import certs
from keel.mesh.etcdpki.certs import Algorithm
from keel.mesh.etcdpki.crls import Reason
from keel.mesh.etcdpki.ledger import unexpired_credentials
from keel.mesh.etcdpki.profile import CertificateKind
from keel.mesh.etcdstate import files
from keel.mesh.etcdstate.state import State
from keel.mesh.node import store
from keel.results.errors import Refused
from keel.results.outcome import Result
from keel.values.record_types import replace
from tests.etcdpki import make as pki
from tests.flow.arranged import given
from tests.flow.growing import FOUNDERS, days, three_voters
from tests.flow.held import crl
from tests.raises import raises

world = given(three_voters)


def shown(world, name):
    """The certificates that etcd serves on the client port and on the peer port."""
    return world.host(name).etcd_at(world.loaded(name).address).served()


def own(world, name):
    leaves = files.load_leaves(world.host(name))
    return certs.der(leaves.member.leaf)


def signed(world, name):
    held = files.load_server(world.host(name))
    return held[1]


def test_etcd_serves_a_certificate_of_the_root_to_clients_and_its_leaf_to_peers(world):
    for name in FOUNDERS:
        held = signed(world, name)
        assert held.leaf.issuer == files.load_roots(world.host(name))[0].subject
        assert shown(world, name) == (certs.der(held.leaf), own(world, name))


def test_the_certificate_is_revoked_with_its_member(world):
    serial = certs.serial_of(signed(world, "c").leaf)
    assert serial not in {one.serial for one in crl(world).revoked}
    member = world.member("a", "c")
    world.remove("a", "c")
    world.settle()
    assert serial in {one.serial for one in crl(world).revoked}
    request = etcdpki.new_request(pki.key("x"), pki.ADDRESS)
    with raises(Refused, "credential-not-granted"):
        credential_signing.sign(world.host("a"), member, None, request)


@pytest.mark.parametrize("name", ["a", "b"])
def test_the_certificate_is_renewed_with_a_new_key_before_it_expires(world, name):
    before = signed(world, name)
    days(world, 270)
    world.timers(*FOUNDERS)
    after = signed(world, name)
    assert after.key != before.key
    assert after.leaf.not_valid_after_utc > before.leaf.not_valid_after_utc
    assert shown(world, name)[0] == certs.der(after.leaf)


def test_a_certificate_of_an_untrusted_root_is_not_installed_and_is_replaced(world):
    host, node = world.host("b"), world.loaded("b")
    number, held = files.load_server(host) or (0, None)
    foreign = etcdpki.sign_leaf(
        pki.root(now=host.clock.now()),
        CertificateKind.SERVER,
        etcdpki.new_request(held.key, node.address),
        address=node.address,
        name="b",
        serial=pki.serial("foreign"),
        now=host.clock.now(),
    )
    host.files.write(host.paths.server(number) / "cert.pem", certs.pem(foreign))
    installed = start_guard.files_to_install(
        State(host), node.address, options=world.spec("b").etcd
    )
    assert installed["server.pem"] == installed["member.pem"]
    world.timers("b")
    assert signed(world, "b").leaf not in (foreign, held.leaf)
    assert shown(world, "b")[0] == certs.der(signed(world, "b").leaf)


def test_without_the_certificate_etcd_serves_the_member_s_leaf(world):
    host = world.host("b")
    host.files.remove(host.paths.etcd / "server")
    world.net.cut("a", "b")
    world.timers("b")
    assert shown(world, "b") == (own(world, "b"), own(world, "b"))


def test_nothing_is_requested_while_the_clock_is_wrong_or_unconfirmed(world):
    host = world.host("b")
    host.files.remove(host.paths.etcd / "server")
    world.net.nodes["b"].clock.wrong_by = timedelta(minutes=10)
    world.sync("b")
    found = client_port.renew(State(host, world.loaded("b")))
    assert found.waiting[0].waiting_for == "a correct clock"
    world.net.nodes["b"].clock.wrong_by = timedelta()
    world.net.nodes["b"].power_off()
    world.net.cut("a", "b")
    world.net.cut("b", "c")
    world.boot("b")
    found = client_port.renew(State(world.host("b"), world.loaded("b")))
    assert "no other member has responded since the boot" in found.waiting[0].why


def ask(world, request):
    host, node = world.host("b"), world.loaded("b")
    body = SignCredential(request=request)
    answer = rpc.call(host, node, world.member("b", "a"), SIGN, body, SignCredentialAnswer)
    return answer.body.certificate


def test_a_refusal_by_the_signer_leaves_the_current_certificate_in_place(world):
    """As on a restored disk: the member's next key was already certified, and then revoked."""
    host, before = world.host("b"), signed(world, "b")
    with store.locked(host):
        _, key = files.next_key(host, "server", Algorithm.P256)
    given = ask(world, etcdpki.new_request(key, world.loaded("b").address))
    a, node = world.host("a"), world.loaded("b")
    serial = certs.serial_of(certs.parse_certificate(given))
    with store.locked(a):
        revocation.append_revocation(a, node.address, node.key, Reason.KEY_COMPROMISE, serial)
    days(world, 270)
    world.sync("b")
    found = client_port.renew(State(host, world.loaded("b")))
    assert found.result is Result.WAITING
    assert "was revoked" in found.text
    assert signed(world, "b") == before


def test_an_answer_with_another_member_s_certificate_is_rejected(world):
    """The ledger makes the signer answer the request of b with a certificate for c's address."""
    host, before = world.host("b"), signed(world, "b")
    with store.locked(host):
        number, key = files.next_key(host, "server", Algorithm.P256)
    days(world, 270)
    now = host.clock.now()
    lines = unexpired_credentials(files.load_ledger(world.host("a")), now)
    line = next(one for one in lines if one.address == world.loaded("b").address)
    request = etcdpki.new_request(key, world.loaded("b").address)
    misaddressed = etcdpki.sign_leaf(
        State(world.host("a")).authority,
        CertificateKind.SERVER,
        request,
        address=world.loaded("c").address,
        name="b",
        in_domain=True,
        serial=pki.serial("misaddressed"),
        now=now,
    )
    line = replace(
        line,
        time=now,
        csr_key=etcdpki.check_request(request).key,
        credential=certs.der(misaddressed),
        not_after=now + timedelta(days=365),
    )
    files.append_grant(world.host("a"), line)
    world.sync("b")
    found = client_port.renew(State(host, world.loaded("b")))
    assert found.result is Result.WAITING
    assert files.load_server(host) == (number - 1, before)
