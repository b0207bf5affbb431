"""Helpers for the tests of SECURITY.md: typed commands, and what a stolen signing key can sign."""

from keel.mesh.channel import exchange, rpc
from keel.mesh.etcdpki import certs
from keel.mesh.etcdstate import files
from keel.mesh.membership import dsse, members
from keel.mesh.membership.records import ADMISSION, VOTE, Admission, Vote
from keel.mesh.node import store
from keel.results.errors import PeerError
from keel.values.types import Capability, NodeName
from tests import factories_mesh
from tests.flow.arranged import arranged
from tests.flow.commands import document, typed
from tests.flow.growing import three_in_a_cluster
from tests.flow.world import World

PASSPHRASE = "four random words are easy"


@arranged
def three_without_etcd(scratch, *, has_key=True):
    """a has admitted b and c. x is a machine outside the mesh."""
    world = World(scratch)
    world.mesh("abc", spare="x", mode="cloud", has_key=has_key)
    world.timers(*"abc", seconds=1)
    return world


@arranged
def three_with_an_export(scratch):
    """a, b and c are voters. a is the signer, and has exported its keys. No recovery key exists."""
    world = three_in_a_cluster(scratch, has_key=False)
    (home(world) / "passphrase").write_text(PASSPHRASE)
    run(world, "a", f"mesh etcd signer export {export_options(world)}")
    return world


def home(world):
    return world.net.nodes["a"].root


def export_options(world):
    return f"{home(world)}/export --passphrase-file {home(world)}/passphrase"


def run(world, name, line):
    """Type a command that has to succeed, and run the passes that it starts."""
    status, _, errors = typed(world, name, line)
    assert status == 0, errors
    world.settle()


def refusal(world, name, line):
    """The rule by which a command is refused."""
    _, answer = document(world, name, line)
    return answer["rule"]


def members_at(world, name):
    return sorted(member.name for member in world.loaded(name).view.members)


def is_peer(world, name, *, of):
    return world.loaded(name).address in world.peers(of)


def ask(world, sender, receiver, kind, body, answer):
    """Send one message, and return the body of the answer."""
    node = world.loaded(sender)
    member = members.find(node.view, receiver)
    return rpc.call(world.host(sender), node, member, kind, body, answer).body


def deliver(world, sender, receiver, records):
    """Send records to a member. The answer is lost if they remove the sender's WireGuard peer."""
    request = exchange.RosterRequest(digest="", records=tuple(records))
    try:
        ask(world, sender, receiver, exchange.ROSTER, request, exchange.RosterAnswer)
    except PeerError as error:
        assert error.reason == "timeout", error  # noqa: PT017


def admit_key(world, thief, name, wireguard=None):
    """The admission of a key that the thief has made. No invite and no machine are involved."""
    node, key = world.loaded(thief), factories_mesh.key(name)
    admission = Admission(
        mesh=node.mesh,
        name=NodeName(name),
        ed25519=key,
        address=node.roster.founding.address_of(key),
        wireguard=wireguard or factories_mesh.wg(name),
        capability=Capability.NONE,
        admitted_by=node.key,
        time=world.net.clock.now(),
        nonce=factories_mesh.nonce(name),
    )
    return node.seal(ADMISSION, admission)


def outvote(world, thief, victims):
    """The records by which the thief admits the keys p and q, and all three vote on each victim.
    Each vote has the smallest electorate that is valid."""
    node = world.loaded(thief)
    admissions = [admit_key(world, thief, name) for name in "pq"]
    records = [*admissions]
    for victim in victims:
        subject = world.loaded(victim).key
        chains = {*members.chain(node.roster, node.key), *members.chain(node.roster, subject)}
        electorate = _hashes({*chains, *admissions})
        for voter in (node.identity.signing, *map(factories_mesh.pair, "pq")):
            vote = Vote(
                mesh=node.mesh,
                subject=subject,
                standing=_hashes(chains),
                electorate=electorate,
                voter=voter.public,
                time=world.net.clock.now(),
                nonce=factories_mesh.nonce(victim),
            )
            records.append(dsse.encode(dsse.seal(VOTE, vote, voter)))
    return records


def _hashes(records):
    return tuple(sorted(dsse.record_hash(factories_mesh.envelope_of(raw)) for raw in records))


def keep(world, name, records):
    """Add records to a node's own roster."""
    host = world.host(name)
    with store.locked_node(host) as node:
        store.merge_locked(host, node, records)


def intermediate_of(world, name):
    _, granted = files.load_intermediate(world.host(name))
    return granted.certificate


def roots_at(world, name):
    """The fingerprints of the roots that a node trusts."""
    return {certs.fingerprint(root) for root in files.load_roots(world.host(name))}
