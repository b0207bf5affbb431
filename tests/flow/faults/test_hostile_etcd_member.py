"""A member that signs false statements about the etcd cluster does not harm the other members."""

import json

import pytest

from keel.cli import status
from keel.mesh.etcd.ca import enrol, signing, stale_signer
from keel.mesh.etcd.ca.health_probe import probe_capable
from keel.mesh.etcd.ca.signing import MAX_UNEXPIRED
from keel.mesh.etcd.local import status as local_status
from keel.mesh.etcdmsg import save_received
from keel.mesh.etcdpki import certs
from keel.mesh.etcdpki.ledger import granted_to
from keel.mesh.etcdstate import files
from keel.mesh.etcdstate.signer import signer_of
from keel.mesh.etcdstate.state import State
from keel.mesh.membership import dsse, members
from keel.mesh.membership.records import HOLDER, Generation, SignerRecord
from keel.mesh.node import store
from keel.mesh.reconcile.start_query import ask_members
from keel.results.errors import PeerError, Refused
from keel.values.record_types import replace
from keel.values.types import EtcdMemberId, Fingerprint, Secret
from tests.flow import growing
from tests.flow.answers import lies
from tests.flow.etcd.ca.revoke_kit import revoke
from tests.flow.held import says, status_json
from tests.flow.world import World

pytestmark = pytest.mark.simulated_hours


@pytest.fixture
def world(tmp_path):
    """a (the signer), b and c are voters; b is the hostile one."""
    made = World(tmp_path)
    made.cluster("abc")
    made.timers(rounds=2)
    return made


def forged(reply, values):
    """Return a copy of the reply with values that keel's own validation would reject."""
    copy = replace(reply)
    for name, value in values.items():
        object.__setattr__(copy, name, value)
    return copy


def refuse(_):
    raise Refused("not-now", "no", "no")


UNPROVEN: dict[str, dict[str, object]] = {
    "an epoch": {"epoch": 2**53 - 1},
    "a CRL number": {"crl_number": 2**53 - 1},
    "an intermediate": {"intermediate": "ab" * 20},
}
OUT_OF_RANGE: dict[str, dict[str, object]] = {
    "an epoch of 64 bits": {"epoch": 2**63},
    "an epoch of a thousand digits": {"epoch": 10**1000},
    "a negative epoch": {"epoch": -1},
    "a CRL number that no CRL has": {"crl_number": 10**60},
    "a signer's epoch": {"holder_epoch": 2**63},
}


@pytest.mark.parametrize("claim", UNPROVEN)
def test_an_unproven_claim_stops_the_signer_at_most_once_an_hour(world, claim):
    host, before = world.host("a"), _crl_number(world)
    lies(world, "b", probe=lambda reply: replace(reply, **UNPROVEN[claim]))
    world.timers(rounds=6)
    assert files.load_restored(host) is None
    assert signing.require_signer(host)
    assert _crl_number(world) == before + 1
    kept = files.load_failures(host).entries
    assert [(one.code, one.subject) for one in kept] == [("memory-unproven", "memory")]
    assert kept[0].text.startswith("b ")


@pytest.mark.parametrize("claim", OUT_OF_RANGE)
def test_a_response_with_a_number_out_of_range_is_ignored(world, claim):
    host = world.host("a")
    lies(world, "b", probe=lambda reply: forged(reply, OUT_OF_RANGE[claim]))
    found = probe_capable(State(host, world.loaded("a")))
    assert [one.display for one in found] == ["c"]
    assert files.load_restored(host) is None


def test_a_claim_followed_by_a_refusal_stops_the_signer_at_most_once_an_hour(world):
    """d is needed because the signer must hear from both members if there are only two others."""
    host = world.host("a")
    world.admit("d")
    world.timers(rounds=2)
    lies(world, "b", probe=lambda reply: replace(reply, epoch=reply.epoch + 1), tell=refuse)
    numbers = []
    for _ in range(8):
        world.timers("a", "c", "d")
        numbers.append(_crl_number(world))
    assert len(set(numbers)) <= 2
    assert files.load_restored(host) is None
    world.net.clock.sleep(stale_signer.IGNORED_SECONDS)
    world.timers("a", "c", "d", rounds=2)
    assert _crl_number(world) <= max(numbers) + 1


