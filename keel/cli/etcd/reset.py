"""`keel mesh etcd reset`."""

from collections.abc import Sequence

from keel import codec
from keel.cli import render
from keel.cli.command_types import Report, argument, changes, flag, report
from keel.errors import UsageError
from keel.mesh.etcd.cluster import reset as reset_flow
from keel.mesh.node import store
from keel.ports import Host
from keel.record_types import replace


@changes(
    "keel mesh etcd reset --dead b --dead c",
    argument("--dead", "NAME", "a member gone for good; repeatable", action="append", default=[]),
    flag("--only-snapshot", "only save this member's data as a snapshot, for a new mesh"),
)
def reset(
    host: Host, *, dead: Sequence[str] = (), only_snapshot: bool = False, dry_run: bool
) -> Report:
    """Makes a new cluster of the survivor with the newest log, without losing a write that was
    acknowledged and is on its disk. The other survivors, and whoever returns later, come in as
    learners; their old data is moved aside. --dry-run compares what the members hold. Refused while
    any member has a leader. Run again after any interruption it goes on."""
    if only_snapshot and dead:
        raise UsageError("--only-snapshot asks nobody else")
    if only_snapshot:
        file, note = reset_flow.save_only(replace(host, dry_run=dry_run))
        return report("keel.snapshot/1", str(file), path=str(file), keys=note.keys)
    node = store.require(host)
    if dry_run:
        return _survey(reset_flow.survey(host, node, dead))
    cluster = reset_flow.reset(host, node, dead)
    keys = "all" if cluster.keys is None else cluster.keys
    return report(
        "keel.reset/1",
        f"etcd serves again, with {keys} keys and this member alone",
        keys=cluster.keys,
        notes=(
            "the others come in as learners, each when it answers: `keel mesh etcd status`. Invite"
            " new machines in place of those that are gone",
        ),
    )


def _survey(survey: reset_flow.Survey) -> Report:
    """Each member's Raft log, then the plan of the reset or its refusal."""
    names = ("name", "state", "term", "index", "revision", "records", "written")
    rows = []
    for member, state in survey.states.items():
        log = survey.logs.get(member)
        position = (log.term, log.index, log.revision, log.records) if log else ("",) * 4
        written = codec.format_time(log.written) if log else ""
        rows.append([member.display, state, *map(str, position), written])
    headers = ("MEMBER", "STATE", "TERM", "INDEX", "REVISION", "RECORDS", "LAST WRITTEN")
    steps = ("", render.plan_text(survey.plan)) if survey.plan else ()
    return render.refusable(
        survey.refusal,
        "keel.reset/1",
        "\n".join((render.table(headers, rows), *steps)),
        members=[dict(zip(names, row, strict=True)) for row in rows],
        steps=render.plan_fields(survey.plan)["steps"],
    )
