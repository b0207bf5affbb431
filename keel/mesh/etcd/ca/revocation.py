"""Revokes certificates, and distributes the CRL through the roster.

A revocation goes into the ledger first, so an interrupted one is finished by the next pass. A new
CRL unites the ledger with every CRL known here, and so keeps what another signer revoked. Members
use the CRL with the highest number that a trusted root signed.
"""

from contextlib import suppress
from datetime import timedelta
from ipaddress import IPv6Address

from cryptography import x509

from keel.errors import DiskTrouble, PeerError, PkiRejected, Refused
from keel.mesh import etcdconf
from keel.mesh.channel import rpc
from keel.mesh.channel.handler_types import Request
from keel.mesh.etcd.ca import signing
from keel.mesh.etcd.local import plan as local_plan, service as local_etcd
from keel.mesh.etcdmsg import KIND_REVOCATION, Revocation, Revoke, RevokeAnswer
from keel.mesh.etcdmsg.verifygrants import SEE_STATUS, open_request
from keel.mesh.etcdpki import certs, crls
from keel.mesh.etcdpki.certs import Authority, Serial
from keel.mesh.etcdpki.crls import CRL_LIFE, Crl, Reason, Revoked, unite
from keel.mesh.etcdpki.ledger import Event, GrantLine, expired_serials, granted_to, has_unrevoked
from keel.mesh.etcdstate import bootstraps, files
from keel.mesh.etcdstate.signer import signer_member, why_no_signer
from keel.mesh.etcdstate.state import State
from keel.mesh.invite.files import load_invites
from keel.mesh.invite.invite_state import InvitePhase, claimed_members, open_at
from keel.mesh.membership.records import CRL, MAX_CRL_BYTES, CrlRecord
from keel.mesh.node import clock_skew, store, units
from keel.mesh.node.store import Node
from keel.outcome import StepResult, Waiting, done, nothing, waits
from keel.ports import Host
from keel.types import SigningKey

REVOKE = "revoke"
KEEP_EXPIRED = timedelta(days=30)  # in the CRL, because members' clocks may be wrong
REFRESH = CRL_LIFE / 3


def revoke(host: Host, node: Node, key: SigningKey, reason: Reason) -> int:
    """Revoke all certificates of a member, and return the CRL's number. Hold the lock."""
    signing.require_signer(host)
    if has_unrevoked(files.load_ledger(host), key):
        append_revocation(host, node.roster.founding.address_of(key), key, reason)
    return publish(host, node)


def revoke_generation(host: Host, node: Node, generation: int) -> None:
    """Revoke all that one root signed. Hold the lock."""
    signing.require_signer(host)
    ledger = files.load_ledger(host)
    for line in ledger.lines:
        if line.generation == generation and line.serial not in ledger.revoked:
            append_revocation(host, line.address, line.ed25519, Reason.SUPERSEDED, line.serial)
    publish(host, node)


def recover_revocations(host: Host, node: Node) -> None:
    """Copy revocations of credentials from the CRL into a ledger that is older. Hold the lock."""
    ledger = files.load_ledger(host)
    known = _known_crls(State(host, node))
    revoked = {entry.serial: entry.reason for crl in known for entry in crl.revoked}
    for line in ledger.lines:
        reason = revoked.get(line.serial) if line.serial else None
        if line.event is Event.CREDENTIAL and reason and line.serial not in ledger.revoked:
            append_revocation(host, line.address, line.ed25519, reason, line.serial)


def append_revocation(
    host: Host, address: IPv6Address, key: SigningKey, reason: Reason, serial: Serial | None = None
) -> None:
    """Append a revocation to the ledger. Without `serial` it covers the whole member."""
    now = host.clock.now()
    line = GrantLine(
        event=Event.REVOKED, address=address, ed25519=key, time=now, serial=serial, reason=reason
    )
    files.append_grant(host, line)


def publish(host: Host, node: Node) -> int:
    """Issue a CRL unless the newest is complete, and return the number. Hold the lock."""
    crl = _complete_crl(State(host, node))
    if crl is None:
        return issue(host, node)
    host.files.write(host.paths.etcd_crl, crl.der)
    return crl.number


