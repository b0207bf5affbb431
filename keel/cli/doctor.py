"""`keel mesh doctor`, and the text that it prints."""

from collections.abc import Iterator, Sequence

from keel.cli import render
from keel.cli.command_types import Report, changes, flag, report
from keel.formats import codec
from keel.mesh.doctor import examination
from keel.mesh.doctor.examination import Diagnosis
from keel.mesh.doctor.findings import FROM_STATUS, Check
from keel.mesh.doctor.summary import Summary, summarize
from keel.mesh.monitoring.deciding import stories
from keel.mesh.monitoring.deciding.stories import Story
from keel.mesh.monitoring.problems.codes import Code
from keel.mesh.monitoring.problems.problem import Problem
from keel.mesh.node import clock_check, store
from keel.ports import Host
from keel.results.errors import Exit
from keel.text import hint_steps
from keel.values.record_types import fields_of

NOT_IN_MESH = "This node is not in a mesh, so only the local checks ran."
FINDING_FIELDS = ("code", "text", "evidence", "remedy", "next", "caused_by", "is_advice")


@changes(
    "keel mesh doctor",
    flag("--check", "exit with status 1 if a check finds a problem or has advice"),
    flag("--accept-clock", "accept this node's clock as correct, even if it has gone back"),
    read_only=lambda options: not options["accept_clock"],
)
def doctor(host: Host, *, check: bool, accept_clock: bool) -> Report:
    """Find the cause of a problem on this node.

    The command checks this node's routes, firewall, clock, disk, units and proxy variables, and
    looks for another etcd. On a member, it also checks which members respond, whether full-size
    packets arrive, which kind of NAT the other members see, the recovery key, and the age of the
    last copy of etcd's data. Each problem has its evidence, its consequences and the next command.
    Advice follows the problems. The last line counts the checks that keel could not judge.
    /usr/share/doc/keel/docs/doctor.md explains every finding.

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
    summary = summarize(diagnosis.checks, diagnosis.advice)
    findings = [{"check": topic, **_fields(finding)} for topic, finding in summary.findings]
    # As in the status, --check ignores what another member reports about itself.
    has_own_finding = any(one.code != Code.MEMBER_CRITICAL for _, one in summary.findings)
    return report(
        "keel.doctor/1",
        "\n".join((*lines, diagnosis_text(diagnosis, summary))),
        clock=fields_of(diagnosis.clock),
        changed=changed,
        in_mesh=diagnosis.in_mesh,
        nat=diagnosis.nat,
        checks=[
            {"name": each.topic, "result": each.result, "detail": each.detail, "doubt": each.doubt}
            for each in diagnosis.checks
        ],
        findings=findings,
        advice=[_fields(finding) for finding in summary.advice],
        exit=Exit.DIFFERS if check and has_own_finding else Exit.DONE,
    )


def _fields(finding: Problem) -> dict[str, object]:
    return {name: getattr(finding, name) for name in FINDING_FIELDS}


def diagnosis_text(diagnosis: Diagnosis, summary: Summary) -> str:
    problems = stories.group(summary.problems)
    unknown = [check for check in diagnosis.checks if check.result == "unknown"]
    verdict = _verdict(len(problems), has_advice=bool(summary.advice), has_unknown=bool(unknown))
    if not diagnosis.in_mesh:
        verdict += f" {NOT_IN_MESH}"
    rows = [(check.topic, check.result_text, check.detail) for check in diagnosis.checks]
    table = render.table(("CHECK", "RESULT", "DETAIL"), rows)
    numbered = (_story_lines(f"{number}.", story) for number, story in enumerate(problems, 1))
    advice = (_story_lines("advice:", Story([finding], [])) for finding in summary.advice)
    parts = [verdict, table, *("\n".join(lines) for lines in (*numbered, *advice))]
    if unknown:
        parts.append(_unknown_line(unknown))
    return "\n\n".join(parts)


def _verdict(problems: int, *, has_advice: bool, has_unknown: bool) -> str:
    if problems > 1:
        return f"Found {problems} problems. Start with the first."
    if problems:
        return "Found 1 problem."
    scope = " in the checks that keel could judge" if has_unknown else ""
    return f"Found no problem{scope}.{' See the advice below.' if has_advice else ''}"


def _unknown_line(unknown: Sequence[Check]) -> str:
    count = "1 check" if len(unknown) == 1 else f"{len(unknown)} checks"
    names = ", ".join(check.topic for check in unknown)
    doubts = (f"{check.doubt}." for check in unknown if check.doubt)
    return " ".join((f"Could not judge {count}: {names}.", *doubts))


def _story_lines(label: str, story: Story) -> Iterator[str]:
    """Lines are not wrapped, so that a command can be copied."""
    for number, cause in enumerate(story.causes):
        yield f"{'  ' if number else label} {cause.text} ({cause.code})"
        yield from (f"   evidence: {line}" for line in cause.evidence)
    if story.consequences:
        yield "   consequences:"
    for each in story.consequences:
        yield f"   - {each.text} ({each.code})"
        yield from (f"     evidence: {x}" for x in each.evidence if not x.startswith(FROM_STATUS))
    yield from hint_steps.lines(story.hint, label="   hint:")
