"""`keel mesh etcd restore|compare`."""

import os
from itertools import islice
from pathlib import Path
from typing import Any

from keel.cli import render
from keel.cli.commandtypes import Report, absolute, argument, changes, reads, report
from keel.mesh.etcdbackup import compare as compare_flow, restore as restore_flow
from keel.mesh.node import store
from keel.ports import Host
from keel.ports.etcd import KeyValue

MAX_KEYS_SHOWN = 100
EXCERPT_BYTES = 40
CONTEXT_BYTES = 10


@reads("keel mesh etcd compare b", argument("name", "NAME", "the other member"))
def compare(host: Host, *, name: str) -> Report:
    """For two voters of which one is corrupt: nobody but you knows whose data is right. Shows each
    key that differs with both values, from where they differ."""
    node = store.require(host)
    differences = compare_flow.with_member(host, node, name)
    rows = [
        (compare_flow.printable(pair.key), *_excerpts(pair.then, pair.now))
        for pair in islice(differences, MAX_KEYS_SHOWN)
    ]
    more = sum(1 for _ in differences)
    return report(
        "keel.compare/1",
        render.table(("KEY", node.name, name), rows) if rows else "every key is the same",
        members=(node.name, name),
        keys=[{"key": key, "values": values} for key, *values in rows],
        more=more,
        notes=(f"{more} more keys differ",) if more else (),
    )


def _excerpts(*both: KeyValue | None) -> tuple[str, ...]:
    """Both values from shortly before their first difference; "" for a missing key."""
    common = len(os.path.commonprefix([kv.value if kv else b"" for kv in both]))
    start = max(0, common - CONTEXT_BYTES)
    return tuple(
        repr(compare_flow.printable(kv.value[start : start + EXCERPT_BYTES])) if kv else ""
        for kv in both
    )


@changes(
    "keel mesh etcd restore /var/lib/keel/snapshots/20260301T080012Z.db --dry-run",
    argument("file", "FILE", "one of `keel mesh etcd backup list`", type=absolute),
)
def restore(host: Host, *, file: Path, dry_run: bool) -> Report:
    """Writes what differs into the cluster that runs, after a snapshot of what it holds now: no
    member stops, and watchers see ordinary changes. Keys that were written since are deleted;
    --dry-run names them. On a new mesh it brings an old cluster's data. Stop what writes meanwhile.
    Run again after any interruption it goes on."""
    if dry_run:
        return render.plan_report(restore_flow.plan(host, file))
    counts, before = restore_flow.restore(host, file)
    totals: dict[str, Any] = {kind: counts[kind] for kind in ("back", "changed", "deleted")}
    text = (
        f"keys restored: {totals['back']} deleted since, {totals['changed']} changed since;"
        f" keys deleted: {totals['deleted']}"
    )
    notes = (f"what the cluster held before is in {before}",)
    return report(
        "keel.restore/1", text if counts else "already so", **totals, before=before, notes=notes
    )
