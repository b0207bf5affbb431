"""Brings a new recovery key to the members, and tests that a key can recover the mesh."""

from pathlib import Path

from keel.mesh.channel import broadcast
from keel.mesh.etcd.signer import record as signer_record
from keel.mesh.etcdstate.signer import signer_of
from keel.mesh.etcdstate.state import State
from keel.mesh.membership.members import Member, short_list
from keel.mesh.membership.records import RECOVERY_KEY, SIGNER_COPY, SignerCopy
from keel.mesh.node import store
from keel.mesh.recovery import files, key as recovery_key, signer_copy
from keel.ports import Host, attempts

DISTRIBUTE_SECONDS = 30.0


def distribute(host: Host) -> list[Member]:
    """Send the records, and wait until the members have fetched the encrypted seed. Returns the
    members that do not have it yet. The timers continue from there."""
    with store.between_passes(host):
        signer_copy.maintain(State(host))
    node = store.require(host)
    others = store.others(node)
    entries = node.roster.entries.values()
    records = tuple(entry.raw for entry in entries if entry.kind in (RECOVERY_KEY, SIGNER_COPY))
    reached, _ = broadcast.push_records(host, node, others, records)
    seed = recovery_key.require(node).seed
    waiting = [member for member in others if member.display in reached]
    for _ in attempts(host.clock, DISTRIBUTE_SECONDS, pause=1.0):
        holders = files.holders(host, node, seed, waiting)
        waiting = [member for member in waiting if member not in holders]
        if not waiting:
            break
        host.console.waiting(f"Sending the recovery files, waiting for {short_list(waiting)}")
    return [member for member in others if member in waiting or member.display not in reached]


def check(host: Host, key_file: Path) -> SignerCopy | None:
    """Do what `keel mesh replace` would do with the key, without using the result. Returns the
    signer's copy that the key opens, or None in a mesh without a signer."""
    node = store.require(host)
    keys = recovery_key.unlock(host, node, key_file)
    state = State(host, node)
    if signer_of(state) is None:
        return None
    opened = signer_copy.open_newest(state, keys)
    if state.roots:
        signer_record.draft_takeover(host, node, opened.state)  # refuses the key of another root
    return opened.record
