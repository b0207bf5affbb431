"""Observes the copy of etcd's data that a member receives or sends.

A new member, or one that has missed many writes, gets the leader's whole database. While the
leader's log still has all missed writes, the member gets those instead. Over a narrow link either
can take hours, during which the member looks like one that hangs.

Invariants:
* (C1) `incoming` is the only answer to whether this member is copying. A copy counts only while it
  has written to the disk within PROGRESS_SECONDS, so a copy that hangs is reported as a fault.
* (C2) etcd cannot resume a copy of the database. So keel interrupts neither end of a copy, unless
  the operator declares that etcd hangs, the leader must change, or a stolen root is replaced.
* (C3) A growing copy of the database counts even if etcd times out, or if a name or the total is
  unknown. A growing log counts only if etcd confirms the copy, because every start writes to the
  log. Missing such a copy loses nothing, because a restart keeps the received entries.
* A member rejects a database from a former leader, so keel may interrupt such a copy.
"""

from collections.abc import Iterable
from contextlib import suppress
from ipaddress import IPv6Address
from pathlib import Path

from keel.formats import codec
from keel.mesh.channel import rpc
from keel.mesh.channel.handler_types import Request
from keel.mesh.channel.worker_api import MAX_ANSWER_BYTES, WorkerRequest
from keel.mesh.etcd.local import in_use, status as local_status
from keel.mesh.etcd.local.transfer_progress import (
    FOLLOW,
    CopyAnswer,
    DataCopy,
    how_to_end,
    seconds_left,
)
from keel.mesh.etcd_errors import GrpcCode
from keel.mesh.etcd_ids import id_text
from keel.mesh.etcdmsg import PROBE_SECONDS, Ask
from keel.mesh.membership.members import Member, join_names
from keel.mesh.membership.records import DATA_COPY
from keel.mesh.node.store import Node
from keel.places.unit_names import ETCD_UNIT
from keel.ports import Host, UnitState
from keel.ports.etcd import Transfers
from keel.results.errors import DiskTrouble, EtcdError
from keel.results.outcome import Waiting
from keel.values.types import LOCALHOST

PROGRESS_SECONDS = 120.0  # The log arrives in pieces of 1 MB, which take a minute at 17 kB/s.
LEAST_LOG_BYTES = 1 << 20  # Every start receives a few entries.
ASK_SECONDS = 5.0
BUSY_LINK_SECONDS = 20.0  # A sender's answer shares the link with its copy.
READY_SECONDS = 1.0
END_OF_COPY = "the end of a copy"
PARTIAL_PREFIX = "tmp"  # etcd's name for a database that is arriving


def incoming(host: Host, node: Node, unit: UnitState | None = None) -> DataCopy | None:
    """Return the copy that this node's etcd is receiving (C1)."""
    unit = unit or host.units.state(ETCD_UNIT)
    with suppress(DiskTrouble):
        database = _growing(host, host.paths.etcd_raft_snapshots, prefix=PARTIAL_PREFIX)
        try:
            if database:
                return _of_database(host, node, database)
            if unit.active == "activating" and _growing(host, host.paths.etcd_log, suffix=".wal"):
                return _of_log(host, node)
        except EtcdError as error:
            # A growing database counts even if etcd times out (C3).
            if database and error.grpc_code == GrpcCode.DEADLINE:
                return DataCopy(received_bytes=host.snapshots.size(database))
    return None


def _growing(host: Host, directory: Path, *, prefix: str = "", suffix: str = "") -> Path | None:
    """Return the matching file that was written last, unless that was too long ago."""
    names = host.files.names(directory)
    paths = (directory / one for one in names if one.startswith(prefix) and one.endswith(suffix))
    newest = max(paths, key=host.snapshots.changed_at, default=None)
    if newest is None:
        return None
    idle = host.clock.now() - host.snapshots.changed_at(newest)
    return newest if abs(idle.total_seconds()) < PROGRESS_SECONDS else None


def _of_database(host: Host, node: Node, file: Path) -> DataCopy | None:
    """An etcd that was killed leaves the file behind, so etcd must confirm the copy."""
    senders = _transfers(host, LOCALHOST).receives_from
    if not senders:
        return None
    received, total = host.snapshots.size(file), host.snapshots.full_size(file)
    # The directory last changed when etcd created the file.
    elapsed = host.snapshots.changed_at(file) - host.snapshots.changed_at(file.parent)
    return DataCopy(
        source=_addresses(host, node.address).get(min(senders)),
        received_bytes=received,
        total_bytes=total,
        seconds_left=seconds_left(received, total, elapsed.total_seconds()),
        lacking_bytes=max(0, (total or 0) - received - host.machine.free_bytes(file.parent)),
    )


