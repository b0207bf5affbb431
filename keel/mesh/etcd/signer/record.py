"""The signing record says which node signs, with which root, and which roots are trusted.

A mesh has no signing record until its root is replaced or its signer moves.
keel.mesh.etcd.signer.succession decides which record a node follows.

Invariants:
* A record is signed by the node that it names, and by the root that it names as signing.
* (R1) A record is in force once it is on the signer's disk. Only then is it published in the
  roster, so a signer never publishes a decision that a crash could make it forget.
* (R2) A record that no member could accept has no effect on the epoch of the next record.
* (R3) A node that replaces a lost signer skips epochs. So its record outranks the records that the
  lost signer sent only to members that are offline now.
* The signer's record outranks each record of a removed signer, and each record that the signer has
  lost in a restore. Otherwise a member that follows such a record would never follow the signer.
* After a node's first grant, only a signing record changes the roots that the node trusts.
"""

from collections.abc import Iterable

from cryptography import x509

from keel.mesh.etcd.ca import signing
from keel.mesh.etcd.signer import state as signer_state, succession
from keel.mesh.etcd.signer.succession import find_newer as find_newer
from keel.mesh.etcdmsg import seal_by_root
from keel.mesh.etcdpki import bundle, certs
from keel.mesh.etcdstate import files, lost_records, signer
from keel.mesh.etcdstate.remedies import SIGNER_SOURCES
from keel.mesh.etcdstate.state import State
from keel.mesh.membership import dsse
from keel.mesh.membership.records import (
    MAX_COUNTER,
    SIGNING,
    Direction,
    SignerRecord,
    SigningRecord,
)
from keel.mesh.node import store, units
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.results import rule_names
from keel.results.errors import Internal, Refused
from keel.results.outcome import StepResult, done, nothing

MAX_SUCCESSOR_LEAD = 1000  # epochs; a rotation uses at most four
SKIPPED_EPOCHS = 16  # more than a signer uses while it reaches only a few members (R3)


def decide(
    host: Host,
    node: Node,
    *,
    signs: int,
    roots: tuple[x509.Certificate, ...],
    direction: Direction = Direction.FORWARD,
    programs: int | None = None,
) -> None:
    """Put a record in force by which this node signs (R1). The caller holds the lock.

    `follow` publishes the record.
    """
    authority = files.load_generation(host, signs)
    if authority is None or authority.certificate not in roots:
        raise Internal(f"root g{signs} cannot sign: its key is missing, or it is not trusted")
    raw = draft(host, node, authority, roots=roots, direction=direction, programs=programs)
    host.files.write(host.paths.signing, raw)


def draft(
    host: Host,
    node: Node,
    authority: certs.Authority,
    *,
    roots: tuple[x509.Certificate, ...],
    direction: Direction = Direction.FORWARD,
    programs: int | None = None,
    skip: int = 0,
) -> bytes:
    """Sign a record that names this node, without putting it in force. It skips `skip` epochs."""
    record = SigningRecord(
        mesh=node.mesh,
        ed25519=node.key,
        epoch=next_epoch(host, node, limit=MAX_COUNTER - skip) + skip,
        roots=tuple(map(certs.der, roots)),
        signs=certs.generation_of(authority.certificate),
        direction=direction,
        time=host.clock.now(),
        programs=programs,
    )
    return seal_by_root(SIGNING, record, authority, member=node.identity.signing)


def next_epoch(host: Host, node: Node, *, limit: int = MAX_COUNTER) -> int:
    """Return an epoch above that of every record that a member could accept.

    Any member can publish a record with any epoch, so other records do not count (R2). Raises
    Refused if the epoch would exceed `limit`.
    """
    state = State(host, node)
    epoch = signer.signer_epoch(succession.up_to_date(state))
    if signer.verified_signer(state) in node.view.removed:
        epoch = max([epoch, *_successor_epochs(node, epoch)])
    if epoch >= limit:
        raise Refused(
            "signer-epoch",
            f"cannot change the signer or the root: the counter of such changes is at {epoch}, and"
            " cannot go higher",
            "treat the signer as stolen, because keel itself never sets the counter that high."
            " Create a new mesh as SECURITY.md describes",
        )
    return epoch + 1


