"""`keel mesh etcd restore|compare`."""

import os
import sys
from itertools import islice
from pathlib import Path
from typing import Any

from keel.cli import render
from keel.cli.command_types import Report, absolute, argument, changes, flag, reads, report
from keel.errors import Refused
from keel.mesh.etcd.backup import compare as compare_flow, restore as restore_flow
from keel.mesh.etcd.backup.restore import LEASED, Request, Survey, count_of
from keel.mesh.node import store
from keel.outcome import Plan
from keel.ports import Host
from keel.ports.etcd import KeyValue
from keel.record_types import replace

MAX_KEYS_SHOWN = 100
EXCERPT_BYTES = 40
CONTEXT_BYTES = 10


@reads("keel mesh etcd compare b", argument("name", "NAME", "the other member"))
def compare(host: Host, *, name: str) -> Report:
    """Shows each key that differs between this member and another one. Both values are shown from
    where they differ. Use it to decide which of two voters is corrupt."""
    node = store.require(host)
    differences = compare_flow.with_member(host, node, name)
    rows = [
        (compare_flow.printable(pair.key), *_excerpts(pair.then, pair.now))
        for pair in islice(differences, MAX_KEYS_SHOWN)
    ]
    more = sum(1 for _ in differences)
    lines = [(compare_flow.one_line(key), *values) for key, *values in rows]
    return report(
        "keel.compare/1",
        render.table(("KEY", node.name, name), lines) if rows else "every key is the same",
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
    argument("file", "FILE", "a snapshot: plain, gzipped or encrypted", type=absolute),
    argument("--key", "FILE", "the private key for an encrypted copy", type=absolute),
    flag("--without-checksum", "accept the member/snap/db of a stopped etcd"),
    flag("--leased-keys", "also restore and delete keys that have a lease, such as locks"),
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
    yes: bool = False,
) -> Report:
    """Writes the differences between the snapshot and the running cluster. No member stops, and
    watchers see ordinary changes. Keys that are not in the snapshot are deleted; on a terminal the
    command asks first. Keys that have a lease are skipped. The command first saves the present data
    in a snapshot, which undoes the restore. Stop the programs that write before you start. After an
    interruption, run the command again on the same member."""
    request = Request(
        file=file, key=key, without_checksum=without_checksum, leased_keys=leased_keys
    )
    if dry_run:
        plan = restore_flow.plan(host, request)
        return replace(render.plan_report(plan), text=_plan_text(plan))

    def confirm(survey: Survey) -> bool:
        if yes or not survey.counts["deleted"] or not (sys.stdin and sys.stdin.isatty()):
            return False
        _ask(host, survey)
        return True

    return _restored(restore_flow.restore(host, request, confirm), request)


def _plan_text(plan: Plan) -> str:
    steps = (replace(step, subject=compare_flow.one_line(step.subject)) for step in plan.steps)
    return render.plan_text(replace(plan, steps=tuple(steps)))


def _ask(host: Host, survey: Survey) -> None:
    host.console.say(_plan_text(survey.plan()))
    deleted = count_of(survey.counts["deleted"])
    sys.stderr.write(f"keel: the restore deletes {deleted}. Continue? [y/N] ")
    sys.stderr.flush()
    try:
        answer = sys.stdin.readline().strip().lower()
    except UnicodeDecodeError:
        answer = ""
    if answer not in ("y", "yes"):
        raise Refused(
            "restore-not-confirmed",
            "the restore was not confirmed; nothing changed",
            "run this again and answer y, or add --yes",
        )


def _restored(result: restore_flow.Restored, request: Request) -> Report:
    counts = result.survey.counts
    totals: dict[str, Any] = {kind: counts[kind] for kind in ("back", "changed", "deleted")}
    if result.survey.writes:
        text = (
            f"restored {count_of(totals['back'], 'deleted key')} and"
            f" {count_of(totals['changed'], 'changed key')};"
            f" deleted {count_of(totals['deleted'], 'newer key')}"
        )
    elif counts[LEASED]:
        text = "no key was restored: only keys with a lease differ"
    else:
        text = "no key was restored: the cluster already has the snapshot's data"
    notes = []
    if counts[LEASED]:
        notes.append(f"skipped {count_of(counts[LEASED], 'leased key')}; see --leased-keys")
    if result.interrupted:
        notes.append(f"the data that this run found is in {result.interrupted}")
    if result.survey.writes or result.interrupted:
        option = " --leased-keys" if request.leased_keys else ""
        notes.append(f"to undo the restore, run `keel mesh etcd restore {result.undo}{option}`")
    return report(
        "keel.restore/1",
        text,
        **totals,
        skipped=counts[LEASED],
        before=result.undo,
        notes=notes,
    )
