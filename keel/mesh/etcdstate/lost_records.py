"""The signer notes that its ledger may lack certificates, after a restore or beside a clone.

Only a certificate's serial can be revoked. A member shows the signer its newest certificates in a
catch-up, and all certificates of a program in a revocation. But a removed member shows nothing, and
the restored machine has itself forgotten the certificates of its programs. Such certificates end
only with their root, or when they expire.

The notes are in the log of bootstraps, because that file follows the ledger to the next signer.
"""

from collections.abc import Iterator
from contextlib import suppress
from datetime import datetime, timedelta

from keel.errors import StateCorrupt
from keel.mesh.etcdpki import INTERMEDIATE_LIFE
from keel.mesh.etcdpki.crls import Reason
from keel.mesh.etcdpki.profile import BACKDATED
from keel.mesh.etcdstate import files
from keel.mesh.etcdstate.bootstraps import LostRecords
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.records import KeyRemoval, Removal, Vote
from keel.ports import Host
from keel.record_types import replace
from keel.types import SigningKey

SAME_EVENT = timedelta(days=1)
"""A loss is noticed repeatedly, and a revocation may come shortly before the first notice."""


def note(host: Host, signer: SigningKey) -> None:
    """Note that the ledger may lack what `signer` has signed. The caller holds the lock."""
    log, now = files.load_bootstrap_log(host), host.clock.now()
    noticed = max(now, _last_signature(host) or now)  # The clock may be behind.
    earlier = log.lost or ()
    if any(
        one.signer == signer and now - SAME_EVENT < one.noticed < noticed + SAME_EVENT
        for one in earlier
    ):
        return
    recent = (one for one in earlier if now - one.noticed < INTERMEDIATE_LIFE)
    lost = (*recent, LostRecords(signer=signer, noticed=noticed))
    host.save(host.paths.bootstrap_log, replace(log, lost=lost))


def _last_signature(host: Host) -> datetime | None:
    with suppress(StateCorrupt):  # The loss may be a damaged ledger.
        return next((line.time for line in reversed(files.load_ledger(host).lines)), None)
    return None


def correct_dates(state: State) -> None:
    """Set a loss's date to now if a wrong clock has put it in the future. Takes the lock."""
    now = state.host.clock.now()
    if state.clock_is_off or all(one.noticed <= now for one in state.bootstrap_log.lost or ()):
        return
    with state.locked() as locked:
        log = locked.bootstrap_log
        lost = tuple(replace(one, noticed=min(one.noticed, now)) for one in log.lost or ())
        state.host.save(state.host.paths.bootstrap_log, replace(log, lost=lost))


def current(state: State) -> Iterator[LostRecords]:
    """On the signer, yield the losses whose certificates etcd may still accept."""
    if state.authority is None:
        return
    for loss in state.bootstrap_log.lost or ():
        is_recent = state.host.clock.now() - loss.noticed < INTERMEDIATE_LIFE
        created = (root.not_valid_before_utc + BACKDATED for root in state.roots)
        if is_recent and any(time <= loss.noticed for time in created):
            yield loss


def affects_revocation(state: State, loss: LostRecords) -> bool:
    """Whether a removed member, or a program of the restored machine, was revoked after `loss`."""
    since = loss.noticed - SAME_EVENT
    return _has_missed_member(state, since) or any(
        line.ed25519 == loss.signer or line.ed25519 in state.node.view.removed
        for line in state.ledger.lines
        if line.reason is Reason.CESSATION and line.time > since
    )


def _has_missed_member(state: State, since: datetime) -> bool:
    """Whether the ledger may have lost all lines of a removed member.

    For example, that member joined after the backup. It then gets no line for its revocation.
    It was removed after the ledger's last line from before `since`.
    """
    lines, node = state.ledger.lines, state.node
    complete_until = max((line.time for line in lines if line.time < since), default=since)
    unknown = node.view.removed.keys() - {line.ed25519 for line in lines}
    removals = (node.roster.entries[one].body for key in unknown for one in node.view.removed[key])
    return any(
        isinstance(body, Removal | KeyRemoval | Vote) and body.time > complete_until
        for body in removals
    )