def _successor_epochs(node: Node, accepted: int) -> list[int]:
    """Return the epochs of the records that claim to follow the record of a removed signer.

    This node may reject such a claim while other members accept it, because each member has its own
    trust roots. A real successor continues from the `accepted` epoch, so a claim far above that
    epoch is ignored.
    """
    return [
        record.body.epoch
        for record in succession.published(node)
        if record.body.epoch <= accepted + MAX_SUCCESSOR_LEAD and succession.verified_root(record)
    ]


def root_for_takeover(host: Host, node: Node, state: signer_state.SignerState) -> certs.Authority:
    """Return the root with which this node would sign, given another signer's files."""
    record = succession.up_to_date(State(host, node)).signing_record
    for root in files.load_roots(host) if record is None else signer.roots(record):
        number = certs.generation_of(root)
        if number > (record.signs if record else 1):
            continue  # Some etcd members may not trust this root yet.
        authority = signer_state.authority_of(state, number)
        if authority is not None and authority.certificate == root:
            return authority
    raise Refused(
        rule_names.SIGNER_STATE,
        f"the signer's files contain no key of a root that {node.name} can sign with. They are"
        " missing, from another mesh, or from before the root was replaced",
        f"name {SIGNER_SOURCES}",
    )


def draft_takeover(
    host: Host, node: Node, state: signer_state.SignerState, *, skip: int = 0
) -> bytes:
    """Draft the record by which this node takes over with another signer's files.

    An open rotation continues. If the files lack the new root's key, the rotation is rolled back.
    """
    authority = root_for_takeover(host, node, state)
    record = succession.up_to_date(State(host, node)).signing_record
    roots = files.load_roots(host) if record is None else signer.roots(record)
    direction = Direction.FORWARD
    programs = None
    if signer_state.authority_of(state, certs.generation_of(roots[0])) is None:
        direction = Direction.BACK
    elif record is not None:
        direction, programs = record.direction, record.programs
    return draft(
        host, node, authority, roots=roots, direction=direction, programs=programs, skip=skip
    )


def check(state: State) -> StepResult:
    """Call `follow`, unless this node has already applied the newest record.

    This is a step of the tend.
    """
    host, node = state.host, state.node
    record = state.signing_record
    if find_newer(state) is not None or host.files.exists(host.paths.signer_state):
        return follow(host)
    if forgotten := succession.forgotten_own_record(state):
        raise signing.key_missing(node, forgotten.signs)
    if succession.claimant(state) is not None:
        confirmed = succession.ask_guarantors(state)
        if find_newer(state, confirmed) is not None:
            return follow(host, confirmed)
        if refusal := succession.unconfirmed(state):
            raise refusal
    if missed := succession.ask_former_signer(state):
        return _follow_removed(state, missed)
    if record is None:
        signing.check_first_key(state)
        return _unchanged(record)
    published = [entry.body for entry in node.roster.entries.values()]
    if record not in published or state.roots != signer.roots(record):
        return follow(host)
    if record.ed25519 == node.key:
        statement = state.statement if state.statement in published else None
        if state.authority is None or statement is None or statement.epoch < record.epoch:
            return follow(host)
        if _rival_epochs(node, record):
            return _outrank_rivals(host)
    return _unchanged(record)


def _follow_removed(state: State, raw: bytes) -> StepResult:
    """This node then knows that the signer is lost, and can replace it."""
    host = state.host
    with store.locked_node(host) as node:
        if signer.signer_epoch(State(host, node)) == signer.signer_epoch(state):
            host.files.write(host.paths.signing, raw)
    follow(host)
    return done("learned that the signer has moved to a member that was removed since")


