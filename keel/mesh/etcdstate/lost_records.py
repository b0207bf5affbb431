"""The signer notes that its ledger may lack certificates, after a restore, a copy or a takeover.

Only a certificate's serial can be revoked, and a removed member no longer shows its certificates.
So keel does not try to find out which certificates are missing, and advises a new root.

Invariants:
* The doubt lasts until none of the noted roots is trusted. It depends on no clock.
* The note is in the log of bootstraps, because that file follows the ledger to the next signer.
"""

from contextlib import suppress

from keel.mesh.etcdpki import bundle, certs
from keel.mesh.etcdpki.profile import BACKDATED
from keel.mesh.etcdstate import files
from keel.mesh.etcdstate.bootstraps import BootstrapLog
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.records import SignerRecord
from keel.ports import Host
from keel.results.errors import StateCorrupt
from keel.values.record_types import replace


def note(host: Host) -> None:
    """Note that the ledger may lack certificates. The caller holds the lock."""
    log = files.load_bootstrap_log(host)
    if (noted := with_doubt(State(host), log)) != log:
        host.save(host.paths.bootstrap_log, noted)


def with_doubt(state: State, log: BootstrapLog) -> BootstrapLog:
    """Note every root so far. The roster also names the roots that a restored disk has lost."""
    statements = state.node.roster.bodies(SignerRecord)
    roots = {one.root for statement in statements for one in statement.generations}
    with suppress(StateCorrupt):  # The ledger may not be the only damaged file.
        roots |= bundle.fingerprints(state.roots)
    return replace(log, doubted_roots=tuple(sorted(roots)))


def is_doubtful(state: State) -> bool:
    """Whether this node's ledger may lack certificates of a root that is still trusted."""
    log = state.bootstrap_log
    return any(
        certs.fingerprint(root) in (log.doubted_roots or ())
        or any(root.not_valid_before_utc + BACKDATED <= old.noticed for old in log.lost or ())
        for root in state.roots
    )
