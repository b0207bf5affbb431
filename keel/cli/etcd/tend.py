"""`keel mesh etcd tend`, and the report of a pass, which the worker also logs."""

from collections.abc import Iterable, Iterator, Sequence

from keel.cli.command_types import NOTHING_TO_DO, Report, reads, report
from keel.mesh.node.tend_steps import title_of
from keel.mesh.reconcile import tend as tend_flow
from keel.mesh.reconcile.repair import retry
from keel.ports import Host
from keel.results.errors import Exit
from keel.results.outcome import Result, StepResult
from keel.values.record_types import replace

WAIT_SECONDS = 180.0
"""Long enough for a pass that restarts etcd."""


@reads("keel mesh etcd tend")
def tend(host: Host) -> Report:
    """Run the periodic maintenance of etcd on this node now.

    The command renews certificates, starts etcd, adds and removes etcd members, starts the daily
    snapshot and sends alerts, whenever one of these is due. keel-mesh-etcd.timer runs the same
    command every five minutes. You can interrupt the command at any time.

    The output lists the steps that changed something, are waiting or have failed. Add -v to list
    all steps.

    If the maintenance is already running, the command waits up to three minutes for its end, and
    then runs it again. The exit status is 5 if that wait times out, and 4 if a step has failed.
    """
    seconds = 0.0 if host.units.woken_by() else WAIT_SECONDS  # A timer tries again anyway.
    steps = retry.run_with_repair(host, lambda: tend_flow.tend(host, wait_seconds=seconds))
    return report_pass(host, steps)


def report_pass(host: Host, steps: Sequence[StepResult]) -> Report:
    """Report the steps that were not idle. The JSON document and -v have all steps."""
    active = [step for step in steps if step.result is not Result.NOTHING]
    has_failed = any(step.result is Result.FAILED for step in steps)
    result = report(
        "keel.tend/1",
        _describe(active) or _describe_idle(steps),
        duties=[{"name": step.name, "result": step.result, "text": step.text} for step in steps],
        notes=(f"hint: {remedy}" for remedy in dict.fromkeys(_remedies(host, active))),
        exit=Exit.INCOMPLETE if has_failed else Exit.DONE,
    )
    return replace(result, failed=has_failed, verbose_text=_describe(steps), idle=not active)


def _describe_idle(steps: Sequence[StepResult]) -> str:
    if tend_flow.CANNOT_RUN_ETCD in steps:
        return f"Nothing to do: {tend_flow.CANNOT_RUN_ETCD.text}."
    return NOTHING_TO_DO


def _describe(steps: Iterable[StepResult]) -> str:
    """Return one line for each step, and one more for everything else that the step waits for."""
    lines = []
    for step in steps:
        title = title_of(step.name).capitalize()
        if step.result is Result.FAILED:
            lines.append(f"{title} (failed): {step.text}")
        else:
            lines.append(f"{title}: {step.text}")
        lines += [f"{title}: {wait.text}" for wait in step.waiting if wait.text != step.text]
    return "\n".join(lines)


def _remedies(host: Host, steps: Iterable[StepResult]) -> Iterator[str]:
    for step in steps:
        yield from (wait.remedy for wait in step.waiting if wait.remedy)
        if step.result is Result.FAILED:
            yield from tend_flow.remedies_for(host, step.name)