def _rival_epochs(node: Node, record: SigningRecord) -> list[int]:
    """Return the epochs of the records that keep a member from following this signer's record.

    This node may have signed such a record before a restore. Or a member that is removed by now
    has signed it, while that member and this node did not hear of each other. That member counts
    only if it has once signed with a root that this node has trusted (R2).
    """
    records = succession.published(node)
    return [
        rival.body.epoch
        for rival in records
        if rival.body != record
        and record.epoch <= rival.body.epoch <= record.epoch + MAX_SUCCESSOR_LEAD
        and (rival.body.ed25519 == node.key or _is_of_former_signer(node, rival, records))
    ]


def _is_of_former_signer(
    node: Node, rival: succession.Published, records: list[succession.Published]
) -> bool:
    own = (one.body for one in records if one.body.ed25519 == node.key)
    trusted = bundle.fingerprints(tuple(root for body in own for root in signer.roots(body)))
    by_author = (one for one in records if one.body.ed25519 == rival.body.ed25519)
    roots = (succession.verified_root(one) for one in by_author)
    return not rival.of_member and any(root in trusted for root in roots)


def _outrank_rivals(host: Host) -> StepResult:
    """Sign the record in force again, with an epoch above those of its rivals."""
    with store.locked_node(host) as node:
        authority, record = signing.require_signer(host), files.load_signing_record(host)
        if record and (epochs := _rival_epochs(node, record)):
            lost_records.note(host)  # The ledger lacks what was signed under a rival.
            raw = draft(
                host,
                node,
                authority,
                roots=signer.roots(record),
                direction=record.direction,
                programs=record.programs,
                skip=max(epochs) - record.epoch,
            )
            host.files.write(host.paths.signing, raw)
    return follow(host)


def _unchanged(record: SigningRecord | None) -> StepResult:
    if record is None:
        return nothing("the signer and the root have never changed")
    return nothing(f"root g{record.signs} signs (signing record {record.epoch})")


def follow(host: Host, confirmed: Iterable[SignerRecord] = ()) -> StepResult:
    """Adopt the newest acceptable record, publish it, and update the trusted roots.

    For `confirmed`, see `find_newer`.
    """
    with store.locked_node(host) as node:
        newer = find_newer(State(host, node), confirmed)
        if newer is not None:
            host.files.write(host.paths.signing, newer)
        record = files.load_signing_record(host)
        if record is None or record.ed25519 != node.key:
            signer_state.discard_expired(host)
        if record is None:
            signing.check_first_key(State(host, node))
            return _unchanged(record)
        envelopes = [files.load_signing_envelope(host) or b""]  # It may be unpublished (R1).
        if record.ed25519 == node.key:
            signer_state.install(host)
            envelopes.append(_update_statement(host, node, record))
        published = bool(store.merge_locked(host, node, envelopes)[1].added)
        roots = signer.roots(record)
        on_disk = files.load_roots(host)
        if on_disk and on_disk != roots:
            host.files.write(host.paths.etcd_trust, bundle.encode_bundle(roots))
    if published:
        units.trigger_sync(host)
    if published or newer is not None:
        signs = f"{node.name_of(record.ed25519)} signs with root g{record.signs}"
        return done(f"applied signing record {record.epoch}, by which {signs}", is_open=True)
    return _unchanged(record)


def follow_newer(host: Host) -> None:
    """Put the record in force that `succession.up_to_date` has assumed, if there is one."""
    if find_newer(State(host)) is not None:
        follow(host)


def newest_published(host: Host, node: Node) -> bytes | None:
    """Return the roster's newest record that a trusted root signed, to replace a damaged file."""
    trusted = bundle.fingerprints(files.load_roots(host))
    signed = [
        record.raw
        for record in succession.published(node)
        if record.of_member and succession.verified_root(record) in trusted
    ]
    return signed[-1] if signed else None


def _update_statement(host: Host, node: Node, record: SigningRecord) -> bytes:
    """Return the signer's statement for this record. Grants and cluster records carry it."""
    root = State(host).authority
    if root is None:
        raise signing.key_missing(node, record.signs)
    statement = files.load_statement_envelope(host)
    if statement is None or dsse.reopen(SignerRecord, statement).epoch < record.epoch:
        statement = signing.sign_statement(node, root, record.epoch, signer.generations(record))
        host.files.write(host.paths.signer_statement, statement)
    return statement
