"""The commands `keel mesh etcd restore` and `keel mesh etcd compare`."""

import os
import sys
from itertools import islice
from pathlib import Path
from typing import Any

from keel.cli import next_steps, prompt, render
from keel.cli.command_types import Report, absolute, argument, changes, either, flag, reads, report
from keel.cli.values import UNSET_VARIABLE
from keel.mesh.etcd.backup import compare as compare_flow, restore as restore_flow
from keel.mesh.etcd.backup.compare import count_of
from keel.mesh.etcd.backup.restore import LEASED, OLD_STATE, Survey
from keel.mesh.etcd.backup.restore_protection import DECLARATIONS, MAX_PREFIX_BYTES
from keel.mesh.etcd.backup.restore_record import (
    Begun,
    Request,
    Scope,
    how_to_finish,
    shell_word,
    undo_command,
)
from keel.mesh.etcd.cluster import non_member
from keel.mesh.node import store
from keel.ports import Host
from keel.ports.etcd import KeyValue
from keel.ports.files import common_length
from keel.results import rule_names
from keel.results.errors import Refused, UsageError

MAX_KEYS_SHOWN = 100
EXCERPT_BYTES = 40
CONTEXT_BYTES = 10
MAX_REVISION = 2**53 - 1  # A message to another member carries no larger number.


@reads("keel mesh etcd compare oslo", argument("name", "NAME", "the member to compare with"))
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
    common = common_length(*(kv.value if kv else b"" for kv in both))
    start = max(0, common - CONTEXT_BYTES)
    return tuple(
        repr(compare_flow.printable(kv.value[start : start + EXCERPT_BYTES])) if kv else ""
        for kv in both
    )


def _prefix(text: str) -> bytes:
    """A key may contain any bytes, so nothing is stripped. An empty prefix would match all keys."""
    prefix = os.fsencode(text)
    if not prefix:
        raise ValueError(f"the prefix is empty. {UNSET_VARIABLE}")
    if len(prefix) > MAX_PREFIX_BYTES:
        raise ValueError(f"the prefix is longer than {MAX_PREFIX_BYTES} bytes")
    return prefix


def _revision(text: str) -> int:
    if not (text.isascii() and text.isdigit() and 0 < int(text) <= MAX_REVISION):
        raise ValueError("expected the number of a revision, such as 1207")
    return int(text)


@changes(
    "keel mesh etcd restore --deleted --prefix /app/ --dry-run",
    argument(
        "file", "FILE", "the snapshot, which may be gzipped or encrypted", type=absolute, nargs="?"
    ),
    argument("--key", "FILE", "decrypt the snapshot with the private key in FILE", type=absolute),
    argument("--prefix", "PREFIX", "restore only the keys that begin with PREFIX", type=_prefix),
    either(
        flag("--deleted", "recreate the deleted keys from the history, and change no other key"),
        argument("--before", "REVISION", "undo this write and all later ones", type=_revision),
    ),
    flag("--only-missing", "only recreate deleted keys, and change no key that exists"),
    flag("--without-checksum", "accept a file that has no checksum, such as etcd's member/snap/db"),
    flag("--leased-keys", "also restore and delete keys that have a lease, such as locks"),
    flag("--without-undo", "continue if keel cannot read its snapshot of the current data"),
    flag("--yes", "do not ask for confirmation"),
)
def restore(
    host: Host,
    *,
    dry_run: bool,
    file: Path | None = None,
    key: Path | None = None,
    prefix: bytes | None = None,
    deleted: bool = False,
    before: int | None = None,
    only_missing: bool = False,
    without_checksum: bool = False,
    leased_keys: bool = False,
    without_undo: bool = False,
    yes: bool = False,
) -> Report:
    """Restore etcd's keys and values from etcd's history, or from a snapshot.

    --deleted and --before use etcd's history of the last hour, on any voter, or else the history in
    FILE. With neither FILE nor these options, the command lists the last writes and their
    revisions.

    With only FILE, keys that are not in the snapshot are deleted, so stop the programs that write
    to etcd. On a terminal, the command asks before it deletes keys.

    Keys with a protected prefix, such as Patroni's /service/keel/, do not change unless --prefix
    begins with that prefix. See "Protected keys" in /usr/share/doc/keel/docs/backup.md.

    The command first saves the current data, and prints how to undo the restore. After
    an interruption, run it again on the same member.
    """
    if file is None and (key or without_checksum):
        raise UsageError("--key and --without-checksum need FILE", command="keel mesh etcd restore")
    request = Request(
        file=file,
        key=key,
        without_checksum=without_checksum,
        leased_keys=leased_keys,
        without_undo=without_undo,
        scope=Scope(
            prefix=prefix or b"",
            only_missing=only_missing or deleted,
            deleted=deleted,
            before=before or 0,
        ),
    )

    def confirm(survey: Survey) -> bool:
        if not (survey.counts["deleted"] or (before and survey.counts["changed"])):
            return False
        host.console.say(f"The restore will:\n{render.plan_list(survey.plan())}")
        if yes or not (sys.stdin and sys.stdin.isatty()):
            return False
        _ask(host, survey)
        return True

    with non_member.explaining(host, rule_names.SNAPSHOT_NOT_VOTER):
        if dry_run:
            return render.plan_report(restore_flow.plan(host, request))
        return _restored(host, restore_flow.restore(host, request, confirm), request)


