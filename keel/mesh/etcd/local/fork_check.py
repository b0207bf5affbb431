"""Finds out before etcd starts whether the cluster has gone on without this member's writes.

That happens if most voters go back to older disks while this member is switched off. Raft cannot
notice it. The member would serve a mixture of both histories, or depose the leader and stop the
cluster. So the guard refuses the start, and keel.mesh.etcd.cluster.divergence saves the data.

Invariants:
* The database has only committed entries, and etcd is not running. The voters answer with a
  linearizable read. So a voter that lacks the last write, or its term, cannot be lagging.
* A voter that is silent, has no quorum, or has compacted that write proves nothing.
* After such a compaction, the leader may replace the database before the next comparison. The link
  to the old database lacks the entries that only the log has, so those need a whole copy.
* One voter that has the write ends the suspicion, because the other voter may be corrupt.
"""

from collections.abc import Collection, Sequence
from contextlib import suppress
from enum import Enum, auto
from functools import partial
from ipaddress import IPv6Address

from keel.mesh.etcd_errors import Cause, cause_of
from keel.mesh.etcdmsg import PROBE_SECONDS
from keel.mesh.membership.majority import is_majority
from keel.mesh.node import units
from keel.ports import Host
from keel.ports.etcd import EtcdApi
from keel.ports.local_etcd import DataProgress
from keel.ports.parallel import in_parallel
from keel.results import rule_names
from keel.results.errors import EtcdError, KeelError, Refused


class _Answer(Enum):
    """What a voter knows of this member's last write."""

    HAS = auto()
    LACKS = auto()
    COMPACTED = auto()
    UNKNOWN = auto()


def check_start(host: Host, data: DataProgress, with_leader: Sequence[IPv6Address]) -> bool:
    """Return whether the data needs a copy before the start.

    Raise Refused if the members that see a leader lack what this member has committed.
    """
    if not is_majority(len(with_leader), of=len(data.voters)):
        return False  # Without a quorum, a read would only delay the start.
    leader, *followers = map(host.etcd_at, with_leader)  # A follower needs more round trips.
    if (first := _ask(data, leader)) is _Answer.HAS:
        return False
    doubts = _doubts([first, *_ask_all(data, followers)])
    if _Answer.LACKS in doubts:
        with suppress(KeelError):  # The timer runs the tend too.
            units.trigger_tend(host)
        raise Refused(
            rule_names.START_DIVERGED,
            "cannot start etcd: the other voters have gone on without writes that this member has",
            "keel now saves this member's data. Make sure that this node can reach the other"
            " voters, and follow the hint of `keel mesh status` in a minute",
        )
    return _Answer.COMPACTED in doubts and data.end > data.applied


def count_lacking(data: DataProgress, voters: Collection[EtcdApi]) -> int:
    """Return the number of voters that lack this member's last write, or 0 if one has it."""
    return _doubts(_ask_all(data, voters)).count(_Answer.LACKS)


def _ask_all(data: DataProgress, voters: Collection[EtcdApi]) -> list[_Answer]:
    return list(in_parallel(partial(_ask, data), voters).values())


def _doubts(answers: list[_Answer]) -> list[_Answer]:
    return [] if _Answer.HAS in answers else answers


def _ask(data: DataProgress, voter: EtcdApi) -> _Answer:
    put = data.last_put
    read = partial(voter.read_key, timeout_seconds=PROBE_SECONDS)
    try:
        now = read(put.key if put else b"\0")
        if now.cluster_id != data.cluster_id:
            return _Answer.UNKNOWN
        if now.term < data.term or now.revision < data.revision:
            return _Answer.LACKS
        if put is None or now.found == put:
            return _Answer.HAS
        if now.found and now.found.mod_revision <= put.mod_revision:
            return _Answer.LACKS
        then = read(put.key, revision=put.mod_revision)
    except EtcdError as error:
        return _Answer.COMPACTED if cause_of(error) is Cause.COMPACTED else _Answer.UNKNOWN
    return _Answer.HAS if then.found == put else _Answer.LACKS
