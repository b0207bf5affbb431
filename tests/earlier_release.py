"""What only an earlier release creates, and this release still reads: votes, and .sealed keys."""

import base64

from keel.mesh.membership import dsse, record_builder
from keel.mesh.membership.key_pairs import KEY_BYTES, wg_pair
from keel.mesh.membership.records import BALLOT, VOTE, Ballot, Removal, Vote
from keel.mesh.membership.resolver import resolve
from keel.mesh.node import store
from keel.values.record_types import fields_of
from keel.values.types import Secret


def new_vote(roster, pair, subject, *, now, nonce):
    """Return the record that `keel mesh remove --vote` of keel 0.11 signs."""
    resolution = resolve(roster)
    chains = [entry for key in resolution.live for entry in resolution.chain(key)]
    removal = record_builder.new_removal(roster, pair, subject, now=now, nonce=nonce)
    body = Vote(
        mesh=roster.mesh,
        subject=subject,
        standing=dsse.open_as(Removal, removal, "removal", pair.public).standing,
        electorate=tuple(sorted({roster.founding.record, *(entry.record for entry in chains)})),
        voter=pair.public,
        time=now,
        nonce=nonce,
    )
    if departed := tuple(sorted({entry.signer for entry in chains} - resolution.live)):
        return dsse.seal(BALLOT, Ballot(**fields_of(body), departed=departed), pair)
    return dsse.seal(VOTE, body, pair)


def store_vote(world, voter, name):
    host, subject = world.host(voter), world.loaded(name).key
    with store.locked_node(host) as node:
        pair, now = node.identity.signing, host.clock.now()
        vote = new_vote(node.roster, pair, subject, now=now, nonce=host.nonce())
        store.merge_into(host, node, (dsse.encode(vote),))


def vote_out(world, name, voters):
    """Each voter stores a vote, and the syncs spread the votes."""
    for voter in voters:
        store_vote(world, voter, name)
    for voter in voters:
        world.sync(voter)
    world.settle()


def make_sealing_key(host, file):
    """Write the private key of .sealed copies, and return the public key."""
    pair = wg_pair(Secret(host.random.bytes(KEY_BYTES)))
    host.files.write(file, base64.b64encode(pair.private.reveal()) + b"\n")
    return pair.public
