"""The command `keel mesh etcd upgrade`."""

import os
from collections.abc import Sequence
from pathlib import Path

from keel.cli import render
from keel.cli.command_types import RESUME, Report, argument, changes, report
from keel.mesh.etcd.cluster import etcd_install, non_member, upgrade as upgrade_flow
from keel.mesh.etcd.local.series import version_text
from keel.mesh.node import store
from keel.ports import Host
from keel.results import rule_names
from keel.results.errors import Exit, Refused
from keel.results.outcome import Plan, Waiting
from keel.values.types import parse_version

NO_UPDATE = (
    "hint: apt offers no newer etcd, or a pin holds it back. Run `apt-get update` to refresh the"
    " package indexes"
)


@changes(
    "keel mesh etcd upgrade --dry-run",
    argument(
        "packages",
        "PACKAGE",
        "install this package, given as NAME=VERSION or ./FILE.deb (default: the newest etcd-server"
        " and etcd-client that apt offers)",
        nargs="*",
    ),
)
def upgrade(host: Host, *, packages: Sequence[str], dry_run: bool) -> Report:
    """Upgrade etcd on this member while the other members keep serving.

    Run this command on one member at a time, and on the leader last. --dry-run shows each member's
    version, and which member is the leader. Every member of etcd must be a healthy voter.

    The command takes a snapshot, installs the packages with apt, and restarts etcd once the other
    voters agree. It refuses a version that cannot run beside the other members' versions.

    apt gets the shell's proxy variables, such as http_proxy. The command waits up to ten minutes
    for another apt or dpkg. Ctrl-C takes effect only after dpkg has finished. After any
    interruption, run the command again.

    The exit status is 4 if the packages are installed, but the new etcd is not serving yet. In that
    case, run the command again.
    """
    node = store.require(host)
    # apt runs in another working directory, so it needs absolute paths.
    wanted = [str(Path(name).absolute()) if name.endswith(".deb") else name for name in packages]
    for name in wanted:
        if name.endswith(".deb") and not os.path.isfile(name):
            remedy = "check the path. docs/upkeep.md says where to download the packages"
            raise Refused("upgrade-no-file", f"cannot find the package file {name}", remedy)
    if not dry_run:  # The other program may change the versions.
        etcd_install.wait_for_lock(host)
    with non_member.explaining(host, rule_names.UPGRADE_NO_MEMBER, rule_names.SPACE_NO_LEADER):
        survey = upgrade_flow.survey_versions(host, node, wanted)
    notes: tuple[str, ...] = () if survey.is_due or packages else (NO_UPDATE,)
    if dry_run:
        return _upgrade_plan(survey, upgrade_flow.plan(host, node, survey), notes)
    with store.between_passes(host):
        result = upgrade_flow.upgrade(host, node, survey)
    if isinstance(result, Waiting):
        return report(
            "keel.upgrade/1",
            f"etcd {survey.gets} is installed, but the upgrade is not complete: {result.text}.",
            runs=None,
            runs_package=None,
            waiting=result.text,
            notes=(f"hint: {result.remedy or RESUME}",),
            exit=Exit.INCOMPLETE,
        )
    if survey.is_due:
        text = f"Upgraded etcd on this member to {result}."
    else:
        text = f"Nothing to do: this member already runs etcd {result}."
    if survey.next:
        notes += (f"hint: run the same command on {', then on '.join(survey.next)}",)
    return report(
        "keel.upgrade/1",
        text,
        runs=_upstream(result),
        runs_package=result,
        next=survey.next,
        notes=notes,
    )


def _upgrade_plan(survey: upgrade_flow.Upgrade, plan: Plan, notes: tuple[str, ...]) -> Report:
    """Report each member's versions, followed by the plan."""
    members = []
    rows = []
    for member in survey.members:
        runs = survey.running[member.name]
        installed = survey.installed.get(member.name, "")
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
    """Return a package's version without Debian's revision."""
    return version_text(parse_version(version)) or None
