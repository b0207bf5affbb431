"""Revokes certificates, and distributes the revocation list (CRL) through the roster.

Invariants:
(V1) A revocation is in the ledger before the CRL that lists it is signed. So the next pass finishes
     an interrupted revocation.
(V2) A new CRL lists what the ledger revokes and what any valid CRL on this node lists. So it keeps
     the revocations of earlier signers. Its number is above the number of all those CRLs.
(V3) An entry leaves the CRL only 30 days after its certificate expired, both by this node's clock
     and by a time that other members' clocks confirmed.
(V4) Revoking a member covers all its certificates under every root, including those of its
     programs.
(V5) Another member can have a member revoked only by a removal that counts for all members. The
     signer's own pass revokes every removed member, whether or not a request arrives.
(V6) A member uses the CRL with the highest number that a trusted root signed. A damaged or missing
     copy is replaced from the roster, or from the copy that is installed for etcd.
"""

from contextlib import suppress
from datetime import timedelta
from ipaddress import IPv6Address

from cryptography import x509

from keel.mesh import etcdconf
from keel.mesh.channel import rpc
from keel.mesh.channel.handler_types import Request
from keel.mesh.etcd.ca import signing
from keel.mesh.etcd.local import plan as local_plan, service as local_etcd
from keel.mesh.etcdmsg import KIND_REVOCATION, Revocation, Revoke, RevokeAnswer
from keel.mesh.etcdmsg.verify_grants import SEE_STATUS, open_request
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
from keel.mesh.node import catch_up, clock_skew, store, units
from keel.mesh.node.store import Node
from keel.ports import Host
from keel.results import rule_names
from keel.results.errors import DiskTrouble, PeerError, PkiRejected, Refused
from keel.results.outcome import StepResult, Waiting, done, nothing, waits
from keel.values.types import SigningKey

REVOKE = "revoke"
KEEP_EXPIRED = timedelta(days=30)  # how long an expired certificate stays in the CRL (V3)
REFRESH = CRL_LIFE / 3


def revoke(host: Host, node: Node, key: SigningKey, reason: Reason) -> int:
    """Revoke all certificates of a member, and return the CRL's number.

    The caller holds the lock.
    """
    signing.require_signer(host)
    if has_unrevoked(files.load_ledger(host), key):
        append_revocation(host, node.roster.founding.address_of(key), key, reason)
    return publish(host, node)


def revoke_generation(host: Host, node: Node, generation: int) -> None:
    """Revoke every certificate that one root signed. The caller holds the lock."""
    signing.require_signer(host)
    ledger = files.load_ledger(host)
    for line in ledger.lines:
        if line.generation == generation and line.serial not in ledger.revoked:
            append_revocation(host, line.address, line.ed25519, Reason.SUPERSEDED, line.serial)
    publish(host, node)


def recover_revocations(host: Host, node: Node) -> None:
    """Copy revocations of credentials from the CRL into an older ledger.

    The caller holds the lock.
    """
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
    """Append a revocation to the ledger. Without `serial` it covers the whole member (V4)."""
    now = host.clock.now()
    line = GrantLine(
        event=Event.REVOKED, address=address, ed25519=key, time=now, serial=serial, reason=reason
    )
    files.append_grant(host, line)


def publish(host: Host, node: Node) -> int:
    """Issue a CRL unless the newest CRL is complete, and return the CRL's number.

    The caller holds the lock.
    """
    crl = _complete_crl(State(host, node))
    if crl is None:
        return issue(host, node)
    host.files.write(host.paths.etcd_crl, crl.der)
    return crl.number


