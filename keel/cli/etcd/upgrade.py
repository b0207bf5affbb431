"""`keel mesh etcd upgrade`."""

import os
from collections.abc import Sequence
from pathlib import Path

from keel.cli import render
from keel.cli.command_types import RESUME, Report, argument, changes, report
from keel.errors import Exit, Refused
from keel.mesh.etcd.cluster import non_member, upgrade as upgrade_flow
from keel.mesh.etcd.cluster.version_policy import version_text
from keel.mesh.node import store
from keel.outcome import Plan, Waiting
from keel.ports import Host
from keel.types import parse_version

NO_UPDATE = "apt's package indexes list no newer etcd; `apt-get update` refreshes them"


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
    for name in wanted:
        if name.endswith(".deb") and not os.path.isfile(name):
            remedy = "check the path; the manual's page upgrade.md says where to get the packages"
            raise Refused("upgrade-no-file", f"there is no file {name}", remedy)
    with non_member.explaining(host, "upgrade-no-member", "space-no-leader"):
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
        f"this member runs etcd {result}{after}",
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
