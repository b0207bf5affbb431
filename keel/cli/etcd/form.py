"""`keel mesh etcd form`."""

from collections.abc import Sequence

from keel.cli import render
from keel.cli.command_types import Report, argument, changes, changes_text, report
from keel.errors import Refused, UsageError
from keel.mesh.etcd.cluster import add_learners
from keel.mesh.etcd.form import form as form_flow, preflight
from keel.mesh.node import store
from keel.outcome import Done, Plan
from keel.ports import Host
from keel.record_types import fields_of, replace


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
        change = add_learners.replace_learner(acting, store.require(host), replace_learner)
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