def issue(
    host: Host, node: Node, *, above: int = 0, restored: bool = False, root: Authority | None = None
) -> int:
    """Sign and distribute a CRL (V2), and return its number. The caller holds the lock.

    The number is also higher than `above`. If `root` is given, it signs in place of the current
    root. For `restored`, see signing.require_signer.
    """
    authority = root or signing.require_signer(host, restored=restored)
    state = State(host, node)
    crl = newest_known(state)
    number = 1 + max(crl.number if crl else 0, above)
    der = crls.new_crl(authority, _entries(state), number=number, now=host.clock.now())
    if len(der) > MAX_CRL_BYTES:
        raise Refused(
            "crl-too-large",
            f"cannot publish the revocation list: its size would be {len(der)} bytes, and the limit"
            f" is {MAX_CRL_BYTES}",
            "check in `keel mesh status` that you know every member. keel retries automatically,"
            " and drops each entry 30 days after its certificate expires",
        )
    generation = certs.generation_of(authority.certificate)
    record = CrlRecord(
        mesh=node.mesh, ed25519=node.key, generation=generation, number=number, der=der
    )
    store.merge_into(host, node, (node.seal(CRL, record),))
    host.files.write(host.paths.etcd_crl, der)
    units.trigger_sync(host)
    return number


def _entries(state: State) -> list[Revoked]:
    """Return the entries that the CRL must list (V2, V3)."""
    ledger = state.ledger
    expired: frozenset[Serial] = frozenset()
    if confirmed := state.highest_time:  # Clocks that were ahead may have confirmed that time.
        now = min(confirmed.time, state.host.clock.now())
        expired = expired_serials(ledger, now - KEEP_EXPIRED)
    entries = unite(ledger.revoked.values(), *(crl.revoked for crl in _known_crls(state)))
    return [entry for entry in entries if entry.serial not in expired]


def _complete_crl(state: State) -> Crl | None:
    """Return the newest CRL, or None if that CRL lacks an entry."""
    crl = newest_known(state)
    listed = {entry.serial for entry in crl.revoked} if crl else set()
    return crl if all(entry.serial in listed for entry in _entries(state)) else None


def newest_known(state: State) -> Crl | None:
    return max(_known_crls(state), key=lambda crl: crl.number, default=None)


def _known_crls(state: State) -> list[Crl]:
    """Return every valid CRL in keel's state, in etcd's configuration and in the roster."""
    roots = state.roots
    if not roots and state.authority:  # The first signer has no trust file before its own grant.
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
    """Handle the message `revoke`. The removal authorizes it, not its sender (V5)."""
    host, body = request.host, request.body
    asked = open_request(Revocation, KIND_REVOCATION, body.revocation, request.node.mesh)
    with store.locked(host):
        signing.require_signer(host)
        node, merged = store.merge_locked(host, store.require(host), body.records)
        name = node.name_of(asked.ed25519)
        if asked.ed25519 not in node.view.removed:
            raise Refused(
                rule_names.REVOCATION_NOT_YOURS,
                f"the signer does not know that {name} was removed for all members",
                "run `keel mesh sync`. The signer revokes the certificates when it receives the"
                " removal",
            )
        grants = granted_to(files.load_ledger(host), asked.ed25519)
        stale = bool(grants) and grants[-1].time - asked.time > clock_skew.LIMIT
        number = 0 if stale or not grants else revoke(host, node, asked.ed25519, Reason.CESSATION)
    if merged.added:
        units.trigger_sync(host)
    units.trigger_tend(host)  # also before a refusal, because the pass revokes removed members (V5)
    if not grants:
        raise Refused("revocation-unknown", f"no certificate was issued to {name}", SEE_STATUS)
    if stale:
        text = f"{name} received a new certificate after the revocation was requested"
        raise Refused(
            "revocation-old",
            text,
            "wait for the signer, which revokes the certificates automatically",
        )
    return RevokeAnswer(crl_number=number)


def ask_signer(host: Host, node: Node, key: SigningKey) -> int | Waiting:
    """Ask the signer to revoke a removed member at once, and return the CRL's number.

    Raises PeerError for a refusal that a retry would not change.
    """
    what = f"the revocation of the certificates of {node.name_of(key)}"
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
        if (
            error.reason.startswith(rule_names.ANY_REVOCATION)
            and error.reason != rule_names.REVOCATION_NOT_YOURS
        ):
            raise
        return Waiting(what=what, waiting_for=signer.display, why=error.text)


