"""`keel mesh etcd form|reset|upgrade`."""

from collections.abc import Sequence
from pathlib import Path

from keel import codec
from keel.cli import render
from keel.cli.commandtypes import RESUME, Report, argument, changes, changes_text, flag, report
from keel.errors import Exit, Refused, UsageError
from keel.mesh.etcdcluster import addlearners, reset as reset_flow, upgrade as upgrade_flow
from keel.mesh.etcdcluster.versionpolicy import version_text
from keel.mesh.etcdform import form as form_flow, preflight
from keel.mesh.node import store
from keel.outcome import Done, Plan, Waiting
from keel.ports import Host
from keel.recordtypes import fields_of, replace
from keel.types import parse_version

NO_UPDATE = "apt's package indexes list no newer etcd; `apt-get update` refreshes them"


@changes(
    "keel mesh etcd form --dry-run",
    argument(
        "--without",
        "NAME",
        "form although this member is silent; it joins the cluster later. May be repeated",
        action="append",
        default=[],
    ),
    argument("--replace-learner", "NAME", "only take this silent learner out, for the next one"),
)
def form(
    host: Host, *, without: Sequence[str] = (), replace_learner: str | None = None, dry_run: bool
) -> Report:
    """On a mesh without a cluster: asks every member, makes etcd's root if there is none, enrols
    every capable member, and starts it with three of them. On a formed cluster the ready members
    that are not in it get in line as learners. Refuses, with nothing changed, whenever a member
    could lose by it. Run again it goes on where it stopped."""
    if replace_learner is not None and without:
        raise UsageError("--replace-learner takes no --without")
    if replace_learner is not None:
        acting = replace(host, dry_run=dry_run)
        change = addlearners.replace_learner(acting, store.require(host), replace_learner)
        return report("keel.form/1", change, changed=[change])
    if dry_run:
        return _preview(*form_flow.preview(host, without=without))
    outcome = form_flow.form(host, without=without)
    shows = "`keel mesh etcd status` shows the cluster"
    hint = shows if isinstance(outcome, Done) else outcome.remedy
    changed = outcome.changed if isinstance(outcome, Done) else ()
    waiting = outcome.value.waiting
    return report(
        "keel.form/1",
        changes_text(changed) if isinstance(outcome, Done) else "not done yet",
        changed=changed,
        missing=outcome.missing,
        waiting=render.waiting_rows(waiting),
        notes=(*outcome.missing, *(wait.text for wait in waiting), f"hint: {hint}"),
        exit=outcome.exit,
    )


def _preview(plan: Plan | Refused, checks: Sequence[preflight.Check]) -> Report:
    """The plan or the refusal, and the verdict of each preflight check."""
    failed = [check for check in checks if check.verdict is preflight.Verdict.NO_GO]
    rows = [(check.what, check.where, check.value, check.verdict.value) for check in checks]
    parts = [render.plan_text(plan), ""] if isinstance(plan, Plan) else []
    parts.append(render.table(("CHECK", "WHERE", "VALUE", "VERDICT"), rows))
    parts += [f"{check.what} {check.where}: {check.remedy}" for check in failed]
    return render.refusable(
        plan if isinstance(plan, Refused) else None,
        "keel.form/1",
        "\n".join(parts),
        **render.plan_fields(plan if isinstance(plan, Plan) else Plan()),
        checks=[fields_of(check) | {"remedy": check.remedy or None} for check in checks],
        go=not failed and isinstance(plan, Plan),
    )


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


@changes(
    "keel mesh etcd upgrade --dry-run",
    argument(
        "packages",
        "PACKAGE",
        "what apt is to install: a name with =VERSION, or ./FILE.deb; else the newest of "
        "etcd-server and etcd-client that apt offers",
        nargs="*",
    ),
)
def upgrade(host: Host, *, packages: Sequence[str], dry_run: bool) -> Report:
    """Installs a newer version or a newer Debian revision of etcd. Run it on one member after the
    other; --dry-run shows what each member runs. It takes a snapshot, installs the packages with
    apt, and restarts etcd once all other voters agree. The leader goes last, and transfers the
    leadership first. A version that cannot run beside the other members' versions is refused."""
    node = store.require(host)
    # apt runs in another working directory
    wanted = [str(Path(name).absolute()) if name.endswith(".deb") else name for name in packages]
    survey = upgrade_flow.survey_versions(host, node, wanted)
    notes = () if survey.is_due or packages else (NO_UPDATE,)
    if dry_run:
        return _upgrade_plan(survey, upgrade_flow.plan(host, node, survey), notes)
    with store.between_passes(host):
        result = upgrade_flow.upgrade(host, node, survey)
    if isinstance(result, Waiting):
        return report(
            "keel.upgrade/1",
            f"etcd {survey.gets} is installed, and not started yet: {result.text}",
            runs=None,
            runs_package=None,
            waiting=result.text,
            notes=(f"hint: {RESUME}",),
            exit=Exit.INCOMPLETE,
        )
    after = f"; next: {', '.join(survey.next)}" if survey.next else ""
    return report(
        "keel.upgrade/1",
        f"etcd here is {result}{after}",
        runs=_upstream(result),
        runs_package=result,
        next=survey.next,
        notes=notes,
    )


def _upgrade_plan(survey: upgrade_flow.Upgrade, plan: Plan, notes: tuple[str, ...]) -> Report:
    """Each member's versions, then the plan."""
    members, rows = [], []
    for member in survey.members:
        runs, installed = survey.running[member.name], survey.installed.get(member.name, "")
        rows.append((member.name, runs, installed, "yes" if member.leads else "no"))
        members.append(
            {
                "name": member.name,
                "runs": member.status.version,
                "installed": _upstream(installed),
                "leads": member.leads,
                "runs_package": runs,
                "installed_package": installed or None,
            }
        )
    table = render.table(("MEMBER", "RUNS", "INSTALLED", "LEADS"), rows)
    text = f"{table}\n\n{render.plan_text(plan)}"
    return report("keel.plan/1", text, **render.plan_fields(plan), members=members, notes=notes)


def _upstream(version: str) -> str | None:
    """A package's version without Debian's revision."""
    return version_text(parse_version(version)) or None
