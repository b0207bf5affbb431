"""Requests to the signer that are repeated, relayed, or made without the right."""

from datetime import UTC, datetime

from keel.mesh import etcdpki
from keel.mesh.channel import rpc
from keel.mesh.etcd.ca import revocation
from keel.mesh.etcdmsg import KIND_REVOCATION, Revocation, Revoke, RevokeAnswer
from keel.mesh.etcdmsg.credential_messages import SIGN, SignCredential, SignCredentialAnswer
from keel.mesh.etcdpki.crls import Reason
from keel.mesh.etcdstate import Wanted, files
from keel.results.errors import PeerError
from keel.results.outcome import Waiting
from tests.cases import cases
from tests.etcdpki import make as pki
from tests.flow.arranged import arranged, given
from tests.flow.held import crl
from tests.flow.removing import sign
from tests.flow.world import World
from tests.raises import raises


@given
@arranged
def world(scratch):
    """a is the signer and admitted b; b admitted c. All have certificates. d is outside."""
    made = World(scratch)
    made.mesh("ab", spare="d")
    made.admit("c", "b")
    made.rest("a", "b", "c")
    made.timers("a", "b", "c")
    return made


def ask(world, name, kind, body, answer):
    signer = world.member(name, "a")
    return rpc.call(world.host(name), world.loaded(name), signer, kind, body, answer).body


def ask_to_revoke(world, name, whom, *, time=None):
    host, node, subject = world.host(name), world.loaded(name), world.loaded(whom)
    body = Revocation(
        mesh=node.mesh,
        address=subject.address,
        ed25519=subject.key,
        by=node.key,
        reason=Reason.CESSATION,
        time=time or host.clock.now(),
        nonce=host.nonce(),
    )
    records = tuple(node.roster.raws.values())
    request = Revoke(revocation=node.seal(KIND_REVOCATION, body), records=records)
    return ask(world, name, revocation.REVOKE, request, RevokeAnswer).crl_number


def is_revoked(world, name):
    _, intermediate = files.load_intermediate(world.host(name))
    return crl(world).revokes(intermediate.certificate)


@cases(
    "name, whom",
    {"the member itself": ("c", "c"), "its admitter": ("b", "c"), "a trust root": ("c", "b")},
)
def test_no_member_has_another_revoked_without_a_removal(world, name, whom):
    world.trust("a", name)
    before = crl(world), files.load_ledger(world.host("a"))
    with raises(PeerError, "revocation-not-yours"):
        ask_to_revoke(world, name, whom)
    assert (crl(world), files.load_ledger(world.host("a"))) == before


def test_a_request_with_the_last_possible_date_is_answered_like_any_other(world):
    sign(world, "b", "c")
    last = datetime(9999, 12, 31, 23, 59, 59, tzinfo=UTC)
    assert ask_to_revoke(world, "b", "c", time=last) == 2
    assert is_revoked(world, "c")


def test_a_revocation_whose_answer_was_lost_gets_the_same_crl_again(world):
    sign(world, "b", "c")
    host, node, subject = world.host("b"), world.loaded("b"), world.loaded("c").key
    world.net.lose("reply", source="b", path="/v1/etcd", count=1)
    assert isinstance(revocation.ask_signer(host, node, subject), Waiting)
    assert is_revoked(world, "c")
    assert revocation.ask_signer(host, node, subject) == crl(world).number == 2


def test_the_same_key_gets_the_same_certificate_for_the_client_port(world):
    request = etcdpki.new_request(pki.key("port"), world.loaded("b").address)
    body = SignCredential(request=request)
    first = ask(world, "b", SIGN, body, SignCredentialAnswer)
    assert ask(world, "b", SIGN, body, SignCredentialAnswer) == first
    with raises(PeerError, "credential-request"):
        ask(world, "b", SIGN, SignCredential(request=b"no request"), SignCredentialAnswer)


def test_a_joiner_that_cannot_reach_the_signer_gets_its_grant_through_its_inviter(world):
    def requests(name):
        return [entry.what for entry in files.load_queue(world.host(name)).entries]

    world.net.cut("a", "d")
    world.join("d", world.invite("b"))
    assert requests("d") == [Wanted.ENROL]
    world.settle()
    assert files.load_intermediate(world.host("d")) is not None
    world.timers("b", "d")
    assert Wanted.RELAY not in requests("b")
    assert Wanted.ENROL not in requests("d")