def _of_log(host: Host, node: Node) -> DataCopy | None:
    """The size of the missing entries is estimated from the sizes of the two databases."""
    own = _transfers(host, LOCALHOST)
    sender, received = max(own.received_bytes.items(), key=lambda pair: pair[1], default=(0, 0))
    if not own.has_leader or received < LEAST_LOG_BYTES:
        return None
    source = _addresses(host, node.address).get(sender)
    total = None
    if source is not None:
        with suppress(EtcdError):
            theirs = host.etcd_at(source).status(timeout_seconds=ASK_SECONDS).db_used_bytes
            missing = theirs - own.db_used_bytes
            if missing < LEAST_LOG_BYTES:
                return None  # The member only follows the new writes.
            total = received + missing
    loaded = in_use.loaded_settings(host)
    elapsed = host.clock.monotonic() - loaded.at if loaded and loaded.at is not None else 0.0
    return DataCopy(
        source=source,
        received_bytes=received,
        total_bytes=total,
        seconds_left=seconds_left(received, total, elapsed),
    )


def receivers(host: Host, node: Node, sender: IPv6Address) -> tuple[str, ...]:
    """Like `ask_receivers`, but only for a report: an etcd that does not respond names nobody."""
    try:
        return ask_receivers(host, node, sender)
    except EtcdError:
        return ()


def ask_receivers(host: Host, node: Node, sender: IPv6Address) -> tuple[str, ...]:
    """Return the names of the members to which the etcd at `sender` is sending its database.

    Raise EtcdError if that etcd does not respond (C3).
    """
    etcd = host.etcd_at(LOCALHOST if sender == node.address else sender)
    seconds = ASK_SECONDS if sender == node.address else BUSY_LINK_SECONDS
    ids = etcd.transfers(timeout_seconds=seconds).sends_to
    listed = _addresses(host, sender) if ids else {}
    return tuple(sorted(_name(node, one, listed.get(one)) for one in ids))


def _name(node: Node, member_id: int, address: IPv6Address | None) -> str:
    member = node.view.by_address(address) if address else None
    return member.display if member else f"the member {id_text(member_id)}"


def _transfers(host: Host, address: IPv6Address) -> Transfers:
    return host.etcd_at(address).transfers(timeout_seconds=ASK_SECONDS)


def _addresses(host: Host, at: IPv6Address) -> dict[int, IPv6Address]:
    try:
        listed = host.etcd_at(at).peer_port_members(timeout_seconds=ASK_SECONDS)
    except EtcdError:
        return {}
    return {member.id: member.address for member in listed if member.address}


def until_copied(host: Host, node: Node, what: str) -> Waiting | None:
    """Return why `what`, which interrupts this node's etcd, must wait (C2)."""
    if copy := incoming(host, node):
        why = f"etcd is {copy.describe(node.view)}"
        return Waiting(what=what, waiting_for=END_OF_COPY, why=why, remedy=FOLLOW)
    sending = until_sent(host, node, what)
    own = local_status.status(host) if sending else None
    is_follower = own is not None and own.leader not in (0, own.member_id)
    return None if is_follower else sending  # A member rejects the database of a former leader.


def until_sent(host: Host, node: Node, what: str) -> Waiting | None:
    """Return why `what` must wait for this node's etcd to send its database."""
    try:
        names = ask_receivers(host, node, node.address)
    except EtcdError as error:
        if error.grpc_code != GrpcCode.DEADLINE or local_status.status(host) is None:
            return None  # etcd is down, or it hangs.
        why = "etcd has not reported in time whether it is sending its database"
        return Waiting(what=what, waiting_for="this node's etcd", why=why, remedy="try again")
    if not names:
        return None
    why = f"etcd is sending its database to {join_names(names)}"
    remedy = f"wait for the end of the copy. Or {how_to_end(names)}"
    return Waiting(what=what, waiting_for=END_OF_COPY, why=why, remedy=remedy)


def ask(host: Host, node: Node, members: Iterable[Member]) -> dict[Member, DataCopy]:
    """Return the copies that these members are receiving."""
    answers = rpc.poll(
        host, node, members, Ask(), DATA_COPY, CopyAnswer, timeout_seconds=PROBE_SECONDS
    )
    return {member: answer.copy for member, answer in answers.items() if answer.copy}


def answer(request: Request) -> CopyAnswer:
    """Handle the message `data-copy`. Only the worker may read etcd's directories."""
    if not _may_be_copying(request.host):
        return CopyAnswer()
    reply = request.host.worker(WorkerRequest.DATA_COPY)
    return codec.loads(CopyAnswer, reply, max_bytes=MAX_ANSWER_BYTES)


def _may_be_copying(host: Host) -> bool:
    """Ask only etcd, because the worker may not start on a member whose disk hangs."""
    try:
        own = _transfers(host, LOCALHOST)
    except EtcdError:
        return False
    if own.receives_from:
        return True
    if not own.has_leader:
        return False
    try:
        host.etcd_at(LOCALHOST).status(timeout_seconds=READY_SECONDS)
    except EtcdError:
        return True
    return False