def _crl_number(world):
    return State(world.host("a")).crl.number


def test_only_a_record_that_the_node_signed_proves_its_disk_counter(world):
    record = says(world, "b", lived=10**9)
    before = ask_members(world.host("a")).remembered_count
    lies(world, "b", probe=lambda reply: replace(reply, newest_of_you=record))
    assert ask_members(world.host("a")).remembered_count == before
    lies(world, "b", probe=lambda reply: replace(reply, newest_of_you=b"{}"))
    assert ask_members(world.host("a")).remembered_count == before
    world.net.nodes["a"].power_off()
    world.boot("a")
    world.timers(rounds=2)
    assert world.formed("abc")


def test_a_member_cannot_report_the_state_of_another_members_etcd(tmp_path):
    """e is in the queue, and claims that the offline learner d has caught up."""
    world = growing.three_voters(tmp_path)
    world.etcd.catch_up_seconds = 10**6
    for name in "de":
        world.admit(name)
    world.timers(rounds=2)
    assert growing.learners(world) == ["d"]
    (learner,) = [m for m in growing.the_cluster(world).members.values() if m.learner]
    learner.caught_up = True  # 3.5.16 would promote it, dead or not
    growing.off(world, "d")
    voter = local_status.health(world.host("a"))
    assert voter is not None
    word = replace(voter, member_id=EtcdMemberId(learner.id), learner=True)
    lies(world, "e", probe=lambda reply: replace(reply, etcd=word))
    world.timers("a", "b", "c", "e", seconds=5.0, rounds=4)
    assert growing.voters(world) == "abc"


def test_repeated_enrolments_are_refused_and_the_ledger_stays_small(world):
    host, node = world.host("b"), world.loaded("b")
    signer = members.find(node.view, "a")
    reasons = []
    for n in range(MAX_UNEXPIRED + 4):
        key = certs.new_key(Secret(bytes(range(n, n + certs.KEY_ENTROPY_BYTES))))
        request = save_received.enrolment(host, node.mesh, node.identity.signing, key)
        try:
            enrol.request_grant(host, node, signer, request, node.key)
        except PeerError as error:
            reasons.append(error.reason)
    assert reasons == ["enrolment-too-many"] * 5
    ledger = files.load_ledger(world.host("a"))
    assert len(granted_to(ledger, node.key)) == MAX_UNEXPIRED
    number = revoke(world, "b")
    assert number == 2
    world.timers()
    assert _crl_number(world) == 2


def test_a_false_signer_record_does_not_keep_a_new_node_from_its_certificate(fresh):
    fresh.mesh("ab")
    fresh.admit("x", mode="cloud")
    node = fresh.loaded("b")
    body = SignerRecord(
        mesh=node.mesh,
        ed25519=node.key,
        epoch=2**53 - 1,
        generations=(Generation(number=1, root=Fingerprint("ab" * 32)),),
    )
    envelope = dsse.seal(HOLDER, body, node.identity.signing)
    fake = dsse.with_signature(envelope, dsse.root_key_id(Fingerprint("ab" * 32)), bytes(70))
    with store.locked(fresh.host("b")):
        _, merged = store.merge_into(fresh.host("b"), node, (dsse.encode(fake),))
    assert merged.added
    fresh.timers()
    fresh.node("c")
    assert signer_of(State(fresh.host("x"), fresh.loaded("x"))) == node.key
    fresh.admit("c", "x")
    fresh.timers()
    assert files.load_intermediate(fresh.host("c")) is not None
    assert signer_of(State(fresh.host("c"), fresh.loaded("c"))) == fresh.loaded("a").key


@pytest.mark.parametrize(
    "name", ["record", "cluster.json", "queue.json", "crl.der", "holder", "failures.json"]
)
def test_a_damaged_state_file_is_reported_and_does_not_stop_the_status(world, name):
    path = world.host("c").paths.etcd / name
    path.write_bytes(b"garbage")
    found = status_json(world.host("c"))
    assert str(path) in json.dumps(found["warnings"])
    assert status.status.run(world.host("c"), check=False, long=True).text
    seen = status_json(world.host("a"))["members"]
    assert isinstance(seen, list)
    assert {one["name"]: one["state"] for one in seen}["c"] == "up"
