"""Revocation: the signer's ledger line, the CRL that follows from it, and its way to every member.

(V1) The ledger's line is durable before the CRL that follows from it; run again after a kill in
     between it comes to the same CRL.
(V2) The CRL holds what all that are known here hold, and what the ledger revoked: it never loses a
     serial before its certificate has ended by a time that other clocks vouched for, nor one that
     another signer revoked before it heard of this one. Each has a number of its own, one above the
     highest known.
(V3) A revocation covers every intermediate ever granted to a member, in every generation.
(V4) Who was removed mesh-wide is revoked: by the signer's tend once it hears of the removal, and at
     once for whoever brings it. Nobody can ask for more: everything else is the signer's own.
(V5) So is a grant whose join is never confirmed. Whom the signer granted to is in its ledger, and
     whose claim is over is said by the invite, which is remembered for a day after it closed
     (keel.mesh.invite.invitestate, I3). So nothing else is noted, and no kill leaves a grant that
     nobody watches.
(C1) Taken only when signed under a root that is trusted here and of a higher number than any copy
     on this node: never lower, and nobody's but the signer's.
(C2) It is parsed in the same breath in which it is written, whole or not at all: never absent.
(C3) A copy that is damaged or gone is replaced by another one: from the roster, or from what is
     laid for etcd.
(C4) The signer signs the next one with a third of the time to its nextUpdate left, when another
     root signs now, or when a clock that ran ahead dated it; not while its root is not valid
     either, for then it is this clock that is behind. One past its nextUpdate still counts.
"""

from __future__ import annotations

from datetime import timedelta
from ipaddress import IPv6Address

from cryptography import x509

from keel.errors import DiskTrouble, PeerError, PkiRejected, Refused
from keel.mesh import etcdconf
from keel.mesh.channel import rpc
from keel.mesh.channel.handlertypes import Request
from keel.mesh.etcdca import signing
from keel.mesh.etcdconf import localetcd
from keel.mesh.etcdconf.localetcdplan import until_clock
from keel.mesh.etcdmsg import KIND_REVOCATION, Revocation, Revoke, RevokeAnswer
from keel.mesh.etcdpki import certs, crls
from keel.mesh.etcdpki.certs import Authority, Serial
from keel.mesh.etcdpki.crls import CRL_LIFE, Crl, Reason, Revoked, unite
from keel.mesh.etcdpki.ledger import Event, GrantLine, ended, live_grant
from keel.mesh.etcdstate import files
from keel.mesh.etcdstate.bootstraps import cancel
from keel.mesh.etcdstate.signer import signer_member, why_none
from keel.mesh.etcdstate.state import State
from keel.mesh.invite.files import load_invites
from keel.mesh.invite.invitestate import Claim, Phase, claimed_members, open_at
from keel.mesh.membership import dsse
from keel.mesh.membership.records import CRL, MAX_CRL_BYTES, CrlRecord
from keel.mesh.node import store
from keel.mesh.node.store import Node
from keel.mesh.node.units import kick_tend
from keel.outcome import StepResult, Waiting, done, nothing, waits
from keel.ports import Host
from keel.types import Nonce, SigningKey
from keel.unitnames import SYNC_UNIT

REVOKE = "revoke"
NAME = "revocation"
CRL_NAME = "crl"
CLAIMS = "claims"
ENDED_FOR = timedelta(days=30)
"""Members' clocks may be wrong, too."""
REFRESH = CRL_LIFE / 3


def revoke(host: Host, node: Node, key: SigningKey, reason: Reason) -> int:
    """Revoke all that was ever granted to this member (V3); the number of the CRL that says so,
    which is on disk. Already so, or nothing granted, is fine. On the signer only; hold the lock."""
    signing.require_signer(host)
    if live_grant(files.load_ledger(host), key) is not None:
        note(host, node.roster.founding.address_of(key), key, reason)
    return publish(host, node)


def revoke_generation(host: Host, node: Node, generation: int) -> None:
    """Revoke all that one root signed. On the signer only; hold the lock."""
    signing.require_signer(host)
    ledger = files.load_ledger(host)
    for line in ledger.lines:
        if line.generation == generation and line.serial not in ledger.revoked:
            note(host, line.address, line.ed25519, Reason.SUPERSEDED, line.serial)
    publish(host, node)


def take_ended(host: Host, node: Node) -> None:
    """Programs' certificates that a CRL revokes, in a ledger that is older than it. Hold the
    lock."""
    ledger = files.load_ledger(host)
    revoked = {one.serial: one.reason for crl in _known(State(host, node)) for one in crl.revoked}
    for line in ledger.lines:
        reason = revoked.get(line.serial) if line.serial else None
        if line.event is Event.CREDENTIAL and reason and line.serial not in ledger.revoked:
            note(host, line.address, line.ed25519, reason, line.serial)


