"""Whether the signer remembers less than its members do: its disk was put back.

The note of it, restored.json, forbids every signature until keel.mesh.etcdcluster.signercatchup has
united what the members hold with what is left here.

(M1) Whatever the signer signs is on its disk before it leaves. So a member that says that it holds
     a higher epoch, a higher CRL number or an intermediate that the ledger lacks is asked first.
(M2) A claim is no proof: only what this root signed is taken. Who claims more even after that is
     not believed for an hour, so a member that lies stops the signer for a pass an hour at most.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from msgspec import Struct

from keel import codec
from keel.mesh.etcdmsg import ProbeAnswer
from keel.mesh.etcdpki import bundle, crls
from keel.mesh.etcdstate import Restored, files
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.members import Member
from keel.mesh.node import store
from keel.ports import Host
from keel.types import SigningKey

TELL = "tell"
TELL_SECONDS = 8.0
"""As long as the probe before it."""
DOUBTED_SECONDS = 3600.0


class UnprovenClaims(Struct, frozen=True, kw_only=True):
    """/run/keel/doubted.json: whose claim was not proven, and this node's monotonic clock then. It
    goes with the boot."""

    since: Mapping[SigningKey, float]


def notice(state: State, answers: Mapping[Member, ProbeAnswer]) -> None:
    """Stop signing once a member claims to hold more than this signer. Do not hold the lock."""
    if not claimants(state, answers):
        return
    with state.locked() as current:  # it may have signed that since `state` was read
        doubted = load_claims(state.host)
        if any(member.key not in doubted for member in claimants(current, answers)):
            ask_first(state.host)


def claimants(state: State, said: Mapping[Member, ProbeAnswer]) -> list[Member]:
    """Who says that it holds more than this signer ever signed; nobody on any other node."""
    authority = state.authority
    if authority is None:
        return []
    roots = bundle.fingerprints(state.roots or (authority.certificate,))
    epoch, crl = state.bootstrap_log.epoch, state.crl
    number = crls.MAX_NUMBER if crl is None else crl.number  # without one nothing can be compared
    serials = {None, *(line.serial for line in state.ledger.lines)}
    return [
        member
        for member, one in said.items()
        if one.root in roots
        and (one.epoch > epoch or one.crl_number > number or one.intermediate not in serials)
    ]


def ask_first(host: Host) -> None:
    """Some of what this signer signed was lost here: it signs nothing before its members showed it.
    Hold the lock."""
    if files.load_restored(host) is None:
        files.save_restored(host, Restored(since=host.clock.now()))


def load_claims(host: Host) -> dict[SigningKey, float]:
    """Whose claims are not believed now, and since when."""
    found, now = store.load_hint(host, UnprovenClaims, host.paths.doubted), host.clock.monotonic()
    since = found.since if found else {}
    return {key: then for key, then in since.items() if 0 <= now - then < DOUBTED_SECONDS}


def doubt(host: Host, members: Iterable[Member]) -> None:
    """Believe no claim of these for an hour."""
    claims = {one.key: host.clock.monotonic() for one in members}
    if claims:
        found = UnprovenClaims(since=load_claims(host) | claims)
        store.keep_hint(host, host.paths.doubted, codec.dumps(found))
