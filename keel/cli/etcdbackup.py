"""`keel mesh etcd backup|restore|compare`."""

import os
from itertools import islice
from pathlib import Path
from typing import Any

from keel import codec
from keel.cli import render
from keel.cli.commandtypes import Report, absolute, argument, changes, flag, reads, report
from keel.mesh.etcdbackup import (
    compare as compare_flow,
    copies,
    daily,
    restore as restore_flow,
    snapshots,
)
from keel.mesh.node import specfile, store
from keel.ports import Host
from keel.ports.etcd import KeyValue
from keel.recordtypes import replace

_WITHOUT_LEADER = (
    "etcd has no leader: this is what this member holds, and the newest writes may be missing"
)
_NOWHERE = "nothing is copied: the spec names no place for it in backup.copies"
MAX_KEYS_SHOWN = 100
EXCERPT_BYTES = 40
CONTEXT_BYTES = 10


@changes(
    "keel mesh etcd backup now",
    flag("--if-due", "only when this member's turn of the day has come"),
)
def now(host: Host, *, if_due: bool) -> Report:
    """Prints its path. It has all that the cluster had acknowledged when the command began; its
    checksum and etcdutl's own reading of it were looked at. The tend starts the same once a day
    (keel-mesh-backup.service)."""
    node, spec = store.require(host), specfile.load(host)
    if if_due and not daily.is_turn(host, node):
        return _copy_newest(host)
    taken = daily.take(host, spec)
    note = snapshots.load_note(host, taken)
    path = str(snapshots.path(host, taken))
    without_leader = note is not None and note.without_leader
    copied = _copy_newest(host)
    return report(
        "keel.snapshot/1",
        "\n".join(filter(None, (path, copied.text))),
        path=path,
        without_leader=without_leader,
        copies=copied.document,
        notes=(*((_WITHOUT_LEADER,) if without_leader else ()), *copied.notes),
        exit=copied.exit,
    )


@reads("keel mesh etcd backup list --json")
def list_snapshots(host: Host) -> Report:
    """With the revision that each ends at, and how many keys it has."""
    rows = []
    for snapshot in snapshots.stored(host):
        note = snapshots.load_note(host, snapshot.taken)
        rows.append(
            {
                "path": str(snapshots.path(host, snapshot.taken)),
                "time": codec.format_time(snapshot.taken),
                "size_bytes": snapshot.size_bytes,
                "revision": note.revision if note else None,
                "keys": note.keys if note else None,
            }
        )
    text = render.table(("PATH", "TIME", "BYTES", "REVISION", "KEYS"), rows)
    return report("keel.snapshots/1", text, snapshots=rows)


@changes("keel mesh etcd backup copy")
def copy(host: Host) -> Report:
    """The places are backup.copies in the spec; with backup.recipient each copy is encrypted. The
    tend tries again every hour what failed."""
    copied = _copy_newest(host)
    return copied if specfile.load(host).backup.copies else replace(copied, notes=(_NOWHERE,))


def _copy_newest(host: Host) -> Report:
    backup = specfile.load(host).backup
    if not backup.copies:
        return report("keel.copied/1", "", took=(), missing=())
    outcome = copies.copy(host, backup, store.require(host).name)
    notes = [f"not copied to {failure}" for failure in outcome.missing]
    return report(
        "keel.copied/1",
        "\n".join(f"copied to {place}" for place in outcome.value),
        took=outcome.value,
        missing=outcome.missing,
        notes=(*notes, f"hint: {copies.REMEDY}") if notes else (),
        exit=outcome.exit,
    )


@changes(
    "keel mesh etcd backup key /root/backup.key",
    argument("file", "FILE", "a new file for the private half", type=absolute),
)
def key(host: Host, *, file: Path) -> Report:
    """Writes the private half to a new file, to be kept anywhere but on the members, and prints the
    public half for backup.recipient in every member's spec."""
    public = copies.make_key(host, file)
    return report("keel.backup-key/1", public, recipient=public)


@changes(
    "keel mesh etcd backup open web-1-monday.sealed --key backup.key --to old.db",
    argument("file", "FILE", "an encrypted copy", type=absolute),
    argument("--key", "FILE", "what `backup key` wrote", type=absolute, required=True),
    argument("--to", "FILE", "a new file for the snapshot", type=absolute, required=True),
)
def decrypt(host: Host, *, file: Path, key: Path, to: Path) -> Report:
    """Writes the snapshot to a new file, for etcdutl; refused when the copy is not whole or is for
    another key. Works on any machine with keel."""
    copies.decrypt(host, file, key, to)
    return report("keel.opened/1", str(to), path=str(to))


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
