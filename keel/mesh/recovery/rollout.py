"""Brings a new recovery key or root key to the members, and tests that recovery would work."""

from collections.abc import Container
from contextlib import suppress
from pathlib import Path

from keel.mesh.channel import broadcast
from keel.mesh.etcd.rotation import root_escrow
from keel.mesh.etcd.signer import record as signer_record
from keel.mesh.etcdstate.signer import signer_member, signer_of
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.members import Member, short_list
from keel.mesh.membership.records import RECOVERY_KEY, SIGNER_COPY, SignerCopy
from keel.mesh.node import store
from keel.mesh.recovery import files, key as recovery_key, signer_escrow, takeover
from keel.ports import Deadline, Host, attempts
from keel.results.errors import KeelError

DISTRIBUTE_SECONDS = 30.0
COPY_SECONDS = 10.0  # A stolen member must not delay `replace-ca-now` for longer.
ASK_SECONDS = 2.0  # Each request lasts as long as the slowest member needs, and one may be offline.


def distribute(host: Host) -> list[Member]:
    """Send the records, and wait until the members have the files that the key opens. Returns
    the members that do not have them yet. The timers continue from there."""
    with store.between_passes(host):
        signer_escrow.maintain(State(host))
    node = store.require(host)
    others = store.others(node)
    entries = node.roster.entries.values()
    records = tuple(entry.raw for entry in entries if entry.kind in (RECOVERY_KEY, SIGNER_COPY))
    reached, _ = broadcast.push_records(host, node, others, records)
    waiting = [member for member in others if member.display in reached]
    for _ in attempts(host.clock, DISTRIBUTE_SECONDS, pause=1.0):
        holders = _with_all_files(State(host), waiting, reached)
        waiting = [member for member in waiting if member not in holders]
        if not waiting:
            break
        host.console.waiting(f"Sending the recovery files, waiting for {short_list(waiting)}")
    return [member for member in others if member in waiting or member.display not in reached]


def _with_all_files(state: State, members: list[Member], reached: Container[str]) -> list[Member]:
    """Return those of the members that have the seed and the signer's copy.

    A signer that was not `reached` cannot make its copy now, so the seed is enough then.
    """
    signer = signer_member(state)
    if signer is not None and signer.display in reached and signer_escrow.newest(state) is None:
        return []
    for ref in signer_escrow.wanted(state):
        members = files.holders(state.host, state.node, ref, members)
    return members


def copy_new_root(host: Host, number: int) -> None:
    """Encrypt the signer's files with the new root's key, and wait briefly for a member to store
    them. No failure is raised, because the root must be replaced anyway. The tend continues."""
    node = store.require(host)
    members = root_escrow.keepers(node)
    if node.view.recovery_key is None or not members:
        return
    deadline = Deadline.after(host.clock, COPY_SECONDS)
    with suppress(KeelError):
        while (left := deadline.remaining(host.clock)) > 0:
            if signer_escrow.publish(State(host)):  # The files may change again during the wait.
                node = store.require(host)
                entries = node.roster.entries.values()
                records = tuple(entry.raw for entry in entries if entry.kind == SIGNER_COPY)
                seconds = min(ASK_SECONDS, left)
                broadcast.push_records(host, node, members, records, timeout_seconds=seconds)
            elif signer_escrow.is_stored_elsewhere(State(host), number, min(ASK_SECONDS, left)):
                return
            host.console.waiting("Waiting for another member to store the new root's encrypted key")
            host.clock.sleep(max(0.0, min(0.5, deadline.remaining(host.clock))))


def check(host: Host, key_file: Path) -> SignerCopy | None:
    """Do what `keel mesh replace` would do with the key, without using the result. Returns the
    signer's copy that the key opens, or None in a mesh without a signer."""
    node = store.require(host)
    keys = recovery_key.unlock(host, node, key_file)
    state = State(host, node)
    if signer_of(state) is None:
        return None
    opened = takeover.find_copy(state, keys) or signer_escrow.open_newest(state, keys)
    if state.roots:
        signer_record.draft_takeover(host, node, opened.state)  # refuses the key of another root
    return opened.record


def unprepared(host: Host) -> list[Member]:
    """Return the other members that lack a file for the key, or do not respond.

    `check` may open the files of this node, but a recovery runs on a member that survives.
    """
    state = State(host)
    holders = others = list(store.others(state.node))
    for ref in signer_escrow.wanted(state):
        holders = files.holders(host, state.node, ref, holders)
    return [member for member in others if member not in holders]
