"""Finds the snapshot, on any member, that best replaces etcd's lost history.

Each member reads its own snapshots, the newest first, and reports the first one that helps.

Invariants:
* A member that has not read every snapshot up to that one says so. No answer is not "none".
* The channel does this work, so it limits its memory, and opens no snapshot after SEARCH_SECONDS.
"""

import math
from datetime import datetime
from functools import partial
from itertools import chain
from pathlib import Path

from msgspec import Struct

from keel.mesh.channel import rpc
from keel.mesh.channel.handler_types import Request
from keel.mesh.etcd.backup import snapshots
from keel.mesh.etcd.backup.compare import differences
from keel.mesh.etcd.backup.key_reader import read_all
from keel.mesh.etcd.backup.restore_protection import DECLARATIONS, Protection, declared
from keel.mesh.etcd.ca.health_probe import capable_others
from keel.mesh.membership.records import SNAPSHOT_SEARCH
from keel.mesh.node.store import Node
from keel.ports import Deadline, Host
from keel.ports.snapshots import Selection
from keel.results.errors import KeelError
from keel.values.types import LOCALHOST

SEARCH_SECONDS = 30.0
MAX_NAMES_BYTES = 48 << 20


class Search(Struct, frozen=True, kw_only=True):
    """Asks for keys with `prefix`: from `before` a revision, or else those that are missing."""

    prefix: bytes = b""
    before: int = 0
    leased_keys: bool = False


class Found(Struct, frozen=True, kw_only=True):
    taken: datetime
    revision: int
    missing: int = 0
    """Without `before`, the number of keys that a restore of the snapshot would recreate."""


class Answer(Struct, frozen=True, kw_only=True):
    found: Found | None = None
    is_complete: bool = True


class Result(Struct, frozen=True, kw_only=True):
    best: tuple[str, Path, Found] | None
    """The member's name, and the snapshot's path on that member."""
    unsearched: tuple[str, ...]


def everywhere(host: Host, node: Node, search: Search) -> Result:
    """The best snapshot is the one with the highest revision, because clocks may differ.

    All snapshots that reach `before` are equally good. This member's then comes first, because
    only this member can continue a restore that was interrupted here.
    """
    host.console.waiting("Searching the members' snapshots")
    answers = {node.name: _search_here(host, search)}
    others = capable_others(node)
    replies = rpc.poll(
        host, node, others, search, SNAPSHOT_SEARCH, Answer, timeout_seconds=2 * SEARCH_SECONDS
    )
    answers |= {one.display: replies.get(one, Answer(is_complete=False)) for one in others}
    candidates = [
        (name, snapshots.path(host, answer.found.taken), answer.found)
        for name, answer in answers.items()
        if answer.found
    ]
    enough = search.before - 1 if search.before else math.inf
    return Result(
        best=max(candidates, key=lambda one: min(one[2].revision, enough), default=None),
        unsearched=tuple(name for name, answer in answers.items() if not answer.is_complete),
    )


def answer(request: Request) -> Answer:
    return _search_here(request.host, request.body)


def _search_here(host: Host, search: Search) -> Answer:
    deadline = Deadline.after(host.clock, SEARCH_SECONDS)
    is_complete = True
    for snapshot in snapshots.stored(host):
        if deadline.passed(host.clock):
            return Answer(is_complete=False)
        try:
            if found := _examine(host, snapshot.taken, search):
                return Answer(found=found, is_complete=is_complete)
        except KeelError:
            is_complete = False
    return Answer(is_complete=is_complete)


def is_useless(host: Host, name: str, search: Search) -> bool:
    """Whether this member can read the snapshot with that name, and it has nothing to offer."""
    times = (one.taken for one in snapshots.stored(host))
    taken = next((time for time in times if snapshots.path(host, time).name == name), None)
    try:
        return taken is not None and _examine(host, taken, search) is None
    except KeelError:
        return False


def _examine(host: Host, taken: datetime, search: Search) -> Found | None:
    file, prefix = snapshots.path(host, taken), search.prefix
    selection = Selection(
        prefixes=(prefix, DECLARATIONS), with_deleted=not search.before, max_bytes=MAX_NAMES_BYTES
    )
    etcd = host.etcd_at(LOCALHOST)
    live = partial(read_all, etcd, host.clock, etcd.count_keys().revision, or_newer=True)
    with host.open_snapshot(file, file, selection) as keys:
        if search.before and search.before <= keys.revision + 1:
            is_exact = keys.compacted < search.before
            return Found(taken=taken, revision=keys.revision) if is_exact else None
        declarations = declared(chain(keys.with_prefix(DECLARATIONS), live(prefix=DECLARATIONS)))
        protection = Protection(declarations, prefix)
        # For `before`, every key counts. A snapshot without any would only delete the present ones.
        present = () if search.before else live(prefix=prefix)
        missing = sum(
            not (one.now or (one.leased and not search.leased_keys) or protection.against(one))
            for one in differences(keys.with_prefix(prefix), present)
        )
        return Found(taken=taken, revision=keys.revision, missing=missing) if missing else None
