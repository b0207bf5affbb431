"""`keel mesh etcd form`."""

from collections.abc import Sequence

from keel.cli import render
from keel.cli.command_types import Report, argument, changes, report
from keel.mesh.etcd.cluster import add_learners
from keel.mesh.etcd_form import form as form_flow, preflight
from keel.mesh.etcdmsg import save_received
from keel.mesh.etcdstate import Stage, files
from keel.mesh.etcdstate.state import State
from keel.mesh.node import store
from keel.ports import Host
from keel.results.errors import Refused, UsageError
from keel.results.outcome import Done, Plan
from keel.values.record_types import fields_of, replace

READY = "No check has failed. To continue, run the command without --dry-run."
NOT_READY = "The command would work, but etcd may be unreliable. Fix the failed checks first."


@changes(
    "keel mesh etcd form --dry-run",
    argument(
        "--without",
        "NAME",
        "form the cluster without this offline member, which can join later; may be repeated",
        action="append",
        default=[],
    ),
    argument(
        "--replace-learner",
        "NAME",
        "do not start a cluster; remove NAME, an offline member that does not vote yet, from etcd"
        " so that the next member can join",
    ),
)
def form(
    host: Host, *, without: Sequence[str] = (), replace_learner: str | None = None, dry_run: bool
) -> Report:
    """Start the etcd cluster in a mesh that has none.

    The cluster normally starts automatically when the third member that can run etcd joins. You
    need this command if the mesh was created on a node that could not run etcd.

    Three members that can run etcd must be online, including this node. All other members that
    can run etcd must trust this node: see `keel mesh trust add --help`. If a member is not ready,
    the command names that member and changes nothing.

    If the mesh has a signer, the member that issues etcd's certificates, run the command there.
    Otherwise this node becomes the signer.

    If the cluster already exists, the command adds the members that can run etcd and are not in the
    cluster yet.

    With --dry-run, the command also checks whether the members are fit to start a cluster. A failed
    check is advice, and does not prevent the cluster from starting. -v shows all measurements. To
    find the cause of a problem in a running cluster, use `keel mesh doctor`.

    Exit status 4 means that a member did not get its certificate. Run the command again to
    continue, as after any interruption.
    """
    if replace_learner is not None and without:
        raise UsageError("--replace-learner cannot be combined with --without")
    if replace_learner is not None:
        acting = replace(host, dry_run=dry_run)
        change = add_learners.replace_learner(acting, store.require(host), replace_learner)
        return report("keel.form/1", change, changed=[change])
    if dry_run:
        return _preview(*form_flow.preview(host, without=without))
    existed = files.load_cluster(host).stage is Stage.FORMED
    outcome = form_flow.form(host, without=without)
    if isinstance(outcome, Done):
        changed = outcome.changed
        text = _existing_cluster_text(changed) if existed else _new_cluster_text(host)
        hint = "run `keel mesh etcd status` to see the state of the cluster"
    else:
        changed = ()
        text = "Not finished: at least one member did not get its certificate."
        hint = outcome.remedy
    waiting = outcome.value.waiting
    return report(
        "keel.form/1",
        text,
        changed=changed,
        missing=outcome.missing,
        waiting=render.waiting_rows(waiting),
        notes=(*outcome.missing, *(wait.text for wait in waiting), f"hint: {hint}"),
        exit=outcome.exit,
    )


def _existing_cluster_text(changed: Sequence[str]) -> str:
    if not changed:
        return "Nothing to do: the etcd cluster already exists."
    items = (f"  - {change}" for change in changed)
    return "\n".join(("The etcd cluster already exists. This command made these changes:", *items))


def _new_cluster_text(host: Host) -> str:
    """Say how far the bootstrap has come. The flow has already logged each of its steps."""
    state = State(host)
    record = save_received.current_record(state)
    if record is None or state.cluster.stage is Stage.IDLE:
        return "The members have their certificates. The etcd timer will start the cluster."
    members = (member for member in state.node.view.members if member.address in record.members)
    names = ", ".join(sorted(member.display for member in members))
    if state.cluster.stage is Stage.FORMED:
        return f"Formed the etcd cluster on {names}. This node is the signer."
    return f"The etcd cluster is starting on {names}. This node is the signer."


def _preview(plan: Plan | Refused, checks: Sequence[preflight.Check]) -> Report:
    """Report the failed checks, and then the plan or the refusal. -v adds all measurements."""
    failed = [check for check in checks if check.verdict is preflight.Fitness.NO_GO]
    parts = [_checks_text(checks, failed)] if failed or (checks and isinstance(plan, Plan)) else []
    if isinstance(plan, Plan):
        parts += [render.plan_text(plan), NOT_READY if failed else READY if plan.steps else ""]
    text = "\n\n".join(filter(None, parts))
    result = render.refusable(
        plan if isinstance(plan, Refused) else None,
        "keel.form/1",
        text,
        **render.plan_fields(plan if isinstance(plan, Plan) else Plan()),
        checks=[fields_of(check) | {"remedy": check.remedy or None} for check in checks],
        go=not failed and isinstance(plan, Plan),
    )
    rows = [(check.what, check.where, check.value, check.verdict.value) for check in checks]
    table = render.table(("CHECK", "WHERE", "VALUE", "VERDICT"), rows)
    return replace(result, verbose_text=f"{table}\n\n{text}")


def _checks_text(checks: Sequence[preflight.Check], failed: Sequence[preflight.Check]) -> str:
    lines = ["Failed checks:"] if failed else []
    for check in failed:
        lines += [f"  - {check.what} ({check.where}): {check.value}", f"    hint: {check.remedy}"]
    passed = sum(check.verdict is preflight.Fitness.GO for check in checks)
    summary = f"{passed} of {len(checks)} checks of the members and their links passed"
    if unknown := len(checks) - passed - len(failed):
        summary += f", and {unknown} could not be measured"
    return "\n".join([*lines, f"{summary}."])