def issue(
    host: Host, node: Node, *, above: int = 0, restored: bool = False, root: Authority | None = None
) -> int:
    """Sign and distribute a CRL, numbered above all known ones and `above`. `root` signs in place
    of the current root. For `restored`, see signing.require_signer. Hold the lock."""
    authority = root or signing.require_signer(host, restored=restored)
    state = State(host, node)
    crl = newest_known(state)
    number = 1 + max(crl.number if crl else 0, above)
    der = crls.new_crl(authority, _entries(state), number=number, now=host.clock.now())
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
    store.merge_into(host, node, (node.seal(CRL, record),))
    host.files.write(host.paths.etcd_crl, der)
    units.kick_sync(host)
    return number


def _entries(state: State) -> list[Revoked]:
    """What the CRL must list. Expiry goes by a time that other clocks confirmed, not by ours."""
    ledger, confirmed = state.ledger, state.highest_time
    expired = expired_serials(ledger, confirmed.time - KEEP_EXPIRED) if confirmed else frozenset()
    entries = unite(ledger.revoked.values(), *(crl.revoked for crl in _known_crls(state)))
    return [entry for entry in entries if entry.serial not in expired]


def _complete_crl(state: State) -> Crl | None:
    """The newest CRL, unless it lacks an entry."""
    crl = newest_known(state)
    listed = {entry.serial for entry in crl.revoked} if crl else set()
    return crl if all(entry.serial in listed for entry in _entries(state)) else None


def newest_known(state: State) -> Crl | None:
    return max(_known_crls(state), key=lambda crl: crl.number, default=None)


def _known_crls(state: State) -> list[Crl]:
    """Every valid copy on this node: in keel's state, installed for etcd, or in the roster."""
    roots = state.roots
    if not roots and state.authority:  # a new signer, before its own grant
        roots = (state.authority.certificate,)
    copies = [state.raw_crl]
    with suppress(DiskTrouble):  # the channel has no access to etcd's files
        if installed := state.host.overlay.laid(etcdconf.CRL_FILE):
            copies.append(installed.reveal())
    copies += [body.der for body in state.node.roster.bodies(CrlRecord)]
    valid = []
    for raw in filter(None, copies):
        with suppress(PkiRejected):
            valid.append(crls.read_crl(raw, roots))
    return valid


def handle_revoke(request: Request) -> RevokeAnswer:
    """Handle `revoke`. The authority is the removal in the roster, whoever signed the request."""
    host, body = request.host, request.body
    asked = open_request(Revocation, KIND_REVOCATION, body.revocation, request.node.mesh)
    with store.locked(host):
        signing.require_signer(host)
        node, merged = store.merge_locked(host, store.require(host), body.records)
        if asked.ed25519 not in node.view.removed:
            raise Refused(
                "revocation-not-yours",
                "the signer knows of no removal of that node which counts for all",
                "`keel mesh sync` here: the signer revokes it once it has heard",
            )
        grants = granted_to(files.load_ledger(host), asked.ed25519)
        stale = bool(grants) and grants[-1].time - asked.time > clock_skew.LIMIT
        number = 0 if stale or not grants else revoke(host, node, asked.ed25519, Reason.CESSATION)
    if merged.added:
        units.kick_sync(host)
    units.kick_tend(host)  # before a refusal too: it revokes whoever was removed
    if not grants:
        raise Refused("revocation-unknown", "nothing was ever granted to that node", SEE_STATUS)
    if stale:
        text = "the node was granted anew after this was signed"
        raise Refused("revocation-old", text, "nothing: the signer's next pass revokes it")
    return RevokeAnswer(crl_number=number)


def ask_signer(host: Host, node: Node, key: SigningKey) -> int | Waiting:
    """Have the signer revoke a removed member before its next tend. Returns the CRL's number;
    raises PeerError for a refusal that no waiting ends."""
    what = "the revocation of a removed member's certificates"
    state = State(host, node)
    signer = signer_member(state)
    if signer is None:
        return Waiting(what=what, waiting_for="a signer", why=why_no_signer(state))
    body = Revocation(
        mesh=node.mesh,
        address=node.roster.founding.address_of(key),
        ed25519=key,
        by=node.key,
        reason=Reason.CESSATION,
        time=host.clock.now(),
        nonce=host.nonce(),
    )
    request = Revoke(
        revocation=node.seal(KIND_REVOCATION, body),
        records=tuple(node.roster.raws[record] for record in node.view.removed.get(key, ())),
    )
    try:
        return rpc.call(host, node, signer, REVOKE, request, RevokeAnswer).body.crl_number
    except PeerError as error:
        if error.reason.startswith("revocation-") and error.reason != "revocation-not-yours":
            raise
        return Waiting(what=what, waiting_for=signer.display, why=error.text)


