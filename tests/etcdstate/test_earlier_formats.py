"""The state files of earlier releases, with every optional and nested field set.

The meshes in tests/state lack the fields that exist only during a change, such as an open learner.
So tests/state/records-COMMIT.json has a sample of each unsigned record. The values are made up;
that release's codec parsed each sample and wrote it. Since 496b4358, a file has only the records
that gained a field.
"""

import json
import math
from pathlib import Path

import pytest

from keel.formats import codec
from keel.mesh.etcd.backup import copies, daily, restore_record, snapshots
from keel.mesh.etcd.ca import stale_signer
from keel.mesh.etcd.cluster.divergence_policy import CommitSample
from keel.mesh.etcd.cluster.etcd_package import PackageRecord
from keel.mesh.etcd.cluster.restart import RestartRequest
from keel.mesh.etcd.local.in_use import Loaded
from keel.mesh.etcd.rotation.phases import RotationSummary
from keel.mesh.etcd.signer.export import Exported
from keel.mesh.etcd.signer.state import SignerState
from keel.mesh.etcdmsg.cluster_messages import RotationAnswer
from keel.mesh.etcdpki.ledger import GrantLine
from keel.mesh.etcdstate import bootstraps, cluster_stage, files, learner_log, pending
from keel.mesh.invite.files import PendingJoin
from keel.mesh.invite.invite_state import InviteState
from keel.mesh.lifecycle import rekey
from keel.mesh.membership.trust_store import TrustStore
from keel.mesh.monitoring.alerting.alert_records import Alerts
from keel.mesh.monitoring.alerting.trial import Trial
from keel.mesh.monitoring.deciding.liveness import Samples
from keel.mesh.node import (
    clock_skew,
    clone_watch,
    hosts_file,
    last_pass,
    pending_change,
    resolved_names,
    space_sample,
    spec_file,
)
from keel.mesh.reach import address_book, current_paths
from keel.mesh.recovery.consent import Consent
from tests.fakes.net import FakeNet

STATE = Path(__file__).parents[1] / "state"
FIRST_RELEASE = "d75afd2"
RELEASES = (
    FIRST_RELEASE,
    "324e4f8",
    "3da32d68",
    "496b4358",
    "55b13906",
    "4ba40e33",
    "17a2eb61",
    "35106c84",
    "09a70fcd",
    "ef4a32be",
    "a976c8a3",
)
RECORDS = {
    ".spec.json": spec_file.CachedSpec,
    "alerts.json": Alerts,
    "clock.json": clock_skew.HighestTime,
    "clocks.json": clock_skew.Offsets,
    "cluster.json": cluster_stage.Cluster,
    "copies.json": copies.Copies,
    "copying.json": copies.Running,
    "daily.json": copies.Daily,
    "doubted.json": stale_signer.UnprovenClaims,
    "etcd-loaded.json": Loaded,
    "etcd-package.json": PackageRecord,
    "exported.json": Exported,
    "failure.json": daily.Failure,
    "failures.json": pending.Failures,
    "formation.json": bootstraps.BootstrapLog,
    "forming.json": pending.Reservation,
    "grants.jsonl": GrantLine,
    "growth.json": learner_log.LearnerLog,
    "held.json": CommitSample,
    "host-names.json": resolved_names.Lookups,
    "hosts-problem.json": hosts_file.Problem,
    "invites/ID.json": InviteState,
    "join.json": PendingJoin,
    "lived": cluster_stage.Lived,
    "liveness.json": Samples,
    "marker.json": cluster_stage.Marker,
    "network.json": pending_change.Settings,
    "note.json": files.CredentialNote,
    "paths.json": current_paths.Findings,
    "queue.json": pending.Queue,
    "reach.json": address_book.AddressBook,
    "rekey.json": rekey.Progress,
    "replace.json": Consent,
    "reset.json": pending.Reset,
    "restart.json": RestartRequest,
    "restored.json": pending.Restored,
    "rotation-seen.json": RotationSummary,
    "rotation.json": RotationAnswer,
    "self-signed.json": clone_watch.Signed,
    "signer-state.json": SignerState,
    "snapshots/TIME.json": snapshots.SnapshotNote,
    "space-sample.json": space_sample.Sample,
    "tended.json": last_pass.Stamp,
    "trial.json": Trial,
    "trust.json": TrustStore,
    "unfinished-restore.json": restore_record.UnfinishedRestore,
    "window.json": pending_change.PendingChange,
}
SAMPLES = {
    (commit, name): samples
    for commit in RELEASES
    for name, samples in json.loads((STATE / f"records-{commit}.json").read_text()).items()
    if name != "etcd-outgrown.json"  # This file in /run is no longer read.
}
OLD_CLAIMS = (FIRST_RELEASE, "doubted.json")
"""The only record whose form has changed. It is in /run, and keel can do without it."""


def contains(written, sample):
    """Return whether every value of the sample is in the written JSON, at the same place."""
    if isinstance(sample, dict):
        return all(key in written and contains(written[key], sample[key]) for key in sample)
    if isinstance(sample, list):
        return len(written) == len(sample) and all(map(contains, written, sample))
    return written == sample


@pytest.fixture
def host(tmp_path):
    host = FakeNet(tmp_path).node("a").host
    host.files.make_dir(host.paths.run)
    return host


@pytest.mark.parametrize(("commit", "name"), [key for key in SAMPLES if key != OLD_CLAIMS])
def test_an_earlier_record_is_read_and_written_back_with_all_its_fields(commit, name):
    for sample in SAMPLES[commit, name]:
        record = codec.read_state(RECORDS[name], Path(name), json.dumps(sample).encode())
        assert contains(codec.to_json(record), sample)


def test_the_unproven_claims_of_the_first_release_count_as_missing(host):
    """A member that lied before the upgrade can suspend signing for one more pass."""
    (sample,) = SAMPLES[OLD_CLAIMS]
    host.clock.sleep(10)
    host.paths.unproven_claims.write_text(json.dumps(sample))
    assert stale_signer.load_claims(host) == {}


def test_the_time_of_the_first_releases_last_alert_check_counts_as_missing(host):
    """That release wrote a bare number. The next pass checks the alerts and replaces the file."""
    host.paths.alerts_checked.write_text(f"{host.clock.monotonic():.0f}")
    assert last_pass.age(host, host.paths.alerts_checked) == math.inf
    last_pass.stamp(host, host.paths.alerts_checked)
    assert last_pass.age(host, host.paths.alerts_checked) == 0
