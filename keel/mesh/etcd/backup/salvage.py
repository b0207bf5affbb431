"""Creates a snapshot from the data of a member without a leader, and a new cluster's data from it.

etcd's own tools lose the entries that a survivor acknowledged but never saw committed. So keel
commits the log to its end, and has a private etcd apply the log.

Invariants:
* (V1) The member's data is only read. Every change is made in a working copy.
* A voter's snapshot has every entry of the voter's log. A learner's snapshot has only the learner's
  database, because keel cannot commit a learner's log.
* (V2) The new cluster's revision is REVISION_BUMP above the snapshot's revision, and all earlier
  revisions are marked as compacted. So no client misses the reset.
"""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from ipaddress import IPv6Address
from pathlib import Path
from typing import BinaryIO

from keel.mesh.etcd.backup import raft_log, snapshots
from keel.mesh.etcd_ids import member_name, peer_url
from keel.mesh.etcdmsg.cluster_messages import LogAnswer, Term, TermsAnswer
from keel.mesh.etcdstate import files
from keel.ports import Host
from keel.results import rule_names
from keel.results.errors import EtcdError, Refused, StateCorrupt
from keel.results.remedy import Remedy, run
from keel.values.types import EtcdClusterId

_LOG = "member/wal"
_DATABASE = "member/snap/db"
REVISION_BUMP = 1_000_000_000
"""Raises the revision above any revision that a client can have seen (V2)."""
COPY_SECONDS = 1800.0
LOCK_SECONDS = 60.0
SPARE_BYTES = 128 << 20
MAX_TERMS = 500  # These fit into one message.


def inspect_data(host: Host) -> LogAnswer:
    """Report how recent this member's data is. etcd may be running if it has no leader."""
    host.files.require_mounted(host.paths.etcd_data.parent)
    log, last = _read_log(host, host.paths.etcd_log)
    with (
        snapshots.locked(host, LOCK_SECONDS),
        # A running etcd locks its database, and etcdutl would wait forever for that lock.
        _working_copy(host, host.paths.etcd_data / _DATABASE) as copy,
    ):
        revision, records = snapshots.inspect(host, copy)
        end = log.last
        if log.member not in log.voters:
            # A learner's snapshot is its database. The log's commit index is no measure of that
            # database, because etcd writes a new commit index only with the next entry.
            end = log.position_of(host.snapshots.applied_index(copy))
    stat = host.proc.run(("stat", "--format=%Y", str(host.paths.etcd_log / last)))
    return LogAnswer(
        term=end.term,
        index=end.index,
        member=log.member,
        voters=tuple(sorted(log.voters)),
        revision=revision,
        records=records,
        written=datetime.fromtimestamp(int(stat.stdout), tz=UTC),
    )


def read_terms(host: Host, *, before_copy: int | None = None) -> TermsAnswer:
    """Describe the committed part of this member's log. etcd may be running."""
    log, _ = _read_log(host, host.paths.etcd_log, before_copy)
    commit = min(log.commit, log.last.index)
    terms = [first for first in log.terms if first.index <= commit][-MAX_TERMS:]
    return TermsAnswer(
        cluster=log.cluster,
        first=max(log.first, terms[0].index) if terms else commit + 1,
        commit=commit,
        terms=tuple(Term(number=first.term, first=first.index) for first in terms),
    )


def salvage(host: Host) -> tuple[Path, snapshots.SnapshotNote]:
    """Create a snapshot of all of this member's data. etcd must be stopped."""
    with snapshots.locked(host, LOCK_SECONDS):
        host.files.remove(host.paths.salvaged_data)  # an interrupted run may have left this copy
        refuse_without_room(host)
        host.console.waiting("Copying etcd's data")
        with _working_copy(host, host.paths.etcd_data) as work:
            log, last = _read_log(host, work / _LOG)
            keys = None
            if log.member in log.voters:  # keel cannot commit a learner's log.
                _require_crl(host)
                host.files.replace_end(work / _LOG / last, log.end, raft_log.commit_record(log))
                host.console.waiting("Applying etcd's log to the copy of the data")
                # With user authentication, etcd applies the log but refuses to count the keys.
                with host.open_member(work) as etcd, suppress(EtcdError):
                    keys = etcd.count_keys().count
            return snapshots.adopt(host, work / _DATABASE, EtcdClusterId(log.cluster), keys)


