"""The commands `keel mesh etcd restore` and `keel mesh etcd compare`."""

import os
import sys
from itertools import islice
from pathlib import Path
from typing import Any

from keel.cli import prompt, render
from keel.cli.command_types import Report, absolute, argument, changes, flag, reads, report
from keel.errors import Refused
from keel.mesh.etcd.backup import compare as compare_flow, restore as restore_flow
from keel.mesh.etcd.backup.restore import LEASED, Request, Survey, count_of
from keel.mesh.node import store
from keel.ports import Host
from keel.ports.etcd import KeyValue

MAX_KEYS_SHOWN = 100
EXCERPT_BYTES = 40
CONTEXT_BYTES = 10


@reads("keel mesh etcd compare b", argument("name", "NAME", "the member to compare with"))
def compare(host: Host, *, name: str) -> Report:
    """List the etcd keys that differ between this member and another member.

    Use this command to decide which of two members has corrupt data. It lists up to 100 keys and
    counts the rest. For each key it shows a part of both values, starting shortly before their
    first difference.
    """
    node = store.require(host)
    differences = compare_flow.with_member(host, node, name)
    rows = [
        (compare_flow.printable(pair.key), *_excerpts(pair.then, pair.now))
        for pair in islice(differences, MAX_KEYS_SHOWN)
    ]
    more = sum(1 for _ in differences)
    lines = [(compare_flow.one_line(key), *values) for key, *values in rows]
    if rows:
        text = render.table(("KEY", node.name, name), lines)
    else:
        text = f"The keys and values on {node.name} and {name} are identical."
    return report(
        "keel.compare/1",
        text,
        members=(node.name, name),
        keys=[{"key": key, "values": values} for key, *values in rows],
        more=more,
        notes=(f"found differences in {count_of(more, 'more key')}",) if more else (),
    )


def _excerpts(*both: KeyValue | None) -> tuple[str, ...]:
    """Return a part of each value around their first difference, or "" for a missing key."""
    common = len(os.path.commonprefix([kv.value if kv else b"" for kv in both]))
    start = max(0, common - CONTEXT_BYTES)
    return tuple(
        repr(compare_flow.printable(kv.value[start : start + EXCERPT_BYTES])) if kv else ""
        for kv in both
    )


@changes(
    "keel mesh etcd restore /var/lib/keel/snapshots/20260301T080012Z.db --dry-run",
    argument("file", "FILE", "the snapshot, which may be gzipped or encrypted", type=absolute),
    argument("--key", "FILE", "decrypt the snapshot with the private key in FILE", type=absolute),
    flag("--without-checksum", "accept a file that has no checksum, such as etcd's member/snap/db"),
    flag("--leased-keys", "also restore and delete keys that have a lease, such as locks"),
    flag("--without-undo", "continue if keel cannot read its snapshot of the current data"),
    flag("--yes", "do not ask before deleting keys"),
)
def restore(
    host: Host,
    *,
    file: Path,
    dry_run: bool,
    key: Path | None = None,
    without_checksum: bool = False,
    leased_keys: bool = False,
    without_undo: bool = False,
    yes: bool = False,
) -> Report:
    """Restore etcd's keys and values from a snapshot.

    Stop the programs that write to etcd, then run this command on one member. etcd keeps running
    on all members.

    Keys that are not in the snapshot are deleted. On a terminal, the command asks before it deletes
    keys. Keys with a lease, such as locks, are neither restored nor deleted without --leased-keys.

    The command first saves the current data in a new snapshot and prints its path. Restore that
    snapshot to undo the restore.

    If the restore is interrupted, run the same command again on the same member.
    """
    request = Request(
        file=file,
        key=key,
        without_checksum=without_checksum,
        leased_keys=leased_keys,
        without_undo=without_undo,
    )
    if dry_run:
        return render.plan_report(restore_flow.plan(host, request))

    def confirm(survey: Survey) -> bool:
        on_terminal = sys.stdin and sys.stdin.isatty()
        if yes or not survey.counts["deleted"] or not on_terminal:
            return False
        _ask(host, survey)
        return True

    return _restored(restore_flow.restore(host, request, confirm), request)


def _ask(host: Host, survey: Survey) -> None:
    host.console.say(f"The restore will:\n{render.plan_list(survey.plan())}")
    deleted = count_of(survey.counts["deleted"])
    if not prompt.agrees(f"the restore deletes {deleted}. Continue?"):
        raise Refused(
            "restore-not-confirmed",
            "the restore was not confirmed, so no key was changed",
            "to restore the snapshot, run the command again and answer y, or add --yes",
        )


def _restored(result: restore_flow.Restored, request: Request) -> Report:
    counts = result.survey.counts
    totals: dict[str, Any] = {kind: counts[kind] for kind in ("back", "changed", "deleted")}
    if result.survey.writes:
        text = (
            f"Restored the snapshot: recreated {count_of(totals['back'])},"
            f" reverted {count_of(totals['changed'])} and deleted {count_of(totals['deleted'])}."
        )
    elif counts[LEASED]:
        text = "Nothing to do: only keys with a lease differ from the snapshot."
    else:
        text = "Nothing to do: the cluster already has the snapshot's data."
    notes = []
    if counts[LEASED]:
        skipped = count_of(counts[LEASED])
        notes.append(f"skipped {skipped} with a lease. Add --leased-keys to restore such keys")
    if result.interrupted:
        notes.append(f"saved the data from after the interruption in {result.interrupted}")
    if result.survey.writes or result.interrupted:
        notes.append(_how_to_undo(result, request))
    return report(
        "keel.restore/1",
        text,
        **totals,
        skipped=counts[LEASED],
        before=result.undo,
        notes=notes,
    )


def _how_to_undo(result: restore_flow.Restored, request: Request) -> str:
    if not result.can_undo:
        return f"{result.undo} has the data from before the restore, but keel cannot read that file"
    option = " --leased-keys" if request.leased_keys else ""
    return f"hint: to undo the restore, run `keel mesh etcd restore {result.undo}{option}`"