def revoke_removed(state: State) -> StepResult:
    """On the signer: revoke removed members, and publish what the CRL lacks of the ledger."""
    if state.clock_is_off:
        return waits(local_plan.until_clock("the revocation of who was removed"))
    crl = _complete_crl(state)
    if crl is not None and not _removed_with_grant(state):
        return nothing(f"CRL {crl.number} has all that was revoked")
    with state.locked() as current:
        for key in _removed_with_grant(current):
            revoke(state.host, current.node, key, Reason.CESSATION)
        number = publish(state.host, current.node)
    return done(f"CRL {number} revokes who was removed", is_open=True)


def _removed_with_grant(state: State) -> list[SigningKey]:
    return [key for key in state.node.view.removed if has_unrevoked(state.ledger, key)]


def revoke_unconfirmed(state: State) -> StepResult:
    """On the signer: revoke the grants of joins that were not confirmed in time."""
    host = state.host
    if not _unconfirmed_with_grant(state):
        return nothing("no join that was granted to has lapsed")
    if host.files.exists(host.paths.catching_up) or state.clock_is_off:
        return waits(local_plan.until_clock("the end of a claim"))
    with state.locked() as current:
        for key in _unconfirmed_with_grant(current):
            # The reservation goes first: after a crash, only the grant leads back here.
            host.save(
                host.paths.bootstrap_log, bootstraps.cancel(files.load_bootstrap_log(host), key)
            )
            revoke(host, current.node, key, Reason.CESSATION)
    return done("revoked what was granted to joins that were not confirmed")


def _unconfirmed_with_grant(state: State) -> list[SigningKey]:
    """Found through their invites, which are kept for a day after they close."""
    invites, now, ledger = load_invites(state.host), state.host.clock.now(), state.ledger
    active = {claim.ed25519 for claim in claimed_members(invites, now).values()}
    active |= {member.key for member in state.node.view.members}
    expired = [
        invite.claim.ed25519
        for invite in invites
        if invite.claim and invite.phase is not InvitePhase.SPENT and not open_at(invite, now)
    ]
    return [key for key in expired if key not in active and has_unrevoked(ledger, key)]


def refresh_crl(state: State) -> StepResult:
    """Store the newest known CRL. On the signer, also issue the next one when it is due."""
    host = state.host
    if not state.roots:
        return nothing("this node trusts no root yet")
    crl = _require_newest(state)
    result = nothing(f"CRL {crl.number} is the newest known here")
    if state.raw_crl != crl.der:
        with state.locked() as current:
            crl = _require_newest(current)
            host.files.write(host.paths.etcd_crl, crl.der)
        result = done(f"took CRL {crl.number}")
    root = state.authority
    if root is None or not _is_due(state, crl, root.certificate):
        return result
    if waiting := local_etcd.until_clock_trusted(host, state.node, "the next CRL"):
        return waits(waiting)
    with state.locked() as current:
        number = issue(host, current.node)
    return done(f"CRL {number} goes to every member", is_open=True)


def _require_newest(state: State) -> Crl:
    newest = newest_known(state)
    if newest is None:
        raise Refused(
            "crl-missing",
            "no CRL that a trusted root signed is on this node",
            "run `keel mesh sync`, then `keel mesh etcd tend`; the signer has the newest",
        )
    return newest


def _is_due(state: State, crl: Crl, root: x509.Certificate) -> bool:
    if crl.number > max((body.number for body in state.node.roster.bodies(CrlRecord)), default=1):
        return True  # it is only on this disk, as the last release leaves it until its next pass
    now = state.host.clock.now()
    # A fast clock dated it, unless the root is not valid yet either: then ours is slow.
    postdated = crl.this_update > max(now, root.not_valid_before_utc)
    return postdated or crl.next_update - now <= REFRESH or crl.signer != certs.fingerprint(root)