def note(
    host: Host,
    address: IPv6Address,
    key: SigningKey,
    reason: Reason,
    serial: Serial | None = None,
) -> None:
    """In the ledger; without a serial all that was granted to the pair."""
    line = GrantLine(
        event=Event.REVOKED,
        address=address,
        ed25519=key,
        time=host.clock.now(),
        serial=serial,
        reason=reason,
    )
    files.append_grant(host, line)


def publish(host: Host, node: Node) -> int:
    """Bring the CRL on disk to what the ledger says (V1, V2); its number, which stays when nothing
    was missing. Hold the lock."""
    whole = _whole(State(host, node))
    if whole is None:
        return issue(host, node)
    files.save_crl(host, whole.der)
    return whole.number


def issue(
    host: Host,
    node: Node,
    *,
    above: int = 0,
    restored: bool = False,
    root: Authority | None = None,
) -> int:
    """A new CRL whatever was there, told to every member and on disk, its number above all that is
    known here and `above`: for its next update, and for a signer whose disk was put back
    (`restored`: it has asked its members). `root`: signed by that one, which does not count yet.
    Refused (crl-too-large). Hold the lock."""
    authority = root or signing.require_signer(host, restored=restored)
    held = newest_known(State(host, node))
    number = 1 + max(held.number if held else 0, above)
    der = crls.new_crl(authority, _wanted(State(host, node)), number=number, now=host.clock.now())
    if len(der) > MAX_CRL_BYTES:
        raise Refused(
            "crl-too-large",
            f"the CRL would have {len(der)} bytes, and a record carries {MAX_CRL_BYTES}",
            "remove fewer members at a time; `keel mesh etcd status` shows the CRL's number",
        )
    generation = certs.generation_of(authority.certificate)
    record = CrlRecord(
        mesh=node.mesh, ed25519=node.key, generation=generation, number=number, der=der
    )
    store.merge_into(host, node, (dsse.encode(dsse.seal(CRL, record, node.identity.signing)),))
    files.save_crl(host, der)
    host.units.start(SYNC_UNIT, block=False)
    return number


def _wanted(state: State) -> list[Revoked]:
    """All that a CRL has to hold now (V2). Whose certificate ended long ago is left out, but only
    by the highest time that was vouched for, which no wrong clock moves."""
    ledger, highest = state.ledger, state.highest_time
    over = ended(ledger, highest.time - ENDED_FOR) if highest else frozenset()
    found = unite(ledger.revoked.values(), *(one.revoked for one in _known(state)))
    return [one for one in found if one.serial not in over]


def _whole(state: State) -> Crl | None:
    """The newest CRL, where it has all that it has to hold."""
    held = newest_known(state)
    has = {one.serial for one in held.revoked} if held else set()
    return held if all(one.serial in has for one in _wanted(state)) else None


def newest_known(state: State) -> Crl | None:
    """The CRL of the highest number that this node has anywhere: in its state, laid for etcd, in
    the roster; only what a root that it trusts has signed. None when there is none."""
    return max(_known(state), key=lambda one: one.number, default=None)


def _known(state: State) -> tuple[Crl, ...]:
    roots = state.roots or _own_root(state)
    raws = [
        state.raw_crl,
        _laid(state.host),
        *(
            one.body.der
            for one in state.node.roster.entries.values()
            if isinstance(one.body, CrlRecord)
        ),
    ]
    found = []
    for raw in raws:
        try:
            found.append(crls.read_crl(raw or b"", roots))
        except PkiRejected:
            continue  # missing, damaged or a stranger's: another copy counts
    return tuple(found)


def _own_root(state: State) -> tuple[x509.Certificate, ...]:
    """A signer whose root was just made has granted nothing to itself yet, and trusts no root."""
    own = state.authority
    return (own.certificate,) if own else ()


def _laid(host: Host) -> bytes | None:
    """None as well where it can't be read: in the channel's process, or on a damaged disk."""
    try:
        laid = host.overlay.laid(etcdconf.CRL_FILE)
    except DiskTrouble:
        return None
    return laid.reveal() if laid else None


def obey(asked: Request) -> RevokeAnswer:
    """The channel's kind `revoke`; Refused `revocation-not-yours`, `not-the-holder`, or while the
    signer may not sign. The envelope is signed for a signer of the last release: here the channel
    has proven who asks, and nobody can ask for more than a removal that counts (V4)."""
    host = asked.host
    wanted: Revoke = asked.body
    gone = dsse.reopen(Revocation, wanted.revocation).ed25519
    with store.locked(host, "the mesh"):
        signing.require_signer(host)
        node, merged = store.merge_held(host, store.require(host), wanted.records)
        if gone not in node.view.removed:
            raise Refused(
                "revocation-not-yours",
                "the signer knows of no removal of that node which counts for all",
                "`keel mesh sync` here: the signer revokes it once it has heard",
            )
        number = revoke(host, node, gone, Reason.CESSATION)
    if merged.added:
        host.units.start(SYNC_UNIT, block=False)
    kick_tend(host)
    return RevokeAnswer(crl_number=number)