def _ask(host: Host, survey: Survey) -> None:
    loss = f"deletes {count_of(survey.counts['deleted'])}"
    if survey.scope.before:
        loss = f"reverts {count_of(survey.counts['changed'])} and {loss}"
    if not prompt.agrees(host.console, f"the restore {loss}. Continue?"):
        raise Refused(
            "restore-not-confirmed",
            "the restore was not confirmed, so no key was changed",
            "to restore the keys, run the command again and answer y, or add --yes",
        )


def _restored(host: Host, result: restore_flow.Restored, request: Request) -> Report:
    counts, scope = result.survey.counts, request.scope
    totals: dict[str, Any] = {kind: counts[kind] for kind in ("back", "changed", "deleted")}
    notes = [f"left {keys} unchanged" for _, keys in result.survey.kept()]
    # A full restore gets no such hint, because nothing shows that the operator wants these keys.
    if scope.prefix and (kept := result.survey.protected.keys() - {DECLARATIONS}):
        notes.append(
            "hint: to restore protected keys, give their whole prefix, as in"
            f" --prefix={shell_word(min(kept))} (see docs/backup.md). {OLD_STATE}"
        )
    if result.survey.changes_protected:
        notes.append(f"restored protected keys. {OLD_STATE}")
    if counts[LEASED]:
        skipped = count_of(counts[LEASED])
        notes.append(
            f"skipped {skipped} with a lease. Their programs must register again, as keel does for"
            " a declared service. With --leased-keys, such keys return for only one TTL"
        )
    if scope.deleted and result.survey.writes and not request.file:
        notes.append(
            "etcd's history may lack deletions that are older than an hour. To search the members'"
            " snapshots for those, run the same command again"
        )
    if result.interrupted:
        notes.append(f"saved the data from after the interruption in {result.interrupted}")
    if result.undo and (result.survey.writes or result.interrupted):
        notes.append(_how_to_undo(result.undo, request, is_readable=result.can_undo))
    notes += (_still_unfinished(host, begun) for begun in result.unfinished)
    notes += next_steps.as_notes(next_steps.delete_key(request.key))
    return report(
        "keel.restore/1",
        _summary(result.survey, request),
        **totals,
        skipped=counts[LEASED],
        protected=result.survey.protected.total(),
        unfinished=len(result.unfinished),
        before=result.undo,
        prefix=compare_flow.printable(scope.prefix) or None,
        only_missing=scope.only_missing,
        notes=notes,
    )


def _summary(survey: Survey, request: Request) -> str:
    counts, scope = survey.counts, request.scope
    source = "the snapshot" if request.file else "the history"
    if survey.writes:
        what = source if request.file else "keys from the history"
        return (
            f"Restored {what}: recreated {count_of(counts['back'])},"
            f" reverted {count_of(counts['changed'])} and deleted {count_of(counts['deleted'])}."
        )
    key = "key with the prefix" if scope.prefix else "key"
    if survey.protected:
        leased = " and keys with a lease" if counts[LEASED] else ""
        reason = f"only protected keys{leased} differ from {source}"
    elif counts[LEASED]:
        reason = f"only keys with a lease differ from {source}"
    elif scope.deleted and not request.file:
        reason = f"neither etcd's history nor a snapshot has a missing {key}"
    elif scope.only_missing:
        reason = f"no {key if scope.prefix else f'key of {source}'} is missing"
    elif scope.before:
        reason = f"every {key} is as it was before revision {scope.before}"
    elif scope.prefix:
        reason = "no key with the prefix differs from the snapshot"
    else:
        reason = "the cluster already has the snapshot's data"
    return f"Nothing to do: {reason}."


def _how_to_undo(undo: Path, request: Request, *, is_readable: bool) -> str:
    if not is_readable:
        return f"{undo} has the data from before the restore, but keel cannot read that file"
    scope = request.scope
    command = undo_command(undo, scope, leased_keys=request.leased_keys)
    hint = f"hint: to undo the restore, run `{command}`"
    if scope.only_missing:  # programs may have kept running, and the undo is an ordinary restore
        keys = "a key with the prefix" if scope.prefix else "any key"
        hint += f", which also reverts every later write to {keys}"
    return hint


def _still_unfinished(host: Host, begun: Begun) -> str:
    text = f"the interrupted restore of {begun.source} is still unfinished"
    if begun.wants_last_values:
        return f"{text}. To finish it, run {how_to_finish(host, begun)}"
    undo = host.paths.snapshots / begun.undo
    if not host.files.exists(undo):
        return text
    command = undo_command(undo, begun.scope, leased_keys=begun.leased_keys)
    return (
        f"{text}. If that restore was a mistake, run `{command}`, which also reverts later writes."
        " Then run this command again"
    )