def _require_crl(host: Host) -> None:
    """Without a readable revocation list, the private etcd would refuse every client."""
    if files.load_crl(host) is None:
        raise StateCorrupt(host.paths.etcd_crl, "the file is missing")


def make_data(host: Host, snapshot: Path, address: IPv6Address, token: str) -> None:
    """Write the data of a one-member cluster beside the old data. The new token gives the cluster a
    new ID, so that members with the old data cannot connect."""
    target = host.paths.etcd_next_data
    name = member_name(address)
    url = peer_url(address)
    host.files.remove(target)  # an interrupted etcdutl leaves data that looks complete
    host.console.waiting("Creating the data of the new cluster")
    snapshots.run_writer(
        host,
        (
            *("etcdutl", "snapshot", "restore", str(snapshot), f"--data-dir={target}"),
            *(f"--name={name}", f"--initial-cluster={name}={url}"),
            *(f"--initial-cluster-token={token}", f"--initial-advertise-peer-urls={url}"),
            *(f"--bump-revision={REVISION_BUMP}", "--mark-compacted"),
        ),
        target,
        timeout_seconds=COPY_SECONDS,
    )
    host.proc.run(("chown", "--recursive", "etcd:", "--", str(target)))
    host.proc.run(("sync", "--file-system", "--", str(target)), timeout_seconds=COPY_SECONDS)


def _read_log(
    host: Host, directory: Path, before_copy: int | None = None
) -> tuple[raft_log.RaftLog, str]:
    """Return the log and the name of its last file."""
    names = [name for name in host.files.names(directory) if name.endswith(".wal")]
    if not names:
        # Another member may receive this refusal, so the text does not say "this member".
        raise Refused(
            rule_names.RESET_NO_DATA,
            "etcd's data directory has no write-ahead log",
            "run the reset on a member that still has etcd's data."
            " `keel mesh etcd status` lists the members",
        )

    def earlier() -> Iterator[BinaryIO]:
        for name in names[:-1]:
            with host.files.reading(directory / name) as file:
                yield file

    try:
        with host.files.reading(directory / names[-1]) as last:
            return raft_log.read(earlier(), last, before_copy=before_copy), names[-1]
    except ValueError as error:
        raise StateCorrupt(directory, "etcd's write-ahead log has a damaged record") from error


@contextmanager
def _working_copy(host: Host, source: Path) -> Iterator[Path]:
    """Create a working copy (V1). The copy is always deleted, because it could fill the disk."""
    target = host.paths.salvaged_data
    host.files.make_dir(target.parent)
    host.files.remove(target)
    argv = ("cp", "--recursive", "--reflink=auto", "--", str(source), str(target))
    try:
        snapshots.run_writer(host, argv, target, timeout_seconds=COPY_SECONDS)
        yield target
    finally:
        host.files.remove(target)


def refuse_without_room(host: Host, again: str = "") -> None:
    """The disk must hold the working copy, the snapshot and the new data at the same time.

    `again` is the operator's command, if the caller knows it.
    """
    log = host.paths.etcd_log
    sizes = [host.snapshots.size(log / name) for name in host.files.names(log)]
    database = host.snapshots.size(host.paths.etcd_data / _DATABASE)
    wanted = sum(sizes) + 2 * database + SPARE_BYTES
    directory = host.paths.snapshots.parent
    free = host.machine.free_bytes(directory)
    if free < wanted:
        raise Refused(
            "reset-no-room",
            f"the reset needs {wanted >> 20} MB in {directory}, but only {free >> 20} MB are free",
            Remedy.of(
                run(f"df -h {directory}", "and free some space, or enlarge the disk"),
                run(again, "again") if again else "then run the same command again",
            ),
        )
