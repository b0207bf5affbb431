"""Turns the data of a member without a leader into a snapshot, and that into a new cluster's data.

etcd's own tools lose the entries that a survivor acknowledged but never saw committed. So keel
commits the log to its end and has a private etcd apply it, all in a copy: the data is only read.
"""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from ipaddress import IPv6Address
from pathlib import Path
from typing import BinaryIO

from keel.errors import EtcdError, Refused, StateCorrupt
from keel.mesh.etcd.backup import raft_log, snapshots
from keel.mesh.etcd.ids import member_name, peer_url
from keel.mesh.etcdmsg.clustermessages import LogAnswer
from keel.ports import Host
from keel.types import EtcdClusterId

_LOG, _DATABASE = "member/wal", "member/snap/db"
REVISION_BUMP = 1_000_000_000
"""Added to the revision: above all that a client can have seen, so every watcher notices."""
COPY_SECONDS = 1800.0
LOCK_SECONDS = 60.0
SPARE_BYTES = 128 << 20


def inspect_data(host: Host) -> LogAnswer:
    """How far this member's data goes; etcd may run meanwhile, as long as it has no leader."""
    log, last = _read_log(host, host.paths.etcd_log)
    with (
        snapshots.locked(host, "a look into etcd's data", LOCK_SECONDS),
        # a running etcd holds its database's lock, for which etcdutl would wait for ever
        _working_copy(host, host.paths.etcd_data / _DATABASE) as copy,
    ):
        revision, records = snapshots.inspect(host, copy)
    stat = host.proc.run(("stat", "--format=%Y", str(host.paths.etcd_log / last)))
    return LogAnswer(
        term=log.recoverable.term,
        index=log.recoverable.index,
        member=log.member,
        voters=tuple(sorted(log.voters)),
        revision=revision,
        records=records,
        written=datetime.fromtimestamp(int(stat.stdout), tz=UTC),
    )


def salvage(host: Host) -> tuple[Path, snapshots.SnapshotNote]:
    """Make a snapshot of all of this member's data. Its etcd has to be stopped."""
    with snapshots.locked(host, "a snapshot of etcd's data", LOCK_SECONDS):
        host.files.remove(host.paths.salvaged_data)  # left by an interrupted run
        _refuse_without_room(host)
        host.console.waiting("copying etcd's data")
        with _working_copy(host, host.paths.etcd_data) as work:
            log, last = _read_log(host, work / _LOG)
            keys = None
            if log.member in log.voters:  # a learner's log cannot be committed here
                host.files.replace_end(work / _LOG / last, log.end, raft_log.commit_record(log))
                host.console.waiting("applying the whole of its log")
                # with its users enabled etcd refuses the count, but has applied the log
                with host.open_member(work) as etcd, suppress(EtcdError):
                    keys = etcd.count_keys().count
            return snapshots.adopt(host, work / _DATABASE, EtcdClusterId(log.cluster), keys)


def make_data(host: Host, snapshot: Path, address: IPv6Address, token: str) -> None:
    """Write a one-member cluster's data beside the old. The new token keeps old members out."""
    target, name, url = host.paths.etcd_next_data, member_name(address), peer_url(address)
    host.files.remove(target)  # what an interrupted etcdutl leaves looks complete
    host.console.waiting("making the new cluster's data")
    host.proc.run(
        (
            *("etcdutl", "snapshot", "restore", str(snapshot), f"--data-dir={target}"),
            *(f"--name={name}", f"--initial-cluster={name}={url}"),
            *(f"--initial-cluster-token={token}", f"--initial-advertise-peer-urls={url}"),
            *(f"--bump-revision={REVISION_BUMP}", "--mark-compacted"),
        ),
        timeout_seconds=COPY_SECONDS,
    )
    host.proc.run(("chown", "--recursive", "etcd:", "--", str(target)))
    host.proc.run(("sync", "--file-system", "--", str(target)), timeout_seconds=COPY_SECONDS)


def _read_log(host: Host, directory: Path) -> tuple[raft_log.RaftLog, str]:
    """Returns the log and the name of its last file."""
    names = [name for name in host.files.names(directory) if name.endswith(".wal")]
    if not names:
        raise Refused(
            "reset-no-data",
            "this member has no data of an etcd cluster",
            "type it on one that has: `keel mesh etcd status` names the members",
        )

    def earlier() -> Iterator[BinaryIO]:
        for name in names[:-1]:
            with host.files.reading(directory / name) as file:
                yield file

    try:
        with host.files.reading(directory / names[-1]) as last:
            return raft_log.read(earlier(), last), names[-1]
    except ValueError as error:
        raise StateCorrupt(directory, "etcd's log is damaged in its middle") from error


@contextmanager
def _working_copy(host: Host, source: Path) -> Iterator[Path]:
    """A working copy, which is always deleted: a full disk would stop more than this."""
    target = host.paths.salvaged_data
    host.files.make_dir(target.parent)
    host.files.remove(target)
    argv = ("cp", "--recursive", "--reflink=auto", "--", str(source), str(target))
    try:
        host.proc.run(argv, timeout_seconds=COPY_SECONDS)
        yield target
    finally:
        host.files.remove(target)


def _refuse_without_room(host: Host) -> None:
    """The working copy, the snapshot and the new data exist at the same time."""
    log = host.paths.etcd_log
    sizes = [host.snapshots.size(log / name) for name in host.files.names(log)]
    database = host.snapshots.size(host.paths.etcd_data / _DATABASE)
    wanted = sum(sizes) + 2 * database + SPARE_BYTES
    free = host.machine.free_bytes(host.paths.snapshots.parent)
    if free < wanted:
        raise Refused(
            "reset-no-room",
            f"there are {free >> 20} MB free below /var/lib, and this takes {wanted >> 20} MB",
            "make room there, or put a larger disk in, then run this again",
        )