def revoke_removed(state: State) -> StepResult:
    """On the signer, revoke removed members and finish interrupted revocations (V1, V5)."""
    if state.clock_is_off:
        return waits(local_plan.until_clock("the revocation of certificates"))
    crl = _complete_crl(state)
    if crl is not None and not _removed_with_grant(state):
        return nothing(f"revocation list {crl.number} is complete")
    with state.locked() as current:
        for key in _removed_with_grant(current):
            revoke(state.host, current.node, key, Reason.CESSATION)
        number = publish(state.host, current.node)
    return done(f"published all pending revocations in revocation list {number}", is_open=True)


def _removed_with_grant(state: State) -> list[SigningKey]:
    return [key for key in state.node.view.removed if has_unrevoked(state.ledger, key)]


def revoke_unconfirmed(state: State) -> StepResult:
    """On the signer, revoke the grants of joins that were not confirmed in time."""
    host = state.host
    if not _unconfirmed_with_grant(state):
        return nothing("no unconfirmed join has left a certificate to revoke")
    if catch_up.is_behind(host) or state.clock_is_off:
        return waits(local_plan.until_clock("the revocation of an unconfirmed join"))
    with state.locked() as current:
        for key in _unconfirmed_with_grant(current):
            # Cancel the reservation first. After a crash, only a valid grant repeats this step.
            host.save(
                host.paths.bootstrap_log, bootstraps.cancel(files.load_bootstrap_log(host), key)
            )
            revoke(host, current.node, key, Reason.CESSATION)
    return done("revoked the certificates of nodes that did not confirm their join")


def _unconfirmed_with_grant(state: State) -> list[SigningKey]:
    """Find such nodes through their invites, which are kept for a day after they close."""
    invites = load_invites(state.host)
    now = state.host.clock.now()
    active = {claim.ed25519 for claim in claimed_members(invites, now).values()}
    active |= {member.key for member in state.node.view.members}
    expired = [
        invite.claim.ed25519
        for invite in invites
        if invite.claim and invite.phase is not InvitePhase.SPENT and not open_at(invite, now)
    ]
    return [key for key in expired if key not in active and has_unrevoked(state.ledger, key)]


def refresh_crl(state: State) -> StepResult:
    """Store the newest known CRL (V6). On the signer, also issue the next CRL when it is due."""
    host = state.host
    if not state.roots:
        return nothing("this node has no root certificate yet")
    crl = _require_newest(state)
    result = nothing(f"revocation list {crl.number} is the newest that this node knows")
    if state.raw_crl != crl.der:
        with state.locked() as current:
            crl = _require_newest(current)
            host.files.write(host.paths.etcd_crl, crl.der)
        result = done(f"stored revocation list {crl.number}")
    root = state.authority
    if root is None or not _is_due(state, crl, root.certificate):
        return result
    if waiting := local_etcd.until_clock_trusted(host, state.node, "the next revocation list"):
        return waits(waiting)
    with state.locked() as current:
        number = issue(host, current.node)
    return done(f"published revocation list {number}", is_open=True)


def _require_newest(state: State) -> Crl:
    newest = newest_known(state)
    if newest is None:
        raise Refused(
            "crl-missing",
            "this node has no revocation list from a trusted root",
            "run `keel mesh sync` to fetch the list, then run `keel mesh etcd tend`",
        )
    return newest


def _is_due(state: State, crl: Crl, root: x509.Certificate) -> bool:
    published = max((body.number for body in state.node.roster.bodies(CrlRecord)), default=1)
    if crl.number > published:
        return True  # The CRL was stored, but not published (keel.formats.old_formats).
    now = state.host.clock.now()
    # A clock that was ahead dated the CRL. If the root is not valid yet either, this node's clock
    # is behind, and a new CRL would not help.
    postdated = crl.this_update > max(now, root.not_valid_before_utc)
    expires_soon = crl.next_update - now <= REFRESH
    return postdated or expires_soon or crl.signer != certs.fingerprint(root)
