"""`lived`: how many hours and starts this disk has seen, by its own count and by the peers'
memory. A disk that was put back or copied knows fewer than they were told.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable

from msgspec.structs import replace

from keel.errors import KeelError, Refused
from keel.mesh.channel import rpc
from keel.mesh.etcdcluster import resetrecord
from keel.mesh.etcdconf import localstatus, prestart
from keel.mesh.etcdmsg import PROBE, PROBE_SECONDS, Probe, ProbeAnswer
from keel.mesh.etcdstate import Stage, files
from keel.mesh.etcdstate.state import State
from keel.mesh.node import selfrecord, store
from keel.mesh.node.store import Node, others
from keel.outcome import StepResult, done, nothing
from keel.ports import Deadline, Host
from keel.unitnames import SYNC_UNIT

NAME = "lived"
COUNT_SECONDS = 3600.0
ASK_SECONDS = 60.0
PAUSE_SECONDS = 2.0


def count_disk_age(state: State) -> StepResult:
    """Count the hours that this disk lives through, and its starts: a restored one knows fewer
    than its peers were told. Only while etcd runs: its guard asks the peers first."""
    host, node = state.host, state.node
    start = prestart.allowed_start(host)
    counted = _counted_lately(host, start)
    if counted and _is_told(host, node):
        return nothing(NAME, "counted within the hour")
    if not localstatus.sees_leader(host):
        return nothing(NAME, "etcd has no leader here")
    with store.locked(host, "the mesh"):
        lived = files.load_lived(host)
        if not counted:
            lived = replace(lived, counter=lived.counter + 1)
            files.save_lived(host, lived)
            # the start that was looked at: one that came meanwhile has yet to be counted
            stamp = f"{host.clock.monotonic():.0f} {start}".encode()
            store.keep_hint(host, host.paths.lived_counted, stamp)
        node = selfrecord.refresh(host, state.spec, store.require(host), lived=lived.counter)
    if not _is_told(host, node):
        text = f"counted {lived.counter}; told once the others were asked what is new"
        return done(NAME, text, is_open=True)
    return nothing(NAME, f"counted {lived.counter}")


def is_restored(host: Host, node: Node) -> bool:
    """Whether this disk knows less of its own life than it told its peers once: the roster brings
    its own newer word back to it."""
    me = node.view.by_key(node.key)
    return me is not None and me.lived > files.load_lived(host).counter


def highest_lived(host: Host, *, patient: bool = True) -> int | None:
    """PeerChecks.highest_lived by the channel: asks until one peer answers or a minute is over.
    Refused where one is in a cluster that took the place of this node's: what ended must not live
    on beside it."""
    node = store.require(host)
    peers = others(node)
    deadline = Deadline.after(host.clock, ASK_SECONDS)
    while peers and not deadline.passed(host.clock):
        question, seconds = Probe(of_me=True), min(PROBE_SECONDS, deadline.remaining(host.clock))
        said = rpc.poll(host, node, peers, question, PROBE, ProbeAnswer, timeout_seconds=seconds)
        heard = said.values()
        if heard:
            if host.files.exists(host.paths.behind):  # the word of a reset may be with any member
                with contextlib.suppress(KeelError):
                    host.units.start(SYNC_UNIT)
            _refuse_ended(host, heard)
            return max(selfrecord.lived_by(node, one.newest_of_you) for one in heard)
        if not patient:
            break
        host.clock.sleep(PAUSE_SECONDS)
    return None


def _refuse_ended(host: Host, heard: Iterable[ProbeAnswer]) -> None:
    mine = files.load_cluster(host)
    if resetrecord.has_ended(State(host, store.require(host)), mine) or any(
        one.stage is Stage.FORMED and one.formation != mine.formation and one.epoch > mine.epoch
        for one in heard
    ):
        raise Refused(
            "start-cluster-ended",
            "the cluster began anew without this member, as others say",
            "nothing: the next sync brings the signer's word of it, and the timer this node in",
        )


def _is_told(host: Host, node: Node) -> bool:
    """Whether its self record has the count: a node that is behind signs nothing."""
    me = node.view.by_key(node.key)
    return me is None or me.lived >= files.load_lived(host).counter


def _counted_lately(host: Host, start: str) -> bool:
    """Whether this start of etcd was counted, within the hour; /run forgets with the boot."""
    raw = host.files.read(host.paths.lived_counted) or b""
    stamp, _, counted = raw.decode(errors="replace").partition(" ")
    age = host.clock.monotonic() - float(stamp) if stamp.isdecimal() else -1.0
    return counted == start and 0 <= age < COUNT_SECONDS