def ask_signer(host: Host, node: Node, key: SigningKey) -> int | Waiting:
    """Bring the signer the removal of this key: its CRL's number, or what that waits for. The
    signer hears of the removal by itself as well."""
    what = "the revocation of a removed member's certificates"
    signer = signer_member(State(host, node))
    if signer is None:
        return Waiting(what=what, waiting_for="a signer", why=why_none(State(host, node)))
    body = Revocation(
        mesh=node.mesh,
        address=node.roster.founding.address_of(key),
        ed25519=key,
        by=node.key,
        reason=Reason.CESSATION,
        time=host.clock.now(),
        nonce=Nonce(host.random.bytes(16).hex()),
    )
    wanted = Revoke(
        revocation=dsse.encode(dsse.seal(KIND_REVOCATION, body, node.identity.signing)),
        records=tuple(node.roster.entries[one].raw for one in node.view.removed.get(key, ())),
    )
    try:
        return rpc.call(host, node, signer, REVOKE, wanted, RevokeAnswer).body.crl_number
    except PeerError as error:
        return Waiting(what=what, waiting_for=signer.display, why=error.text)


def revoke_removed(state: State) -> StepResult:
    """The signer's: revoke whoever was removed mesh-wide (V4), and finish what a kill left."""
    host, node = state.host, state.node
    if state.clock_is_off:
        return waits(NAME, until_clock("the revocation of who was removed"))
    whole = _whole(state)
    if whole is not None and not _still_granted(state):
        return nothing(NAME, f"CRL {whole.number} has all that was revoked")
    with store.locked(host, "the mesh"):
        node = store.require(host)
        for key in _still_granted(State(host, node)):
            revoke(host, node, key, Reason.CESSATION)
        number = publish(host, node)
    return done(NAME, f"CRL {number} revokes who was removed", is_open=True)


def _still_granted(state: State) -> list[SigningKey]:
    """Who was removed, and has a certificate that counts."""
    ledger = state.ledger
    return [key for key in state.node.view.removed if live_grant(ledger, key) is not None]


def revoke_unconfirmed(state: State) -> StepResult:
    """On the signer: end what it granted to joins that were not confirmed in time."""
    host, node = state.host, state.node
    if not _lapsed(state):
        return nothing(CLAIMS, "no join that was granted to has lapsed")
    if host.files.exists(host.paths.behind) or state.clock_is_off:
        return waits(CLAIMS, until_clock("the end of a claim"))
    with store.locked(host, "the mesh"):
        node = store.require(host)
        for claim in _lapsed(State(host, node)):
            # the reservation first: the grant is what is looked for
            files.save_bootstrap_log(host, cancel(files.load_bootstrap_log(host), claim.ed25519))
            revoke(host, node, claim.ed25519, Reason.CESSATION)
    return done(CLAIMS, "revoked what was granted to joins that were not confirmed")


def _lapsed(state: State) -> list[Claim]:
    """Claims that are over, of nodes that are no members and have a certificate that counts."""
    invites, now, ledger = load_invites(state.host), state.host.clock.now(), state.ledger
    claimed = {claim.ed25519 for claim in claimed_members(invites, now).values()}
    over = [one.claim for one in invites if one.phase is not Phase.SPENT and not open_at(one, now)]
    return [
        claim
        for claim in over
        if claim is not None
        and claim.ed25519 not in claimed
        and state.node.view.by_key(claim.ed25519) is None
        and live_grant(ledger, claim.ed25519) is not None
    ]


def spread_crl(state: State) -> StepResult:
    """Take the newest CRL that this node knows of; the signer also keeps it fresh, with its
    root."""
    host = state.host
    if not state.roots:
        return nothing(CRL_NAME, "this node trusts no root yet")
    held = _newest(state)
    found = nothing(CRL_NAME, f"CRL {held.number} is the newest known here")
    if state.raw_crl != held.der:
        with state.locked() as current:
            held = _newest(current)
            files.save_crl(host, held.der)
        found = done(CRL_NAME, f"took CRL {held.number}")
    root = state.authority
    if root is None or not _is_due(host, held, root.certificate):
        return found
    left = localetcd.held_up(host, state.node, "the next CRL")
    if left is not None:
        return waits(CRL_NAME, left)
    with store.locked(host, "the mesh"):
        number = issue(host, store.require(host))
    return done(CRL_NAME, f"CRL {number} goes to every member", is_open=True)


def _newest(state: State) -> Crl:
    newest = newest_known(state)
    if newest is None:
        raise Refused(
            "crl-missing",
            "no CRL that a trusted root signed is on this node",
            "run `keel mesh sync`, then `keel mesh etcd tend`; the signer has the newest",
        )
    return newest


def _is_due(host: Host, held: Crl, root: x509.Certificate) -> bool:
    """Whether the next one is to be signed (C4)."""
    now = host.clock.now()
    fresh = held.next_update - now > REFRESH
    dated = held.this_update <= max(now, root.not_valid_before_utc)
    return not (fresh and dated and held.signer == certs.fingerprint(root))
