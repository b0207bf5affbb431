"""Recovery records and ballots that are composed by hand, so that dishonest ones can be made."""

import random

from keel.mesh.membership import dsse, members, roster
from keel.mesh.membership.records import (
    BALLOT,
    KEY_REMOVAL,
    RECOVERY_KEY,
    SIGNER_COPY,
    Ballot,
    FileRef,
    KeyRemoval,
    RecoveryKey,
    SignerCopy,
)
from keel.values.types import RecordHash
from tests.factories_mesh import ROOT, Mesh, at, key, nonce, seal, wg

MESH = Mesh()
FILE = FileRef(digest=RecordHash("cd" * 32), size=100)


def key_body(by, name, *, after=None, handed_over=False, settled=(), n=0):
    """The member `by` names the recovery key `name`, which is also its recipient."""
    return RecoveryKey(
        mesh=MESH.id,
        ed25519=key(by),
        key=key(name),
        sealing=wg(name),
        recipient=name,
        seed=FILE,
        previous=after and key(after),
        handed_over=handed_over,
        settled=MESH.hashes(*settled),
        time=at(n),
    )


def names_key(by, name, **fields):
    return seal(RECOVERY_KEY, key_body(by, name, **fields), by)


def hands_over(by, old, new):
    return seal(RECOVERY_KEY, key_body(by, new, after=old, handed_over=True), by, old)


def key_removal_body(by, recovery, subject, *, standing=(), n=0):
    return KeyRemoval(
        mesh=MESH.id,
        ed25519=key(by),
        key=key(recovery),
        subject=key(subject),
        standing=MESH.hashes(*standing),
        time=at(n),
    )


def key_removal(by, recovery, subject, **fields):
    return seal(KEY_REMOVAL, key_removal_body(by, recovery, subject, **fields), by, recovery)


def copy_body(by, counter=1):
    return SignerCopy(
        mesh=MESH.id,
        ed25519=key(by),
        key=key("K"),
        counter=counter,
        file=FILE,
        content=FILE.digest,
        root=ROOT.root,
        time=at(0),
    )


def signer_copy(by, counter=1):
    return seal(SIGNER_COPY, copy_body(by, counter), by)


def ballot_body(by, subject, electorate, *, departed, standing=()):
    return Ballot(
        mesh=MESH.id,
        subject=key(subject),
        standing=MESH.hashes(*standing),
        electorate=(dsse.record_hash(MESH.genesis), *MESH.hashes(*electorate)),
        departed=tuple(map(key, departed)),
        voter=key(by),
        time=at(0),
        nonce=nonce("ballot", by, subject),
    )


def ballot(by, subject, electorate, **fields):
    return seal(BALLOT, ballot_body(by, subject, electorate, **fields), by)


def outcome_of(held):
    """The names of the members, and the name of the recovery key."""
    view = members.view(held)
    names = "".join(sorted(member.name for member in view.members))
    return names, view.recovery_key and view.recovery_key.recipient


def outcome(*raws):
    """The outcome of these records. It must be the same in whichever order they arrive."""
    whole = MESH.roster(*raws)
    for seed in range(3):
        held = MESH.empty
        for raw in random.Random(seed).sample(raws, len(raws)):
            held = roster.merge(held, [raw]).roster
        held = roster.merge(held, raws).roster  # a record that came before its author comes again
        assert members.view(held) == members.view(whole)
    return outcome_of(whole)


def with_lower_hash(make, *than):
    """The first record `make(n)` that sorts before these. An author can try until it has one."""
    lowest = min(MESH.hashes(*than))
    return next(raw for raw in map(make, range(10_000)) if MESH.hashes(raw)[0] < lowest)
