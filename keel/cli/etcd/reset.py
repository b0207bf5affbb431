"""The command `keel mesh etcd reset`."""

from collections.abc import Sequence

from keel.cli import render
from keel.cli.command_types import Report, argument, changes, flag, report
from keel.formats import codec
from keel.mesh.etcd.cluster import reset as reset_flow
from keel.mesh.etcd.signer import catch_up
from keel.mesh.membership import commands, succession
from keel.mesh.node import store
from keel.ports import Host
from keel.results.errors import UsageError
from keel.values.record_types import replace


@changes(
    "keel mesh etcd reset --dead oslo --dead paris",
    argument(
        "--dead",
        "NAME",
        "declare this member permanently lost; repeat the option for each such member",
        action="append",
        default=[],
    ),
    flag("--only-snapshot", "do not reset; only save this member's data as a snapshot"),
)
def reset(
    host: Host, *, dead: Sequence[str] = (), only_snapshot: bool = False, dry_run: bool
) -> Report:
    """Create a new etcd cluster from this member's data, after most voters are permanently lost.

    Use this command only if the missing voters cannot be started again, or have lost their data.
    etcd recovers without a reset once most of its voters are running. If new machines are to take
    the place of the lost ones, use `keel mesh replace`, which includes the reset.

    Run the command with --dry-run first. That compares the surviving members, and names the member
    with the newest data. Then run it on that member only, with --dead for each member that does not
    respond. The signer must be reachable. The command refuses if any member still sees a leader.

    The new cluster keeps every acknowledged write that is on this member's disk. The other members
    join the new cluster automatically. So does a member that you declared dead, if it does return.
    Their old data is moved aside, not deleted.

    The new cluster may lack writes that reached only the lost members. If you have set up Patroni
    by hand, first follow "Patroni" in docs/applications.md, because old keys can cost commits.

    If the command is interrupted, run it again.
    """
    if only_snapshot and dead:
        raise UsageError("--only-snapshot cannot be combined with --dead")
    if only_snapshot:
        file, note = reset_flow.save_only(replace(host, dry_run=dry_run))
        return report("keel.snapshot/1", str(file), path=str(file), keys=note.keys, verbatim=True)
    node = store.require(host)
    if dry_run:
        return _survey(reset_flow.survey(host, node, dead))
    gone = [succession.find(node.roster, node.view, name) for name in dead]
    cluster = reset_flow.reset(host, node, dead, catch_up.before_reset)
    keys = (
        ""
        if cluster.keys is None
        else f" with {cluster.keys} key{'' if cluster.keys == 1 else 's'}"
    )
    hint = "hint: run `keel mesh etcd status` to follow the progress"
    if dead:
        command = commands.replace(node.view, gone)
        hint += f". To put new machines in the place of the dead members, run `{command}`"
    return report(
        "keel.reset/1",
        f"Reset the cluster. etcd is serving again{keys}, and this node is its only member.\n"
        "The other members join as learners when they are reachable.",
        keys=cluster.keys,
        notes=(hint,),
    )


def _survey(survey: reset_flow.Survey) -> Report:
    """Report each member's Raft log, followed by the plan of the reset or by its refusal."""
    names = ("name", "state", "term", "index", "revision", "records", "written")
    rows = []
    lines = []
    for member, state in survey.states.items():
        log = survey.logs.get(member)
        position = (log.term, log.index, log.revision, log.records) if log else ("",) * 4
        written = codec.format_time(log.written) if log else ""
        rows.append([member.display, state, *map(str, position), written])
        has_lost_data = member in survey.logs and log is None
        lines.append([member.display, "no-data" if has_lost_data else state, *rows[-1][2:]])
    headers = ("MEMBER", "STATE", "TERM", "INDEX", "REVISION", "RECORDS", "LAST WRITTEN")
    steps = ("", render.plan_text(survey.plan)) if survey.plan else ()
    return render.refusable(
        survey.refusal,
        "keel.reset/1",
        "\n".join((render.table(headers, lines), *steps)),
        members=[dict(zip(names, row, strict=True)) for row in rows],
        steps=render.plan_fields(survey.plan)["steps"],
    )
