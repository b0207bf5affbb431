"""Decides whether a voter serves, by evidence of work.

An etcd whose disk hangs still responds, and names its last leader forever. While the cluster is
idle, it even answers reads (seen in 3.5.16). So the evidence is a write: an entry in etcd's log
that changes no key.

Every sync imports this module, so the module must not import the PKI.

Invariants:
* A voter serves only if it names a leader, and has applied an entry within RECENT_SECONDS.
* The evidence expires by itself, because a disk that hangs can stop keel's own passes too.
* Old evidence alone proves no fault. The voter is then tested again.
* A slow voter passes the test if it applies any entry meanwhile, and the sync waits as long as etcd
  does.
* A step that will rely on a voter needs new evidence, and calls `is_working`.
"""

from contextlib import suppress

from keel.mesh.etcd.local import in_use
from keel.mesh.node import last_pass
from keel.ports import Host
from keel.ports.etcd import EtcdApi, EtcdStatus
from keel.results.errors import EtcdError
from keel.values.types import LOCALHOST

RECENT_SECONDS = 90.0  # The sync renews the evidence every minute.
TEST_SECONDS = 5.0  # Another member may be waiting for the result.
PATIENT_SECONDS = 20.0  # etcd itself gives up on a write after 15 s.
PROGRESS_SECONDS = 1.0


def is_working(etcd: EtcdApi, applied_index: int, seconds: float = TEST_SECONDS) -> bool:
    """Test a voter that has just reported this index."""
    with suppress(EtcdError):
        etcd.commit_noop(timeout_seconds=seconds)
        return True
    with suppress(EtcdError):
        # A slow voter passes if it has applied any entry.
        return etcd.status(timeout_seconds=PROGRESS_SECONDS).applied_index > applied_index
    return False


def renew_evidence(host: Host, own: EtcdStatus) -> bool:
    """Test this node's etcd, so that a ping needs no test. Return False if it fails the test."""
    if not _claims_to_vote(own):
        return True
    if not is_working(host.etcd_at(LOCALHOST), own.applied_index, PATIENT_SECONDS):
        return False
    last_pass.stamp(host, host.paths.etcd_worked)
    return True


def is_stalled(host: Host, own: EtcdStatus, seconds: float = TEST_SECONDS) -> bool:
    """Whether this node's etcd names a leader, but does no work."""
    if not _claims_to_vote(own) or has_worked_recently(host):
        return False
    # Old evidence proves no fault, so the voter is tested again.
    return not is_working(host.etcd_at(LOCALHOST), own.applied_index, seconds)


def _claims_to_vote(own: EtcdStatus) -> bool:
    """A learner accepts no write. It is judged by its lag before its promotion."""
    return bool(own.leader) and not own.learner


def has_worked_recently(host: Host) -> bool:
    if last_pass.age(host, host.paths.etcd_worked) < RECENT_SECONDS:
        return True
    # After a start, etcd responds only when it has applied an entry of its own.
    loaded = in_use.loaded_settings(host)
    started = loaded.at if loaded else None
    return started is not None and 0 <= host.clock.monotonic() - started < RECENT_SECONDS
