"""`keel mesh doctor`, and the text that it prints."""

from collections.abc import Sequence

from keel import codec
from keel.cli import render
from keel.cli.command_types import Report, changes, flag, report
from keel.errors import Exit
from keel.mesh.doctor import examination
from keel.mesh.doctor.examination import Diagnosis
from keel.mesh.doctor.findings import Finding, in_order
from keel.mesh.node import clock_check, store
from keel.ports import Host
from keel.record_types import fields_of

NOT_IN_MESH = "This node is not in a mesh, so only the local checks ran."


@changes(
    "keel mesh doctor",
    flag("--check", "exit with status 1 if there is any finding"),
    flag("--accept-clock", "accept this node's clock as correct, even if it has gone back"),
    read_only=lambda options: not options["accept_clock"],
)
def doctor(host: Host, *, check: bool, accept_clock: bool) -> Report:
    """Find the cause of a problem on this node.

    The command checks this node's routes, firewall, clock, disk, units and proxy variables, and
    looks for another etcd. On a member, it also checks which members respond, whether full-size
    packets arrive, which kind of NAT the other members see, the recovery key, and the age of the
    last copy of etcd's data. Each finding has its evidence and the next command. Causes are listed
    before their consequences. /usr/share/doc/keel/docs/doctor.md explains every finding.

    The command contacts only members of the mesh. Without --accept-clock it changes nothing.

    While the clock appears to be wrong, this node creates no invites, does not issue, renew or
    revoke certificates, and starts no etcd cluster.
    """
    lines = []
    changed = []
    if accept_clock:
        store.require(host)
        accepted = codec.time_text(clock_check.accept_clock(host))
        lines.append(f"Accepted {accepted} as the correct time.")
        changed.append(f"clock {accepted} accepted")
    diagnosis = examination.examine(host)
    findings = [
        {"check": topic, **fields_of(finding)} for topic, finding in in_order(diagnosis.checks)
    ]
    return report(
        "keel.doctor/1",
        "\n".join((*lines, diagnosis_text(diagnosis))),
        clock=fields_of(diagnosis.clock),
        changed=changed,
        in_mesh=diagnosis.in_mesh,
        nat=diagnosis.nat,
        checks=[
            {"name": each.topic, "result": each.result, "detail": each.detail}
            for each in diagnosis.checks
        ],
        findings=findings,
        exit=Exit.DIFFERS if check and findings else Exit.DONE,
    )


def diagnosis_text(diagnosis: Diagnosis) -> str:
    findings = [finding for _, finding in in_order(diagnosis.checks)]
    verdict = _verdict(findings)
    if not diagnosis.in_mesh:
        verdict += f" {NOT_IN_MESH}"
    rows = [(check.topic, check.result, check.detail) for check in diagnosis.checks]
    table = render.table(("CHECK", "RESULT", "DETAIL"), rows)
    numbered = (_finding_text(number, finding) for number, finding in enumerate(findings, 1))
    return "\n\n".join((verdict, table, *numbered))


def _verdict(findings: Sequence[Finding]) -> str:
    if len(findings) > 1:
        return f"Found {len(findings)} problems. Start with the first."
    return "Found 1 problem." if findings else "Found no problem."


def _finding_text(number: int, finding: Finding) -> str:
    """Lines are not wrapped, so that a command can be copied."""
    evidence = (f"   evidence: {line}" for line in finding.evidence)
    heading = f"{number}. {finding.text} ({finding.code})"
    return "\n".join((heading, *evidence, f"   hint: {finding.remedy}"))
